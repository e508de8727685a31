"""Words the warnings of a member of a group, and writes them to the logger `kraft_log`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.api_types import Error, PositionReset
    from kraft_log.core.consuming.runs import Run

REPEATS_MAX: Final = 10
"""How many unconfirmed records are named one by one. A program that breaks in every loop must not flood its log."""
REPEAT_PAUSE_S: Final = 60.0


class Notices:
    """The warnings of one member. The command line overrides `warn` and `warn_of_damage` to print them."""

    def __init__(self, group: str) -> None:
        self.group = group
        self._unconfirmed_count = 0
        self._unconfirmed_s = -math.inf

    def warn(self, text: str, error: BaseException | None = None) -> None:
        """Pass a warning on to the user, with the traceback of `error` if there is one."""
        import logging  # noqa: PLC0415 - it is slow to import, and most programs never get a warning

        logging.getLogger("kraft_log").warning("group %s: %s", self.group, text, exc_info=error)

    def warn_of_damage(self, error: Error) -> None:
        """Say that the damaged records that a node's error names were skipped."""
        offsets = f"offsets {error['offset']} to {error['next_offset'] - 1}"
        self.warn(f"skipped {offsets} of {error['topic']}-{error['partition']}: {error['message']}")

    def warn_of_deletion(self, topic: str, *, is_recreated: bool) -> None:
        """Say that one of the member's topics was deleted, and where the member continues."""
        if is_recreated:
            self.warn(f"topic {topic} was deleted and recreated; reading the new topic from its start")
        else:
            self.warn(f"topic {topic} was deleted; if it is recreated, the new topic is read from its start")

    def warn_of_reset(self, reset: PositionReset) -> None:
        """Say where the member continues, because its partition lacks the offset that it had reached."""
        partition = f"{reset['topic']}-{reset['partition']}"
        offset = reset["offset"]
        next_offset = reset["next_offset"]
        if offset < next_offset:
            self.warn(
                f"skipped offsets {offset} to {next_offset - 1} of {partition}, because retention or a trim has"
                f" deleted records that the group had not read; resuming at offset {next_offset}"
            )
        else:
            self.warn(f"offset {offset} is beyond the end of {partition}; resuming at {next_offset}")

    def warn_of_unconfirmed(self, records: Sequence[Run]) -> None:
        """Say that these records come again, because the application may have failed to process them."""
        self._unconfirmed_count += 1
        if self._unconfirmed_count > REPEATS_MAX and monotonic() < self._unconfirmed_s + REPEAT_PAUSE_S:
            return
        self._unconfirmed_s = monotonic()
        self.warn(
            f"not committing {_name(records)}, so it comes again: the loop was left there, by `break` or by an"
            " exception. If you have handled it, call `commit()` on the consumer before `break`, or let `stop()` end"
            " the loop."
        )

    def warn_of_unseen(self, records: Sequence[Run]) -> None:
        """Say that these records will come again, because a read-ahead may have taken them."""
        self.warn(
            f"not committing {_name(records)}, so it comes again: it was taken in another task or thread than the one"
            " that entered the `with` block. If you have handled it, call `commit()` on the consumer before the block"
            " ends."
        )

    def warn_of_abandoned(self, records: Sequence[Run], error: BaseException | None) -> None:
        """Say that these records will come again, because the task that held them has raised `error`."""
        self.warn(f"not committing {_name(records)}, because the task that worked on it has failed", error)


def _name(records: Sequence[Run]) -> str:
    first = f"offset {records[0].offset} of {records[0].topic}-{records[0].partition}"
    count = sum(map(len, records))
    return f"the record at {first}" if count == 1 else f"the batch of {count} records from {first} on"
