"""The types that describe the answer to a poll of a consumer instance in the OpenAPI document."""

from typing import Final

from api.http.protocol.answers import Answer
from api.http.protocol.media import BINARY_V2, COLUMNS, JSON, JSON_V2, MSGPACK, TEXT_V2, WITH_SCHEMA_V2
from api.http.reads.proxy_rendering import PolledProxyRecord
from api.http.reads.record_columns import RecordColumns
from api.http.reads.record_rendering import (
    BinaryFetchedRecordV2,
    FetchedRecord,
    JsonFetchedRecordV2,
    PolledPackedRecord,
)


class PolledPartition(Answer):
    topic_name: str
    partition_id: int
    next_offset: int
    """The offset at which the next request continues in this partition."""
    high_watermark: int
    last_stable_offset: int
    """Where readers of committed records stop: at the oldest open transaction, or else at the high watermark."""
    log_start_offset: int
    records: list[FetchedRecord]


class PolledPartitions(Answer):
    partition_data_list: list[PolledPartition]


class PolledColumns(PolledPartition):
    """A partition whose records are columns."""

    records: RecordColumns  # type: ignore[assignment]  # only for the OpenAPI document


class ColumnsPollResponse(Answer):
    partition_data_list: list[PolledColumns]


CONTENT: Final = {
    JSON: PolledPartitions,
    JSON_V2: list[JsonFetchedRecordV2] | list[PolledProxyRecord],
    BINARY_V2: list[BinaryFetchedRecordV2] | list[PolledProxyRecord],
    **dict.fromkeys(WITH_SCHEMA_V2, list[JsonFetchedRecordV2] | list[PolledProxyRecord]),
    TEXT_V2: list[PolledProxyRecord],
    MSGPACK: list[PolledPackedRecord],
    COLUMNS: ColumnsPollResponse,
}
"""The type of a poll's answer for each media type. Plain JSON is the answer to a request with `format`.

It comes first, because a generated Java client expects the first type.
"""
