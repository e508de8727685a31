"""The options with which `kraft produce` gets past a refused record. The commands that resume must have them.

Each choice is an option with its value, such as `--schema-ids keep`, or CORRECTED. There is no choice at all if the
needed option would also change the records that are written, which `--resume` refuses.
"""

from collections.abc import Sequence
from typing import Final

CORRECTED: Final = ""
"""The choice to keep the options, and to correct the input or the topic instead."""


class RefusedValueError(Exception):
    """A value is refused by code that does not know its line. The caller raises a Failure that names the line."""

    def __init__(self, problem: str, *, needed_options: Sequence[str] | None = None) -> None:
        super().__init__(problem)
        self.needed_options = needed_options


def options_for(error: Exception) -> Sequence[str] | None:
    """Return the `needed_options` of the Failure that reports this error."""
    return error.needed_options if isinstance(error, RefusedValueError) else None
