"""The declared types of the records that an instance returns."""

from typing import Final

from api.http.protocol.answers import Answer
from api.http.protocol.media import BINARY_V2, JSON, JSON_V2, MSGPACK, WITH_SCHEMA_V2
from api.http.reads.record_rendering import (
    BinaryFetchedRecordV2,
    FetchedRecord,
    JsonFetchedRecordV2,
    PackedFetchedRecord,
)


class PolledPackedRecord(PackedFetchedRecord, gc=False, forbid_unknown_fields=True, kw_only=True):
    topic: str


class PolledPartition(Answer):
    topic_name: str
    partition_id: int
    next_offset: int
    """Where the next request goes on."""
    high_watermark: int
    last_stable_offset: int
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_start_offset: int
    records: list[FetchedRecord]


class PolledPartitions(Answer):
    partition_data_list: list[PolledPartition]


CONTENT: Final = {
    JSON_V2: list[JsonFetchedRecordV2],
    BINARY_V2: list[BinaryFetchedRecordV2],
    **dict.fromkeys(WITH_SCHEMA_V2, list[JsonFetchedRecordV2]),
    MSGPACK: list[PolledPackedRecord],
    JSON: PolledPartitions,
}
"""The answer by media type; JSON alone is the answer to a request with `format`."""
