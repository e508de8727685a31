"""AddOffsetsToTxn: add the partition that stores a group's committed offsets to a transaction (KIP-98)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions

VERSIONS = Versions(0, 4, flexible_from=3)


class AddOffsetsToTxnRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    transactional_id: str = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    group_id: str = ""


class AddOffsetsToTxnResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0


ADD_OFFSETS_TO_TXN = Api(ApiKey.ADD_OFFSETS_TO_TXN, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse)
