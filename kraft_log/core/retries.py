"""The rules for one request: when it is sent again, to which node, and which error ends it. No I/O and no clock.

Invariants: a request that may have reached a node is sent again only if it is repeatable. Once an attempt may have
changed something, every error is `OutcomeUnknown` (S15). No attempt and no pause begins after the deadline.
"""

from __future__ import annotations

from http.client import responses
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kraft_log.errors import KraftError, OutcomeUnknown, Refused, Unavailable

if TYPE_CHECKING:
    from kraft_log.core.calls import Answer, Call, Options

CONNECT_S: Final = 5.0
READ_ATTEMPT_S: Final = 5.0
"""For how long a node may be silent after a read before another node is asked."""
ANSWER_S_MAX: Final = 600.0
"""No node works on a request for so long. This bounds an attempt of a client without a timeout."""
WAIT_S_MIN: Final = 0.05
PAUSE_S: Final = 0.1
ABOVE_QUOTA: Final = 429
DAMAGED: Final = 50002
_RETRIED: Final = frozenset({ABOVE_QUOTA, 503})
_PASSING: Final = _RETRIED | {408, 502, 504, 507}
_AFTER_ANYTHING: Final = frozenset({500, 502, 504})
"""A node's bug, or the answer of a proxy, does not say how far the request has come."""


class NoAnswerError(Exception):
    """An attempt has ended without an answer; `__cause__` is the error of the HTTP library."""

    def __init__(
        self, server: object, reason: str, *, is_sent: bool, is_final: bool = False, is_of_tls: bool = False
    ) -> None:
        super().__init__(reason)
        self.server = server
        self.reason = reason
        self.is_sent = is_sent
        """False: there was no connection, so the node has got nothing."""
        self.is_of_tls = is_of_tls
        self.is_final = is_final
        """The node's certificate is not trusted, which waiting does not change."""


class Next(NamedTuple):
    """What to do before the next attempt."""

    pause_s: float
    changes_node: bool


class Attempts:
    """The attempts of one request. Each `on_` method returns how to go on, or raises the request's error."""

    def __init__(
        self, call: Call[Any], options: Options, *, servers_count: int, timeout_s: float, now_s: float
    ) -> None:
        self._call = call
        self._options = options
        self._is_repeatable = options.get("repeatable", call.is_repeatable)
        self._servers_count = servers_count
        self._timeout_s = options.get("timeout_s", timeout_s)
        self._deadline_s = now_s + self._timeout_s
        self._began_s = now_s
        self.is_in_doubt = False
        self._last_answer: Answer | None = None
        self._silences: list[NoAnswerError] = []
        """Since the last answer or pause."""

    def connect_s(self, now_s: float) -> float:
        """How long the next connection may take. A node that is cut off must leave time for the others."""
        share = 2 if len(self._silences) + 1 < self._servers_count else 1
        return max(WAIT_S_MIN, min(CONNECT_S, (self._deadline_s - now_s) / share))

    def answer_s(self, now_s: float) -> float:
        """How long the next attempt may wait for its answer."""
        usual_s = ANSWER_S_MAX
        if self._is_repeatable and self._servers_count > 1 and not self._call.is_write:
            usual_s = min(READ_ATTEMPT_S, self._timeout_s / 2)
        attempt_s = min(self._options.get("attempt_s", usual_s), self._deadline_s - now_s)
        return max(WAIT_S_MIN, attempt_s + self._call.wait_s)

    def on_silence(self, silence: NoAnswerError, now_s: float) -> Next:
        """The connection has failed, has broken or has timed out."""
        self._silences.append(silence)
        self.is_in_doubt |= silence.is_sent and self._call.is_write
        if silence.is_sent:  # the wait that a long poll has asked for does not count against its timeout
            self._deadline_s = min(now_s, self._began_s + self._call.wait_s) + self._timeout_s
        if silence.is_sent and not self._is_repeatable:
            self._last_answer = None
        elif now_s < self._deadline_s:
            # A kept connection can break for no fault of its node, so a node that was reached gets a second attempt.
            if sum(1 if failed.is_sent else 2 for failed in self._silences) < 2 * self._servers_count:
                return Next(0.0, changes_node=True)
            is_hopeless = all(failed.is_final for failed in self._silences)
            if self._options.get("patient") and not is_hopeless and now_s + PAUSE_S < self._deadline_s:
                self._silences.clear()
                return Next(PAUSE_S, changes_node=True)
        if self._last_answer is not None:  # it says more than a timeout does
            raise self._answer_error(self._last_answer) from None
        raise self._silence_error()

    def on_refusal(self, answer: Answer, now_s: float) -> Next:
        """A node has answered with an error."""
        self._silences.clear()
        self._last_answer = answer
        details = _details(answer)
        says_nothing = answer.status in _AFTER_ANYTHING and details.get("error_code") != DAMAGED
        is_unknown = details.get("outcome", "unknown" if says_nothing else None) in ("unknown", "written")
        self.is_in_doubt |= is_unknown and self._call.is_write
        may_retry = answer.status in _RETRIED and (self._is_repeatable or not is_unknown)
        pause_s = retry_after_s(answer) if answer.status == ABOVE_QUOTA else PAUSE_S
        if may_retry and (self._options.get("retry", True) or self.is_in_doubt) and now_s + pause_s < self._deadline_s:
            return Next(pause_s, changes_node=answer.status != ABOVE_QUOTA)  # this node may be cut off from the others
        raise self._answer_error(answer)

    def _answer_error(self, answer: Answer) -> KraftError:
        details = _details(answer)
        kind = OutcomeUnknown if self.is_in_doubt else Unavailable if answer.status in _PASSING else Refused
        plain = f"the server answered {answer.status} {responses.get(answer.status, '')}".rstrip()
        details["message"] = str(details.get("message") or plain)
        error = kind(details["message"], answer.status, details)
        error.retry_after_s = retry_after_s(answer) if answer.status == ABOVE_QUOTA else None
        return error

    def _silence_error(self) -> KraftError:
        # A failure of TLS says more than that another node is down.
        silence = max(reversed(self._silences), key=lambda failed: (failed.is_final, failed.is_of_tls))
        if self._silences[-1].is_sent and not self._is_repeatable:  # the caller must learn of the lost answer
            silence = self._silences[-1]
        tried = ", ".join(dict.fromkeys(str(failed.server) for failed in self._silences))
        if silence.is_final:
            message = f"the certificate at {tried} is not trusted: {silence.reason}"
        elif not silence.is_sent:
            message = f"can't connect to {tried} ({silence.reason})"
        elif self.is_in_doubt:
            message = f"no answer from {silence.server} to a request that it may have carried out: {silence.reason}"
        else:
            message = f"no answer from {silence.server}: {silence.reason}"
        error = (OutcomeUnknown if self.is_in_doubt else Refused if silence.is_final else Unavailable)(message)
        error.__cause__ = silence
        return error


def retry_after_s(answer: Answer) -> float:
    """For how long a node asks a client above its quota to wait."""
    text = answer.headers.get("retry-after", "")
    return (float(text) if text.isdecimal() else 0.0) or 1.0


def _details(answer: Answer) -> Any:
    try:
        document = answer.document()
    except ValueError:  # the page of a proxy
        return {}
    return document if isinstance(document, dict) else {}
