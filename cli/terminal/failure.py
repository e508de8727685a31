"""Failures that end a command with a message on stderr and an exit code."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import IntEnum
from typing import Final

OLDER_NODE: Final = "kraft.older_node"
"""The key in the context's `meta` of the notice that a node is older than the command. It is shown after a failure."""


class ExitCode(IntEnum):
    OK = 0
    FAILURE = 1
    USAGE = 2
    NOT_FOUND = 3
    CONFLICT = 4  # exists already, or another command is running
    UNAVAILABLE = 5  # no answer, no leader, timeout
    DENIED = 6
    DIFFERS = 7  # a dry run has found that the cluster differs from the files
    INTERRUPTED = 130


class Failure(Exception):  # noqa: N818 - not an error in the program
    """Ends the command with `message` and `exit_code`.

    The message is the `problem`, followed by the `advice` as a sentence of its own. A command for which that advice is
    wrong, because it talks to another cluster or to a single node, shows only the problem.

    `needed_options` are the choices with which `kraft produce` gets past a refused record, as `needed_options.py`
    describes them. It is None if the same command may get past it.
    """

    def __init__(
        self,
        problem: str,
        exit_code: ExitCode = ExitCode.FAILURE,
        *,
        advice: str = "",
        needed_options: Sequence[str] | None = None,
    ) -> None:
        self.message = f"{problem}. {advice}" if advice else problem
        super().__init__(self.message)
        self.problem = problem
        self.advice = advice
        self.exit_code = exit_code
        self.needed_options = needed_options


class OutputClosed(Failure):
    """Ends the command silently with exit code 0, because the reader of stdout has left (`kraft consume | head`)."""

    def __init__(self) -> None:
        super().__init__("", ExitCode.OK)


class NoRecordFailure(Failure):
    """Ends `kraft consume` because no record arrived within --timeout."""


@contextmanager
def failing_with(exit_code: ExitCode) -> Iterator[None]:
    """Turn the ValueError with which `kraft_log` refuses a setting into a Failure."""
    try:
        yield
    except ValueError as error:
        raise Failure(str(error), exit_code) from None


class IncompleteResult(Failure):
    """Ends a command that has printed what it has, and names what is missing."""
