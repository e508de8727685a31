"""EndTxn: commit or abort a transaction; version 5 answers with the producer's next id and epoch (KIP-890)."""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions, since

VERSIONS = Versions(0, 5, flexible_from=3)


class EndTxnRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    transactional_id: str = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    committed: bool = False


class EndTxnResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    producer_id: Annotated[Int64, since(5)] = -1
    producer_epoch: Annotated[Int16, since(5)] = -1


END_TXN = Api(ApiKey.END_TXN, EndTxnRequest, EndTxnResponse)
