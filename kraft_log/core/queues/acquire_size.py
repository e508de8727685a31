"""Chooses how many jobs a worker asks for, so that their locks outlast the download. No clock.

A lock begins when the node sends its job, and the worker can renew it only when the whole response has arrived.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kraft_log.core.links.sizes import TARGET_S, TransferSize
from kraft_log.core.logs import log
from kraft_log.core.runtimes.transfer import amount_and_rate

if TYPE_CHECKING:
    from kraft_log.core.protocol.calls import Answer

FIRST_BYTES: Final = 256 * 1024
BYTES_MAX: Final = 64 * 2**20
"""More than any response has, so that only the worker's slots count on a fast link."""


class AcquireSize:
    def __init__(self) -> None:
        self.jobs_max = 1
        """The first job comes alone, because neither the size of the jobs nor the rate of the link is known."""
        self._size = TransferSize(least=1, first=FIRST_BYTES, most=BYTES_MAX)

    def note(self, answer: Answer, jobs_count: int, lock_s: float) -> None:
        """Adapt to a response with at least one job, and warn if it has taken longer than the locks last."""
        self._size.note(len(answer.body), answer.download_s, min(TARGET_S, lock_s / 4))
        self.jobs_max = max(1, self._size.bytes * jobs_count // len(answer.body))
        if answer.download_s > lock_s:
            log.warning(
                "the link is too slow for locks of %g s: the download of jobs took %s; %s",
                lock_s,
                amount_and_rate(len(answer.body), answer.download_s),
                "asking for fewer" if jobs_count > 1 else "raise share.record.lock.duration.ms with kraft group config",
            )
