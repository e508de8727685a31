"""The errors that the client raises, and the exceptions that the handler of a job may raise.

The class of an error says what has become of the request. After `Refused` and `Unavailable` nothing has changed, and
after `OutcomeUnknown` something may have changed (S15). No error contains a password or a token.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log._durations import in_seconds

if TYPE_CHECKING:
    import datetime as dt

    from kraft_log.api_types import Error

DELAY_S_MAX: Final = 12 * 3600


class Progress(NamedTuple):
    """Which messages a failed `send_many` or `schedule_many` has written. The messages are numbered from 0.

    A message from number `written_count` on was not written, unless `also_written` or `in_doubt` has its number.
    """

    written_count: int
    """The number of messages at the beginning that were all written."""
    also_written: tuple[int, ...] = ()
    """The numbers of later messages that were written too, because they went to other partitions."""
    in_doubt: tuple[int, ...] = ()
    """The numbers of the messages that may or may not have been written."""


class KraftError(Exception):
    """A request has failed. The client always raises a subclass: `Refused`, `Unavailable` or `OutcomeUnknown`."""

    def __init__(self, message: str, status: int | None = None, details: Error | None = None) -> None:
        """Create an error from a message, and from the HTTP status and body of a node's response if there is one."""
        super().__init__(message)
        self.status: int | None = status
        """The HTTP status of the last response, or None if there was none. A 5xx from a proxy counts as none."""
        self.details: Error = details or {"error_code": status or 0, "message": message}
        """The body of the last response: `error_code`, `message`, and sometimes more, such as `earliest_offset`."""
        self.retry_after_s: float | None = None
        """The seconds that the node asks the client to wait after status 429, as above a quota. Otherwise None."""
        self.progress: Progress | None = None
        """Which messages were written, if `send_many` or `schedule_many` has raised this error. Otherwise None."""

    @property
    def code(self) -> int | None:
        """The error code of the HTTP API, such as 40401 for a missing topic. docs/reference/http-errors.md lists them.

        It is the HTTP status if the response had no error code, and None if no node has responded.
        """
        return self.details.get("error_code") or self.status


class Refused(KraftError):  # noqa: N818 - so that `except Refused` reads as a sentence
    """The request was refused. Nothing has changed, and the same request would fail again.

    `send_many` and `schedule_many` may have written other messages, which `progress` names.
    """


class Unavailable(KraftError):  # noqa: N818 - as above
    """The cluster could not serve the request in time. Nothing has changed, and the request may succeed later.

    `send_many` and `schedule_many` may have written other messages, which `progress` names.
    """


class OutcomeUnknown(KraftError):  # noqa: N818 - as above
    """The request may or may not have been carried out, and the client could not find out in time."""


class Reject(Exception):  # noqa: N818 - a verdict, not a fault
    """Raise this in a handler if no worker can do the job.

    The job goes to the dead-letter queue without another attempt, with the exception's text as the reason.
    """


class Retry(Exception):  # noqa: N818 - as above
    """Raise this in a task or a handler to run the job again later."""

    uses_delivery: bool = True
    """Whether the current attempt counts as one of the job's deliveries."""

    def __init__(
        self, reason: str = "", *, delay_s: float | dt.timedelta | None = None, uses_delivery: bool = True
    ) -> None:
        """`delay_s` is the wait before the job runs again, up to 12 hours. The default is the group's retry delay.

        Pass `uses_delivery=False`, together with `delay_s`, if the job is not at fault, as after another service's 429.
        A job that always does so never becomes a dead letter, and keeps retention from its partition's later records.
        """
        if isinstance(reason, int | float) or hasattr(reason, "total_seconds"):
            raise TypeError(f"the first argument of Retry is the reason, not {reason!r}: write Retry(delay_s=SECONDS)")
        seconds = in_seconds(delay_s)
        if seconds is not None and not hasattr(seconds, "__float__"):  # a Decimal or a number of NumPy is fine too
            raise TypeError(f"delay_s must be a number of seconds or a timedelta, not a {type(delay_s).__name__}")
        if seconds is not None and not 0 <= seconds <= DELAY_S_MAX:
            raise ValueError(f"delay_s must be from 0 to {DELAY_S_MAX}, not {delay_s}")
        if seconds is None and not uses_delivery:
            raise TypeError("a Retry with uses_delivery=False needs delay_s, because it can repeat without end")
        super().__init__(reason)
        self.delay_s = seconds
        self.uses_delivery = uses_delivery
