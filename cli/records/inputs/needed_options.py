"""The options with which `kraft produce` gets past a refused record. The commands that resume must have them."""

from collections.abc import Sequence
from typing import Final

CORRECTED: Final = ""
"""The choice to keep the options, and to correct the input or the topic instead."""


class NeededOptions(Exception):  # noqa: N818 - it is never raised
    """The cause of a refusal. Each choice is an option with its value, such as `--schema-ids keep`, or CORRECTED.

    Without any choice, the needed option would also change the records that are written, which `--resume` refuses.
    """

    def __init__(self, *choices: str) -> None:
        super().__init__(*choices)
        self.choices = choices


def choices_after(error: BaseException | None) -> Sequence[str] | None:
    """Return the choices of the refusal that has led to this error, or None if it names no option."""
    seen = set()  # the causes of a retried request may form a circle
    while error is not None and id(error) not in seen:
        if isinstance(error, NeededOptions):
            return error.choices
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return None
