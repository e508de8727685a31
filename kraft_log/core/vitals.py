"""What this process knows of its own health, for the health check and the metrics of `kraft work`.

A process of that command runs one worker, relay or inbox, so the facts need no owner. Any thread may note them.
"""

import contextlib
import math
import threading
from collections.abc import Callable, Iterator, Mapping
from contextvars import copy_context
from typing import Final, Literal, NamedTuple

from kraft_log._clock import monotonic

PROBE_INTERVAL_S: Final = 5.0

Milestone = Literal["started", "worked"]
"""A part has `started` once its code and its set-up have passed their checks, and has `worked` after a success."""


class Problem(NamedTuple):
    text: str
    """It has no content of a record, because the health check needs no login."""
    since_s: float
    bars_readiness: bool
    """Whether the process must not replace another one, because it would not take over that one's work."""


reached_s: Final[dict[str, float]] = {}
"""The monotonic time of the last success at the `cluster` and at the `database`."""
problems: Final[dict[str, Problem]] = {}
"""What `Problems` has noted, under names of its choice."""
milestones: Final[set[Milestone]] = set()
_has_news: Final = threading.Event()


def note_cluster() -> None:
    reached_s["cluster"] = monotonic()


def note_database() -> None:
    reached_s["database"] = monotonic()


def note_milestone(milestone: Milestone) -> None:
    if milestone not in milestones:
        milestones.add(milestone)
        _has_news.set()


class Report(NamedTuple):
    """A copy of a process's facts. Monotonic times mean the same in all processes of a machine."""

    reached_s: dict[str, float]
    problems: dict[str, Problem]
    figures: dict[str, float]
    """The values of the process's own metrics by their names. It is empty if the last probe has failed."""
    milestones: frozenset[Milestone]


listeners: Final[list[Callable[[Report], object]]] = []
"""Who gets a report after each probe. Without a listener, nothing is probed."""


@contextlib.contextmanager
def probing(
    read_figures: Callable[[], Mapping[str, float]] | None, ask_cluster: Callable[[], object]
) -> Iterator[None]:
    """During the block, read the figures from the database every few seconds, and ask the cluster if nobody else has.

    An idle relay makes no request, so it would not notice that it is cut off. Errors of both functions are ignored,
    because the times of the last successes show them.
    """
    has_ended = threading.Event()

    def probe() -> None:
        while not has_ended.is_set():
            _has_news.clear()
            figures: Mapping[str, float] = {}
            if read_figures is not None:
                with contextlib.suppress(Exception):
                    figures = read_figures()
                    note_database()
            if monotonic() > reached_s.get("cluster", -math.inf) + PROBE_INTERVAL_S:
                with contextlib.suppress(Exception):
                    ask_cluster()
            passed = frozenset(milestones)  # first, because a part notes its problems before it has started
            for listener in listeners:
                listener(Report(reached_s.copy(), problems.copy(), dict(figures), passed))
            _has_news.wait(PROBE_INTERVAL_S)

    if listeners:
        # The context names the event loop of an async engine.
        threading.Thread(target=copy_context().run, args=(probe,), name="kraft-probe", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
        _has_news.set()
