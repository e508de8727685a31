"""WriteTxnMarkers: end transactions in partitions; `transaction_result` is true for a commit (KIP-98, KIP-1228)."""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int8, Int16, Int32, Int64, Message, Versions, empty, since

VERSIONS = Versions(1, 2, flexible_from=1)


class WritableTxnMarkerTopic(Message, frozen=True):
    name: str = ""
    partition_indexes: list[Int32] = empty()


class WritableTxnMarker(Message, frozen=True):
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    transaction_result: bool = False
    topics: list[WritableTxnMarkerTopic] = empty()
    coordinator_epoch: Int32 = 0
    transaction_version: Annotated[Int8, since(2)] = 0


class WriteTxnMarkersRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    markers: list[WritableTxnMarker] = empty()


class WritableTxnMarkerPartitionResult(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0


class WritableTxnMarkerTopicResult(Message, frozen=True):
    name: str = ""
    partitions: list[WritableTxnMarkerPartitionResult] = empty()


class WritableTxnMarkerResult(Message, frozen=True):
    producer_id: Int64 = 0
    topics: list[WritableTxnMarkerTopicResult] = empty()


class WriteTxnMarkersResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    markers: list[WritableTxnMarkerResult] = empty()


WRITE_TXN_MARKERS = Api(ApiKey.WRITE_TXN_MARKERS, WriteTxnMarkersRequest, WriteTxnMarkersResponse)
