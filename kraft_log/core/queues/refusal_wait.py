"""How a worker waits out a refusal that an operator or the cluster will end, such as that of a changed password."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.logs import log

if TYPE_CHECKING:
    from kraft_log.core.access.passwords import Password

PASSWORD_WAIT_S: Final = 300.0
"""How long a password's file and the cluster may differ. Kubernetes takes a minute or two to update a secret's file."""
PAUSE_S_MIN: Final = 0.1
PAUSE_S_MAX: Final = 5.0
REPORT_INTERVAL_S: Final = 30.0


class RefusalWait:
    """One series of refusals. Each pause is a quarter of the time so far, and the log repeats the reason."""

    def __init__(self, subject: str) -> None:
        """`subject` says in the log who waits."""
        self._subject = subject
        self.end()

    def end(self) -> None:
        """Note a success, so that the next refusal begins a new series."""
        self._began_s = self._password_deadline_s = math.inf
        self._report_due_s = -math.inf

    def pause_s(self, reason: object, *, quiet_s: float = 0.0) -> float:
        """Return the pause before the next attempt. Nothing is logged in the first `quiet_s` of the series."""
        now_s = monotonic()
        began_s = self._began_s = min(self._began_s, now_s)
        if now_s >= max(self._report_due_s, began_s + quiet_s):
            self._report_due_s = now_s + REPORT_INTERVAL_S
            log.warning("%s waits for the cluster: %s", self._subject, reason)
        return min(max(PAUSE_S_MIN, (now_s - began_s) / 4), PAUSE_S_MAX)

    def password_pause_s(self, password: Password | None, reason: object) -> float | None:
        """Return the pause after a 401, or None if the password has no file or the time for its change is over."""
        now_s = monotonic()
        deadline_s = self._password_deadline_s = min(self._password_deadline_s, now_s + PASSWORD_WAIT_S)
        if password is None or password.file is None or now_s >= deadline_s:
            return None
        return self.pause_s(f"{reason}; {password.file} and the cluster must agree within {deadline_s - now_s:.0f} s")
