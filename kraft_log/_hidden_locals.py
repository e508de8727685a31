"""Removes the local variables of Kraft's frames from an exception, before the application or an error report gets it.

Tools such as Sentry send the variables of each frame. In Kraft's frames, and in those of the libraries that it calls,
these have the login, a record's value and headers, or a job's arguments. The application's frames stay as they are.

Invariant (N3): an exception that leaves a public call, or that fails a job, has no variables in those frames.

Each such frame is replaced by an empty one with the same file, function and line. `frame.clear()` can't do that: it
refuses a running frame, and it ends a suspended coroutine.
"""

from __future__ import annotations

import functools
import sys
from types import FrameType, FunctionType, TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias, TypeVar, cast

from kraft_log._hints import COROUTINE_FLAG

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

F = TypeVar("F", bound="Callable[..., Any]")
C = TypeVar("C", bound=type)

Owner: TypeAlias = Literal["application", "kraft", "transport"]
"""On whose behalf a frame runs. A `transport` is a part of Kraft that never calls the application."""

_TRANSPORTS: Final = ("kraft_log.core.runtimes.", "kraft_log.core.outbox.", "kraft_log.core.databases.")
"""Every frame below one of theirs is hidden, because tools for tracing put their own frames into these libraries."""
_LIBRARIES: Final = sys.stdlib_module_names | {
    *("aiohappyeyeballs", "aiohttp", "aiosqlite", "asgiref", "asyncpg", "django", "greenlet", "kombu", "msgspec"),
    *("opentelemetry", "psycopg", "psycopg2", "pydantic", "sentry_sdk", "sqlalchemy"),
}
_SPECIAL_METHODS: Final = ("__init__", "__call__", "__enter__", "__exit__", "__aenter__", "__aexit__")


def owner_of(module_name: str, callers_owner: Owner) -> Owner:
    """Return the owner of a frame of this module. A library runs on behalf of its caller."""
    package = module_name.partition(".")[0]
    if package == "kraft_log":
        return "transport" if module_name.startswith(_TRANSPORTS) else "kraft"
    if callers_owner == "transport" or package in _LIBRARIES:
        return callers_owner
    return "application"


def hide_locals(error: BaseException) -> None:
    """Empty Kraft's frames in the exception, and in its causes and members. A bare `raise` then keeps them empty."""
    pending: list[tuple[BaseException | None, Owner]] = [(error, "application")]
    seen = set()
    while pending:
        current, owner = pending.pop()
        if current is None or id(current) in seen:
            continue
        seen.add(id(current))
        # The cause of a transport's error may be the exception that the application was handling during its call.
        raiser: Owner = "application" if _replace_frames(current, owner) == "application" else "kraft"
        members = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        pending += [(linked, raiser) for linked in (current.__cause__, current.__context__, *members)]


def _replace_frames(error: BaseException, owner: Owner) -> Owner:
    """Give one exception a traceback without Kraft's variables, and return the owner of its last frame."""
    entries = []
    entry = error.__traceback__
    while entry is not None:
        frame = entry.tb_frame
        owner = owner_of(str(frame.f_globals.get("__name__")), owner)
        line = entry.tb_lineno or 0  # an instruction may have none
        if owner == "application":
            entries.append((frame, entry.tb_lasti, line))
        else:
            entries.append((_empty_copy(frame, line), 0, line))
        entry = entry.tb_next
    for frame, instruction, line in reversed(entries):
        entry = TracebackType(entry, frame, instruction, line)
    BaseException.with_traceback(error, entry)  # a frozen dataclass would refuse an assignment
    return owner


def _unstarted() -> Iterator[None]:
    yield


def _empty_copy(frame: FrameType, line: int) -> FrameType:
    """Return the frame of a generator that has not started, which has no variables and no caller.

    Its first instruction is on this line, because Python and Django look a traceback's line up by its instruction.
    """
    code = frame.f_code
    renamed = _unstarted.__code__.replace(
        co_filename=code.co_filename,
        co_name=code.co_name,
        co_qualname=code.co_qualname,
        co_firstlineno=line,
    )
    empty: FrameType = FunctionType(renamed, frame.f_globals)().gi_frame
    return empty


def hides_locals(function: F) -> F:
    """Make a blocking or async function call `hide_locals` for each exception that leaves it."""

    def call(*arguments: object, **keywords: object) -> object:
        try:
            return function(*arguments, **keywords)
        except BaseException as error:
            hide_locals(error)
            raise

    async def call_async(*arguments: object, **keywords: object) -> object:
        try:
            return await function(*arguments, **keywords)
        except GeneratorExit:
            raise  # at Python's exit, this module may be empty already
        except BaseException as error:  # a cancellation becomes the cause of a TimeoutError
            hide_locals(error)
            raise

    return cast("F", functools.wraps(function)(call_async if function.__code__.co_flags & COROUTINE_FLAG else call))


def methods_hide_locals(public_class: C) -> C:
    """Apply `hides_locals` to each public method that the class defines, its constructor and its `with` block."""
    for name, member in list(vars(public_class).items()):
        if isinstance(member, FunctionType) and (name in _SPECIAL_METHODS or not name.startswith("_")):
            setattr(public_class, name, hides_locals(member))
    return public_class
