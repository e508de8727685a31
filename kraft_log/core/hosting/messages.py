"""What the command and a process that has imported the application send each other."""

import contextlib
import socket
from collections.abc import Iterator
from typing import Final, Literal

import msgspec
from msgspec import Struct

from kraft_log.core import vitals
from kraft_log.core.queues.handlers import JobOutcome
from kraft_log.core.tasks.task_declaration import Declaration
from kraft_log.records import Job

SIZE_BYTES: Final = 4
READ_BYTES: Final = 2**16

Service = Literal["outbox", "inbox"]


class HostOptions(Struct, frozen=True, kw_only=True):
    """The options of the command that the process needs. It gets them as JSON in its last argument."""

    runs_tasks: bool = False
    slots_count: int = 1
    """How many jobs may run at a time, in a process and in the processes that it replaces together."""
    accepts_late: bool = False
    is_quiet: bool = False
    prints_json: bool = False
    topics: tuple[str, ...] = ()
    """The topics that the command names. Without any, a worker of tasks reads all topics of its queue."""
    group: str = ""
    """The group that the command names. A worker of tasks has the group of its queue instead."""
    service: Service | None = None
    """What the process runs instead of jobs."""
    drains_service: bool = False
    """Whether the process does the service's work before it reports that it is ready, and none afterwards."""
    takes_call: bool = False
    """Whether the process gets a `ServiceCall` instead of running the service."""
    reports_vitals: bool = False


class Message(Struct, tag=True, array_like=True):
    """What the command and the process send each other over a socket, as its size and then MessagePack."""


class StartJob(Message):
    number: int
    job: Job


class InterruptJob(Message):
    number: int
    has_lock: bool
    is_overdue: bool
    is_cancelled: bool


class ReportFailure(Message):
    """A delivery has failed, and its own process has not told Sentry and OpenTelemetry, as after a crash."""

    job: Job
    problem: str


class Stopping(Message):
    """The command is shutting down, which the jobs should know."""


class Ready(Message):
    """The function or the queue was imported."""

    prints_json: bool
    """Whether the process prints its log as JSON, so that the command must do the same."""
    declaration: Declaration | None
    trimmed_topics: list[str]
    """The command's topics whose Django backend has `delete_finished`. Only the command knows their queue."""
    is_observed: bool = False
    """Whether the application has set up Sentry or OpenTelemetry."""


class Unusable(Message):
    """The function could not be imported, or is no handler. The process then exits."""

    problem: str
    is_missing: bool = False
    traceback: str = ""


class JobEnded(Message):
    number: int
    verdict: JobOutcome
    line: str = ""
    """A line about the delivery for the command to print. A log record for each would halve the rate of short tasks."""
    is_reported: bool = False
    """Whether the process has reported the delivery as failed."""


class Vitals(Message):
    report: vitals.Report


class Pulse(Message):
    """The threads of an inbox's process can run, so one of them watches the handler's time limit."""

    time_limit_s: float


class ServiceCall(Message):
    method: str
    arguments: tuple[object, ...]
    keywords: dict[str, object]


class ServiceResult(Message):
    content: bytes
    """What the method of the `ServiceCall` has returned, as MessagePack."""


class Signalled(Message):
    """The process has got one of the `STOP_SIGNALS`, and asks to be ended when its jobs have finished."""


_AnyMessage = StartJob | InterruptJob | ReportFailure | Stopping | Ready | Unusable | JobEnded | Vitals | Signalled
_decode: Final = msgspec.msgpack.Decoder(_AnyMessage | Pulse | ServiceCall | ServiceResult).decode


def frame_of(message: Message) -> bytes:
    content = msgspec.msgpack.encode(message)
    return len(content).to_bytes(SIZE_BYTES) + content


def read_messages(link: socket.socket) -> Iterator[list[Message]]:
    """Yield the messages that arrive together on the socket, until the other process closes it or ends."""
    unread = bytearray()
    with contextlib.suppress(ConnectionError):
        while chunk := link.recv(READ_BYTES):
            unread += chunk
            messages: list[Message] = []
            while len(unread) >= (end := SIZE_BYTES + int.from_bytes(unread[:SIZE_BYTES])):
                messages.append(_decode(unread[SIZE_BYTES:end]))
                del unread[:end]
            yield messages
