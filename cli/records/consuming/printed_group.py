"""`kraft consume -g GROUP`: prints records as a member of the group, which commits them as they are printed."""

import math
import threading
import time
from contextlib import suppress
from dataclasses import replace
from typing import Final

from cli.records.consuming.command_member import CommandMember
from cli.records.consuming.consumer import COUNT_AGE_S
from cli.records.consuming.reading import Reading
from cli.records.outputs.printer import Printer
from cli.records.outputs.record_format import ConsumedRecords
from cli.terminal.failure import ExitCode, Failure, NoRecordFailure
from cli.terminal.offsets import START, Span

GROUP_WAITING: Final = (
    "Waiting for records (Ctrl-C stops). The group resumes at its committed offsets.\n"
    "A new group skips existing records, unless it starts with --from-beginning."
)
GROUP_WAITING_AFTER_S: Final = 2.0
"""How long after its join a member without records says that it waits. A group with a lag gets records sooner."""


class _PartitionCounts:
    """Asks how many partitions the topics have, which a member does not know, for the formats that print it."""

    def __init__(self, reading: Reading) -> None:
        self._reading = reading
        self._counts: dict[str, int] = {}
        self._due_s: dict[str, float] = {}

    def added_to(self, records: ConsumedRecords) -> ConsumedRecords:
        topic = records.topic
        is_due = time.monotonic() >= self._due_s.get(topic, 0) or records.partition >= self._counts.get(topic, math.inf)
        if is_due and self._reading.invocation.is_machine_readable:
            api = self._reading.client.api.using(retry=topic not in self._counts)
            with suppress(Failure):  # the last number stays, and the member's own requests report what lasts
                self._counts[topic] = api.get_topic(topic)["partitions_count"]
            self._due_s[topic] = time.monotonic() + COUNT_AGE_S
        return replace(records, partitions_count=self._counts.get(topic))


def print_group(reading: Reading, group_id: str, printer: Printer, rebalance_timeout_s: float | None) -> None:
    """Print records until the limit is reached, or the command is interrupted. Raises Failure."""
    invocation = reading.invocation
    member = CommandMember(
        invocation,
        group_id,
        reading.topics,
        start="earliest" if reading.span == Span(START) else "latest",
        isolation=reading.isolation,
        rebalance_timeout_s=rebalance_timeout_s,
        decoded=reading.decoded,
    )
    hint = GROUP_WAITING if reading.span is None else None
    hint_timer = threading.Timer(GROUP_WAITING_AFTER_S, reading.say_waiting, (hint,))
    left = reading.limit
    counts = _PartitionCounts(reading)
    with printer.printing(), member:
        hint_timer.start()
        last_record_s = time.monotonic()
        while left != 0:
            try:
                taken = member.take(left, invocation.timeout_s, is_search=reading.search is not None)
            finally:
                hint_timer.cancel()
            wanted = list(filter(None, map(reading.select, taken)))
            for records in wanted:
                printer.write(counts.added_to(records))
                left = None if left is None else left - len(records)
            if taken:
                member.mark_printed()
            if wanted:
                last_record_s = time.monotonic()
            elif not taken or time.monotonic() - last_record_s >= (invocation.timeout_s or math.inf):
                raise NoRecordFailure(f"no record arrived for {invocation.timeout_s:g} s", ExitCode.UNAVAILABLE)
    if skipped := member.skipped.summaries():
        raise Failure(f"{', '.join(skipped)}; the rest was printed")
