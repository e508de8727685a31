"""The rules for one request: when it is sent again, to which node, and which error ends it. No I/O and no clock.

Invariants:
- A request that a node may have carried out is sent again only if it is repeatable.
- A proxy's 5xx is a lost answer, exactly like a connection that broke after the request was sent (P1).
- Once an attempt may have changed something, every error is `OutcomeUnknown` (S15).
- No attempt and no pause begins after the deadline.
- The timeout of a write limits the whole call. Any other timeout counts only silence (P6): a failed attempt uses up at
  most its own limit, however long its bytes were moving or the process was frozen.
- A node's 429 has changed nothing. The retry goes to the same node, after the time in `Retry-After` and some jitter.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kraft_log.core.protocol.error_codes import DAMAGED
from kraft_log.core.protocol.foreign_answers import explain, is_overloaded, node_error, not_ready, summary
from kraft_log.core.protocol.full_disks import is_full_disk
from kraft_log.errors import KraftError, OutcomeUnknown, Refused, Unavailable

if TYPE_CHECKING:
    from kraft_log.core.protocol.calls import Answer, Call, Options

CONNECT_S: Final = 5.0
READ_ATTEMPT_S: Final = 5.0
"""How long the client first waits for the answer to a read before it asks again."""
WRITE_ATTEMPT_S: Final = 10.0
"""How long the client waits for the answer to a repeatable write before it asks again."""
UPLOAD_BYTES: Final = 64 * 1024
"""A larger body may still be moving through a tunnel that has taken all of it, so sending it again would not help."""
ANSWER_S_MAX: Final = 600.0
"""The longest wait for one answer, even in a client without a timeout. No node works on a request for so long."""
WAIT_S_MIN: Final = 0.05
PAUSE_S: Final = 0.1
OVERRUN_S_MIN: Final = 0.5
"""An attempt that ends less than this after its limit was only late, and counts in full."""
ABOVE_QUOTA: Final = 429
"""The status for a client above its quota, and also that of a node that is overloaded or at one of its limits."""
_RETRIED: Final = frozenset({ABOVE_QUOTA, 503})
_PASSING: Final = _RETRIED | {408, 502, 504, 507}
"""The statuses of temporary errors, which are raised as `Unavailable`. Only those in `_RETRIED` are retried."""
_AFTER_ANYTHING: Final = frozenset({500, 502, 504})
"""The statuses of a node's errors that do not say whether the request was carried out."""


class NoAnswerError(Exception):
    """An attempt has ended without an answer; `__cause__` is the error of the HTTP library."""

    def __init__(
        self, server: object, reason: str, *, is_sent: bool, is_final: bool = False, is_of_tls: bool = False
    ) -> None:
        super().__init__(reason)
        self.server = server
        self.reason = reason
        self.is_sent = is_sent
        """Whether the node may have got the request. It is False if no connection was made."""
        self.is_of_tls = is_of_tls
        self.is_final = is_final
        """Whether retrying is useless, because the certificate is not trusted or the address is wrong."""
        self.has_timed_out = False
        """Whether the request was sent, and the client has stopped waiting for its answer."""


class ProxyFailureError(NoAnswerError):
    """A proxy has answered with its own 5xx or 404, which does not say whether a node has carried the request out."""

    def __init__(self, server: object, answer: Answer) -> None:
        super().__init__(server, f"a proxy responded with {summary(answer)}", is_sent=True)
        self.status = answer.status


class NotANodeError(NoAnswerError):
    """An address has answered, but not as a node of the client's cluster. The request was not carried out."""


class PostponedError(Exception):
    """A request with the option `_is_turn` could be retried, but leaves that to its caller."""

    def __init__(self, error: KraftError) -> None:
        super().__init__(str(error))
        self.error = error
        """The request's error, if it is not retried."""


class Next(NamedTuple):
    """What to do before the next attempt."""

    pause_s: float
    changes_node: bool


