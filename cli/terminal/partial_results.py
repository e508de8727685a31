"""Ends a command that has printed a result which lacks a partition or a node."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from cli.terminal.failure import ExitCode, IncompleteResult

CONTROLLER: Final = "the controller"
"""The name in `unanswered` with which a node says that its view of brokers and leaders may be outdated."""
NAMED_MAX: Final = 5


def unanswered_in(response: Mapping[str, Any]) -> list[str]:
    """Return the names of what a response lacks."""
    return list(response.get("unanswered", ()))


def check_complete(unanswered: Iterable[str]) -> None:
    """Raise IncompleteResult that names what has not responded, if anything. Call it after printing what there is."""
    names = list(dict.fromkeys(unanswered))
    if CONTROLLER in names:
        problem = "the node does not reach the controller, so brokers and partitions may be worse off than it shows"
        raise IncompleteResult(f"{problem}: see kraft status", ExitCode.UNAVAILABLE)
    if names:
        more = f" and {len(names) - NAMED_MAX:,} more" if len(names) > NAMED_MAX else ""
        problem = f"the result is incomplete, because there is no response from {', '.join(names[:NAMED_MAX])}{more}"
        raise IncompleteResult(f"{problem}: see kraft status", ExitCode.UNAVAILABLE)
