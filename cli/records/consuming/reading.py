"""The options of `kraft consume` that say which records to read, whether it prints or exports them."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from cli.client.http_client import HttpClient
from cli.records.outputs.record_format import ConsumedRecords
from cli.terminal.invocation import Invocation
from cli.terminal.offsets import Span

if TYPE_CHECKING:
    from cli.records.consuming.decoded_records import DecodedRecords
    from cli.records.consuming.record_search import RecordSearch


class Reading(NamedTuple):
    invocation: Invocation
    client: HttpClient
    topics: Sequence[str]
    span: Span | None
    """None if the command line has no start."""
    partitions: Sequence[int] | None
    isolation: str
    decoded: "DecodedRecords | None"
    search: "RecordSearch | None"
    limit: int | None

    def select(self, records: ConsumedRecords) -> ConsumedRecords:
        """Return the records that pass the filters."""
        return records if self.search is None else self.search.select(records, are_decoded=self.decoded is not None)

    def notice(self, text: str) -> None:
        self.invocation.notice(text)

    def say_waiting(self, hint: str | None) -> None:
        """Tell a user at a terminal why the topic's existing records do not appear. Scripts get nothing."""
        if hint is not None and sys.stderr.isatty():
            self.notice(hint)
