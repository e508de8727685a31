"""Judges the delivered records by what the clients of schedules were answered (D1, D2, D3, D4).

Each id belongs to one client, which repeats a request until it has an answer. So the answers say for every version of a
schedule whether it was still pending when its successor or its cancel came.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from broker.schedules.records import DUE_HEADER, MISSED_HEADER
from tests.broker.replication.model_checkers import ViolationError
from wire.record_batch import Record

ROUNDING_MS: Final = 2


@dataclass(slots=True)
class Version:
    """One schedule as a client has stored it. Its record's value is its number."""

    number: int
    due_ms: int
    every_ms: int | None
    withdrawn_ms: int | None = None
    """When the client learned that a cancel or a replacement has found this version pending."""


class Ledger:
    def __init__(self, counts: Counter[str]) -> None:
        self.counts = counts
        self.versions: list[Version] = []
        self.appended_ms: dict[tuple[bytes | None, int], int] = {}
        """The true time at which a leader appended a record, by the record's value and timestamp."""

    def on_answer(self, before: Version | None, *, was_pending: bool, now_ms: int) -> None:
        """Note the answer to a request that has cancelled or replaced the version `before`."""
        if before is None and was_pending:
            raise ViolationError("D4", "a schedule was pending although its client had none with that id")
        if before is not None and before.every_ms is not None and not was_pending:
            raise ViolationError("D2", f"the repeating schedule {before} has vanished")
        if before is not None and was_pending:
            before.withdrawn_ms = now_ms
        self.counts["withdrawn" if was_pending else "found none"] += 1

    def check(self, committed: Iterable[Record]) -> None:
        """Check all records of the topic, after every schedule has been delivered or cancelled."""
        by_number = defaultdict(list)
        for record in committed:
            by_number[int((record.value or b"").split()[0])].append(record)
        for version in self.versions:
            records = sorted(by_number.pop(version.number, ()), key=_due_of)
            self.counts["delivered"] += len(records)
            for record in records:
                appended_ms = self.appended_ms[record.value, record.timestamp_ms]
                if appended_ms < _due_of(record) - ROUNDING_MS:
                    raise ViolationError("D1", f"{version} was appended at {appended_ms}")
                if version.withdrawn_ms is not None and (
                    version.every_ms is None or appended_ms > version.withdrawn_ms
                ):
                    raise ViolationError("D3", f"{version} was withdrawn in time, and appended at {appended_ms}")
            _check_times(version, records)
        assert not by_number, "every request was answered in the end"


def _check_times(version: Version, records: list[Record]) -> None:
    """Each time of the schedule must be written once, or be counted as missed by the next record."""
    if version.every_ms is None and version.withdrawn_ms is None and len(records) != 1:
        raise ViolationError("D2", f"{version} has {len(records)} records")
    expected_ms = version.due_ms
    for record in records:
        expected_ms += int(dict(record.headers).get(MISSED_HEADER) or 0) * (version.every_ms or 0)
        if _due_of(record) != expected_ms:
            raise ViolationError("D2", f"{version} has records for {[*map(_due_of, records)]}, not {expected_ms}")
        expected_ms += version.every_ms or 0


def _due_of(record: Record) -> int:
    return int(dict(record.headers)[DUE_HEADER] or b"")
