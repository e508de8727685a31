"""Runs the client's group member (`kraft_log/core/consuming/member.py`) for `kraft consume -g`.

The member sends its requests with the command's login, its warnings become the command's notices, and its errors become
the command's failures. It holds its records in the columns that the formatters take.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final, Self

from cli.client.command_session import CommandSession, run_or_fail
from cli.client.http_client import HttpClient
from cli.records.consuming.piped_records import PipedRecords, prints_to_pipe
from cli.records.consuming.skipped_records import SkippedRecords
from cli.records.outputs.record_format import ConsumedRecords, parse_records
from cli.terminal.failure import ExitCode, Failure, OutputClosed
from kraft_log.core.consuming.columns import Fields, PartitionColumns
from kraft_log.core.consuming.instance import REBALANCE_TIMEOUT_S, Reading
from kraft_log.core.consuming.member import ClientMember
from kraft_log.core.consuming.member_notices import Notices
from kraft_log.core.runtimes.blocking_runtime import run

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cli.records.consuming.decoded_records import DecodedRecords
    from cli.terminal.invocation import Invocation
    from kraft_log.api_types import Error

ATTEMPT_S: Final = 5.0
"""How long the member waits beyond a long poll's own timeout before it gives up on the node."""
PRINTED_AT_ONCE: Final = 1_000
"""How many records are printed in one step. A rebalance waits for one such step, even if the output is slow."""


class CommandMember:
    """A group member that joins its group at the start of a `with` block, and commits and leaves at the block's end."""

    def __init__(
        self,
        invocation: Invocation,
        group_id: str,
        topics: Sequence[str],
        *,
        start: str,
        isolation: str,
        rebalance_timeout_s: float | None,
        decoded: DecodedRecords | None,
    ) -> None:
        """Prepare the member. `start` is `earliest` or `latest`: where to start without a committed offset."""
        self.skipped = SkippedRecords()
        reading = Reading(
            list(dict.fromkeys(topics)),
            group_id,
            start,
            isolation,
            rebalance_timeout_s or REBALANCE_TIMEOUT_S,
            schema=decoded is not None,
            fields_of=partial(_fields_of, decoded),
            name_prefix="kraft-consume",
        )
        if not group_id:
            raise Failure("-g needs the name of a group", ExitCode.USAGE)
        self._cluster = CommandSession(HttpClient.of(invocation), ATTEMPT_S)
        self._notices = _Notices(group_id, invocation.notice, self.skipped)
        self._piped = PipedRecords() if prints_to_pipe() else None
        self._member = ClientMember(self._cluster, reading, skip_damaged=True, notices=self._notices, held=self._piped)

    def __enter__(self) -> Self:
        run_or_fail(self._member.enter())
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        try:
            try:
                self._settle(is_closed=error_type in (OutputClosed, BrokenPipeError))
            finally:  # also after a second Ctrl-C
                run_or_fail(self._member.exit(is_clean=error_type is None))
        finally:
            run(self._cluster.runtime.close())

    def _settle(self, *, is_closed: bool) -> None:
        """Wait for the reader of a pipe, and explain why the group will not move on if that reader has left."""
        if self._piped is not None and (not self._piped.settle() or (is_closed and self._piped.in_hand)):
            self._notices.warn("the pipe's reader left or stalled, so the last records come again: use -n, not head")

    def take(self, max_records: int | None, timeout_s: float | None, *, is_search: bool) -> list[ConsumedRecords]:
        """Return the next records, by partition. The list is empty only if no record has come within `timeout_s`.

        A search may pass over any number of records, so it polls more than it takes.
        """
        self._member.poll_records = None if is_search else max_records
        count = min(max_records or PRINTED_AT_ONCE, PRINTED_AT_ONCE)
        runs = run_or_fail(self._member.take_runs(count, timeout_s=timeout_s or math.inf, awaits_answer=True))
        return [ConsumedRecords(some.topic, some.partition, *some.columns()) for some in runs]

    def mark_printed(self) -> None:
        """Let the member commit the records of the last `take`. Raises OutputClosed if nobody has read them."""
        if self._piped is not None:
            self._piped.wait_until_read()
        self._member.finish()


class _Notices(Notices):
    def __init__(self, group: str, notice: Callable[[str], None], skipped: SkippedRecords) -> None:
        super().__init__(group)
        self._notice = notice
        self._skipped = skipped

    def warn(self, text: str, error: BaseException | None = None) -> None:  # noqa: ARG002 - only tasks have such errors
        self._notice(f"kraft: group {self.group}: {text}")

    def warn_of_damage(self, error: Error) -> None:
        words = self._skipped.add(error["offset"], error)
        self._notice(f"kraft: {error['topic']} partition {error['partition']}: {words}")


def _fields_of(decoded: DecodedRecords | None, part: PartitionColumns) -> Fields:
    parse = parse_records if decoded is None else decoded.parse
    records = parse(part.topic_name, part.partition_id, part.records)
    return Fields(records.offsets, records.timestamps_ms, records.keys, records.values, records.headers)
