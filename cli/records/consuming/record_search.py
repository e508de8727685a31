"""The filters of `kraft consume`. They have the rules of a node's search, but run in the command.

So they cost the node nothing, and a group or an export moves past the records that do not match. A key or value that
was written with a schema is searched as its JSON, also if it is printed as it is stored. A node decodes it for that.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import chain, compress
from operator import not_
from typing import Final

import click

from broker.search.expressions import CriterionError
from broker.search.record_filter import Criteria, RecordFilter
from cli.client.http_client import HttpClient, RequestFailure
from cli.records.consuming.decoded_records import DecodedRecords
from cli.records.consuming.point_offsets import is_unreadable_offset
from cli.records.outputs.record_format import ConsumedRecords, JsonBytes
from cli.terminal.failure import Failure
from kraft_log.core.consuming.columns import COLUMNS, partition_in
from kraft_log.core.requests.session import CALLS
from schemas.framing import Frame, frame_of
from wire.records import Record

PAGE_RECORDS: Final = 10_000
SCANNED_RECORDS: Final = 100
"""How many records one scan of their bytes can rule out, before they are tested one by one."""
_OPTIONS: Final = {"contains": "--contains", "json": "--field", "header": "--header"}
_new_record: Final[Callable[[tuple[object, ...]], Record]] = partial(tuple.__new__, Record)
"""Makes a `Record` from its fields without a call of Python code."""


class RecordSearch:
    """Selects the records that meet all criteria."""

    def __init__(self, criteria: Criteria, client: HttpClient, notice: Callable[[str], None]) -> None:
        """Raises UsageError if a criterion is invalid."""
        try:
            self._filter = RecordFilter(criteria)
        except CriterionError as error:
            raise click.UsageError(f"{_OPTIONS[error.parameter]} {error.problem}.") from None
        self.untested_counts = Counter[str]()
        """By topic, how many records were left out whose key or field had to be decoded for the test, and was not."""
        self._criteria = criteria
        self._client = client
        self._decoded = DecodedRecords(notice)
        self._searches_keys = (criteria.contains, criteria.key) != (None, None)
        self._searches_values = (criteria.contains, criteria.json) != (None, None)
        self._page: dict[tuple[str, int, int, int], Record] = {}
        """The last page of decoded records, by their topic, partition, offset and timestamp."""

    def select(self, records: ConsumedRecords, *, are_decoded: bool) -> ConsumedRecords:
        """Return the records that match. Raises Failure if the cluster does not respond."""
        has_schemas = records.may_name_schemas()
        searched = self._with_json(records) if has_schemas and not are_decoded else records
        are_wanted: list[bool] = []
        for start in range(0, len(searched), SCANNED_RECORDS):
            some = searched[start : start + SCANNED_RECORDS]
            may_match = self._filter.may_match(_joined(some))
            are_wanted += map(self._filter.matches, _rows(some)) if may_match else [False] * len(some)
        if has_schemas and (self._criteria.key, self._criteria.json) != (None, None):
            left_out = compress(_rows(searched), map(not_, are_wanted))
            self.untested_counts[records.topic] += sum(map(self._is_untested, left_out))
        return records.select(are_wanted)

    def _with_json(self, records: ConsumedRecords) -> ConsumedRecords:
        """Return the records with the searched keys and values as a node decodes them."""
        rows = [self._as_json(records, row) if self._has_schema(row) else row for row in _rows(records)]
        return replace(records, keys=[row.key for row in rows], values=[row.value for row in rows])

    def _is_untested(self, record: Record) -> bool:
        if self._criteria.json is not None and _frame(record.value, record, is_key=False):
            return True
        # A key that may be a number is tested as its bytes. The node's reason is printed if it has doubts.
        frame = None if self._criteria.key is None else _frame(record.key, record, is_key=True)
        return frame is not None and not frame.may_be_number

    def _has_schema(self, record: Record) -> bool:
        if self._searches_values and _frame(record.value, record, is_key=False):
            return True
        return self._searches_keys and _frame(record.key, record, is_key=True) is not None

    def _as_json(self, records: ConsumedRecords, record: Record) -> Record:
        """Return one of `records` as a node decodes it, or unchanged if the topic no longer has it."""
        identity = records.topic, records.partition, record.offset, record.timestamp_ms
        if identity not in self._page:
            self._fetch_page(records.topic, records.partition, record.offset)
        return self._page.get(identity, record)

    def _fetch_page(self, topic: str, partition: int, offset: int) -> None:
        # The command's own read has applied its isolation level, so this one must not hide any record.
        call = CALLS.fetch_records(
            topic,
            partition,
            offset=str(offset),
            max_records=PAGE_RECORDS,
            format="schema",
            isolation="read_uncommitted",
        )
        try:
            answer = self._client.request(call._replace(accept=COLUMNS), patient=True)
        except RequestFailure as failure:
            if not is_unreadable_offset(failure):
                raise
            raise Failure(
                f"{topic} partition {partition}: offset {offset} was deleted or damaged before it could be decoded for "
                "the search: run this again"
            ) from None
        page = self._decoded.parse(topic, partition, partition_in(answer).records)
        self._page = {(topic, partition, record.offset, record.timestamp_ms): record for record in _rows(page)}


def _frame(content: bytes | None, record: Record, *, is_key: bool) -> Frame | None:
    """Return the frame of the record's key or value, or None if that names no schema or is decoded."""
    if content is None or isinstance(content, JsonBytes):
        return None
    return frame_of(content, record.headers, is_key=is_key)


def _joined(records: ConsumedRecords) -> bytes:
    parts = [*records.keys, *records.values]
    for name, value in chain.from_iterable(records.headers):
        parts += name.encode(errors="replace"), value
    return b"\0".join(filter(None, parts))


def _rows(records: ConsumedRecords) -> list[Record]:
    columns = records.offsets, records.timestamps_ms, records.keys, records.values, map(tuple, records.headers)
    return list(map(_new_record, zip(*columns, strict=True)))
