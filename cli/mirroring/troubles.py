"""Collects and prints troubles: the failures that keep a part of a mirror from going on.

Each trouble is printed once, and troubles with the same cause share a line. A temporary failure (exit code 5, such as
an election or a lost connection) is printed only after it has lasted for `QUIET_S`.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from cli.backups.checkpoint_texts import names_text
from cli.terminal.failure import ExitCode, Failure

QUIET_S: Final = 3.0


@dataclass(slots=True)
class _Trouble:
    cause: str
    may_pass: bool
    since_s: float
    is_shown: bool = False


class Troubles:
    """The current troubles of a mirror, by subject and side.

    A subject is the name of what is held up, such as a partition, a topic or a group. `side` lets a partition have one
    trouble at the source and another in this cluster.
    """

    def __init__(self, warn: Callable[[str], None], notice: Callable[[str], None]) -> None:
        self._warn = warn
        self._notice = notice
        self._troubles: dict[tuple[str, str], _Trouble] = {}
        self._ended: list[str] = []
        self._said: set[str] = set()

    def note(self, subject: str, failure: Failure, *, side: str = "") -> None:
        """Record a subject's failure. A temporary failure that only changes its message stays the same trouble."""
        may_pass = failure.exit_code is ExitCode.UNAVAILABLE
        known = self._troubles.get((subject, side))
        if known is None or known.may_pass != may_pass or (not may_pass and known.cause != failure.message):
            self._troubles[subject, side] = _Trouble(failure.message, may_pass, time.monotonic())
        else:
            known.cause = failure.message

    def clear(self, subject: str, *, side: str = "", goes_on: bool = True) -> None:
        """End a subject's trouble. If it was printed and `goes_on` is true, `show` says that the subject goes on."""
        trouble = self._troubles.pop((subject, side), None)
        if trouble is not None and trouble.is_shown and goes_on:
            self._ended.append(subject)

    def needs_operator(self, subject: str, *, side: str = "") -> bool:
        """Whether the subject has a trouble that waiting does not mend."""
        return (trouble := self._troubles.get((subject, side))) is not None and not trouble.may_pass

    def may_pass(self, subject: str, *, side: str = "") -> bool:
        """Whether the subject has a temporary trouble, which may end without an operator."""
        return (trouble := self._troubles.get((subject, side))) is not None and trouble.may_pass

    def notice_once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self._notice(text)

    def warn_once(self, text: str) -> None:
        """Print a warning once, even with --quiet. It is meant for what can change which records a group gets."""
        if text not in self._said:
            self._said.add(text)
            self._warn(text)

    def show(self, *, is_last: bool = False) -> None:
        """Print the troubles that are new or have ended. With `is_last`, temporary troubles are printed at once."""
        by_cause: dict[str, list[str]] = {}
        now_s = time.monotonic()
        for (subject, _), trouble in self._troubles.items():
            if not trouble.is_shown and (is_last or not trouble.may_pass or now_s - trouble.since_s >= QUIET_S):
                trouble.is_shown = True
                by_cause.setdefault(trouble.cause, []).append(subject)
        for cause, subjects in by_cause.items():
            self._warn(f"{names_text(sorted(subjects))}: {cause}")
        if self._ended:
            self._notice(f"Resumed: {names_text(list(dict.fromkeys(self._ended)))}.")
            self._ended.clear()

    @property
    def shown(self) -> dict[str, str]:
        """The message of each trouble that was printed and has not ended, by subject."""
        return {subject: trouble.cause for (subject, _), trouble in self._troubles.items() if trouble.is_shown}
