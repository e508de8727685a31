"""What this process knows of its own health, for the health check and the metrics of `kraft work`.

A process of that command runs one worker, relay or inbox, so the facts need no owner. Any thread may note them.
"""

from typing import Final

from kraft_log._clock import monotonic

reached_s: Final[dict[str, float]] = {}
"""The monotonic time of the last success at the `cluster` and at the `database`."""
problems: Final[dict[str, str]] = {}
"""The lasting problems by their names. A text has no content of a record, because the health check needs no login."""


def note_cluster() -> None:
    reached_s["cluster"] = monotonic()


def note_database() -> None:
    reached_s["database"] = monotonic()


def note_problem(name: str, text: str | None) -> None:
    """Note a problem that makes the process unhealthy, or with None that it has ended."""
    if text is None:
        problems.pop(name, None)
    else:
        problems[name] = text