class Attempts:
    """The attempts of one request. Each `on_` method returns how to go on, or raises the request's error."""

    def __init__(
        self, call: Call[Any], options: Options, *, servers_count: int, timeout_s: float, now_s: float
    ) -> None:
        """Raise Refused if a name in the call's path is empty, because the rest of the path may be another route."""
        if call.target != "/" and "//" in f"{call.target.partition('?')[0]}/":
            raise Refused(f"a name is empty: give the name of the topic, group or other resource ({call.target})")
        self._call = call
        self._options = options
        self.token_keeper = options.get("_token_keeper")
        self._is_repeatable = options.get("repeatable", call.is_repeatable)
        self._servers_count = servers_count
        self._timeout_s = options.get("timeout_s", timeout_s)
        self._deadline_s = now_s + self._timeout_s
        self._began_s = self._attempt_began_s = now_s
        limits_whole_call = options.get("_limits_whole_call", not call.counts_only_silence)
        self._extra_s = options.get("_extra_moving_s", 0.0) if limits_whole_call else math.inf
        """How far beyond the deadline bytes may still move."""
        self._has_overrun = False
        self.is_in_doubt = options.get("_is_in_doubt", False)
        """Whether an attempt may have changed something, so that any error must be `OutcomeUnknown`."""
        self._timeouts_count = 0
        self._last_answer: Answer | None = None
        self._silences: list[NoAnswerError] = []
        """The attempts that have got no answer, since the last answer or the last pause."""

    def connect_s(self, now_s: float) -> float:
        """Return how long the next attempt may take to connect.

        While other nodes remain to be tried, it gets at most half of the time that is left, in case its node is
        unreachable.
        """
        share = 2 if len(self._silences) + 1 < self._servers_count else 1
        return max(WAIT_S_MIN, min(CONNECT_S, (self._deadline_s - now_s) / share))

    def answer_s(self, now_s: float) -> float:
        """Return how long the next attempt may wait while no byte moves.

        Even a single address gets a limit, because it may be a load balancer that has chosen a frozen node. It may also
        be a slow node, so the limit grows with each timeout, and has doubled when every address has been tried.
        """
        usual_s = ANSWER_S_MAX
        left_s = self._deadline_s - now_s
        if self._is_repeatable and not self._call.is_write:
            rounds = min(self._timeouts_count / self._servers_count, 16)
            usual_s = min(usual_s, min(READ_ATTEMPT_S, self._timeout_s / 2) * 2**rounds)
            if not self._timeouts_count:  # even a long `attempt_s` must leave time for another node
                left_s = min(left_s, self._timeout_s / 2)
        elif self._is_repeatable and len(self._call.body or b"") <= UPLOAD_BYTES:
            usual_s = min(usual_s, max(WRITE_ATTEMPT_S, self._timeout_s / 2))
        attempt_s = min(self._options.get("attempt_s", usual_s), left_s)
        if (first_s := self._options.get("_first_attempt_s")) is not None:
            attempt_s = min(attempt_s, first_s * 2 ** min(self._timeouts_count, 16))
        return max(WAIT_S_MIN, attempt_s + self._call.wait_s)

    def total_s(self, now_s: float) -> float:
        """Return how long the next attempt may take even while its bytes move."""
        return self._deadline_s + self._call.wait_s + self._extra_s - now_s

    def _discount_overrun(self, now_s: float, *, is_sent: bool = True) -> None:
        """Postpone the deadline by the time that the failed attempt has taken beyond its limit for silence.

        Without a connection that happens only once, because a name server that hangs looks like a frozen process.
        """
        began_s, self._attempt_began_s = self._attempt_began_s, now_s
        overrun_s = min(self._extra_s, now_s - began_s - max(self.connect_s(began_s), self.answer_s(began_s)))
        if overrun_s > OVERRUN_S_MIN and (is_sent or not self._has_overrun):
            self._has_overrun = True
            self._extra_s -= overrun_s
            self._began_s += overrun_s
            self._deadline_s += overrun_s
            if (on_overrun := self._options.get("_on_overrun")) is not None:
                on_overrun(overrun_s)

    def _discount_long_poll(self, now_s: float) -> None:
        """Keep the wait that a long poll has asked for from counting against its timeout."""
        self._deadline_s = min(now_s, self._began_s + self._call.wait_s) + self._timeout_s

    def on_silence(self, silence: NoAnswerError, now_s: float, *, has_connected: bool = False) -> Next:
        """Decide how to go on after an attempt has got no answer from a node, or raise KraftError.

        `has_connected` says whether an earlier request of this client has succeeded.
        """
        self._discount_overrun(now_s, is_sent=silence.is_sent)
        self._silences.append(silence)
        self._last_silence = silence
        self._timeouts_count += silence.has_timed_out
        self.is_in_doubt |= silence.is_sent and self._call.is_write
        if silence.is_sent:
            self._discount_long_poll(now_s)
        if silence.is_sent and not self._is_repeatable:
            # The request can't be sent again, and an earlier refusal must not hide that this answer was lost.
            self._last_answer = None
        elif now_s < self._deadline_s:
            # A kept connection can break for no fault of its node, so a node that was reached gets a second attempt.
            if sum(1 if failed.is_sent else 2 for failed in self._silences) < 2 * self._servers_count:
                # A load balancer gets its second attempt at once, because the nodes' own addresses may be out of reach.
                is_first_of_proxy = isinstance(silence, ProxyFailureError) and len(self._silences) == 1
                return Next(0.0, changes_node=not is_first_of_proxy)
            if self._keeps_trying(has_connected=has_connected) and now_s + PAUSE_S < self._deadline_s:
                self._silences.clear()
                return Next(PAUSE_S, changes_node=True)
        # A node's earlier refusal explains more than a timeout does.
        if self._last_answer is not None:
            raise self._answer_error(self._last_answer) from None
        raise self._silence_error()

    def _keeps_trying(self, *, has_connected: bool) -> bool:
        """Whether to go on although every address has failed.

        Unless the caller has decided that, it depends on whether an address behaves like a load balancer, which may
        choose another node next time. An address that has only ever closed its connections is more likely a wrong port.
        """
        if all(failed.is_final for failed in self._silences):
            return False
        may_be_balanced = any(
            isinstance(failed, ProxyFailureError) or failed.has_timed_out or (failed.is_sent and has_connected)
            for failed in self._silences
        )
        return self._options.get("patient", may_be_balanced and self._options.get("retry", True))

    def on_refusal(self, answer: Answer, now_s: float, jitter_s: float = 0.0, passes_in_s: float | None = None) -> Next:
        """Decide how to go on after an answer that is neither a success nor a proxy's failure, or raise KraftError.

        `jitter_s` is added to the pause after a 429, but takes at most half of the time that is left for the retry.
        With `passes_in_s`, the caller expects the refusal to pass, and wants a retry after that pause.
        """
        self._discount_overrun(now_s)
        self._silences.clear()
        self._last_answer = answer
        details = node_error(answer) or {}
        says_nothing = answer.status in _AFTER_ANYTHING and details.get("error_code") != DAMAGED
        says_nothing |= answer.status < 300  # a foreign page, which may have replaced the node's answer
        is_unknown = details.get("outcome", "unknown" if says_nothing else None) in ("unknown", "written")
        self.is_in_doubt |= is_unknown and self._call.is_write
        may_retry = (answer.status in _RETRIED or passes_in_s is not None) and (self._is_repeatable or not is_unknown)
        pause_s = PAUSE_S
        wants_retry = self._options.get("retry", True)
        if passes_in_s is not None:
            pause_s = passes_in_s
            wants_retry = True
            self._discount_long_poll(now_s)  # a change of the password ends one at any time
        elif answer.status == ABOVE_QUOTA:
            pause_s = retry_after_s(answer)
            pause_s += max(0.0, min(jitter_s, (self._deadline_s - now_s - pause_s) / 2))
            wants_retry = self._options.get("_retry_after_429", wants_retry)
        elif self._options.get("_fails_on_full_disk") and is_full_disk(answer.status, details.get("message", "")):
            wants_retry = False
        if may_retry and (wants_retry or self.is_in_doubt) and now_s + pause_s < self._deadline_s:
            self._attempt_began_s += pause_s
            # After a 503 another node is asked, because this node may be isolated from the others.
            return Next(pause_s, changes_node=answer.status == 503)
        raise self._answer_error(answer)

    def postponed(self) -> PostponedError:
        """Return the error that ends a turn, after an `on_` method has allowed another attempt."""
        if self._last_answer is not None:
            return PostponedError(self._answer_error(self._last_answer))
        self._silences = self._silences or [self._last_silence]
        return PostponedError(self._silence_error())

    def _answer_error(self, answer: Answer) -> KraftError:
        details: Any = node_error(answer) or not_ready(answer) or {"message": explain(self._call, answer)}
        kind: type[KraftError]
        if self.is_in_doubt:
            kind = OutcomeUnknown
        elif answer.status in _PASSING:
            kind = Unavailable
        else:
            kind = Refused
        if self.is_in_doubt and (answer.status == ABOVE_QUOTA or details.get("outcome") == "not_written"):
            # The node speaks only for the attempt that it has refused.
            reason = "this node is overloaded" if is_overloaded(answer) else details["message"]
            message = f"one attempt may have been carried out, and another was refused: {reason}"
            details = {**details, "message": message, "outcome": "unknown"}
        error = kind(details["message"], answer.status, details)
        error.retry_after_s = retry_after_s(answer) if answer.status == ABOVE_QUOTA else None
        return error

    def _silence_error(self) -> KraftError:
        # A failure of TLS says more than that another node is down.
        silence = max(reversed(self._silences), key=lambda failed: (failed.is_final, failed.is_of_tls))
        if self._silences[-1].is_sent and not self._is_repeatable:  # the caller must learn of the lost answer
            silence = self._silences[-1]
        tried = ", ".join(dict.fromkeys(str(failed.server) for failed in self._silences))
        if silence.is_final and not isinstance(silence, NotANodeError):
            message = f"the certificate at {tried} is not trusted: {silence.reason}"
        elif not silence.is_sent:
            message = f"can't connect to {tried} ({silence.reason})"
        elif self.is_in_doubt:
            message = f"no response from {silence.server} to a request that it may have carried out: {silence.reason}"
        else:
            message = f"no response from {silence.server}: {silence.reason}"
        strays = [
            earlier
            for earlier in self._silences
            if isinstance(earlier, NotANodeError) and earlier.reason != silence.reason
        ]
        if strays:
            message += f"; {strays[0].server} was skipped, because {strays[0].reason}"
        kind: type[KraftError]
        if self.is_in_doubt:
            kind = OutcomeUnknown
        elif silence.is_final:
            kind = Refused
        else:
            kind = Unavailable
        error = kind(message)
        error.__cause__ = silence
        return error


def retry_after_s(answer: Answer) -> float:
    """Return the seconds that the answer's header `Retry-After` asks the client to wait, or 1 if it names none."""
    text = answer.headers.get("retry-after", "")
    return (float(text) if text.isdecimal() else 0.0) or 1.0
