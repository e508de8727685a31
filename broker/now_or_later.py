"""An answer that is there at once, or a future of it.

Most requests need not wait, and a future would cost each of them an iteration of the event loop.
"""

import asyncio
from collections.abc import Callable, Coroutine
from types import CoroutineType
from typing import Any, TypeAlias, TypeVar

from broker.steps import begin

T = TypeVar("T")
Converted = TypeVar("Converted")
NowOrLater: TypeAlias = T | asyncio.Future[T]


async def result_of(answer: NowOrLater[T]) -> T:
    """Return the answer; waits only if it is a future."""
    return await answer if isinstance(answer, asyncio.Future) else answer


def then(
    answer: NowOrLater[Any], convert: Callable[[Any], Converted | Coroutine[Any, Any, Converted]]
) -> NowOrLater[Converted]:
    """Return `convert(answer)`, or a future of that result if `answer` is a future.

    Cancelling either of the two futures cancels the other. `convert` may be a coroutine function that works in steps
    (see `steps.begin`).
    """
    if isinstance(answer, asyncio.Future):
        converted: asyncio.Future[Converted] = answer.get_loop().create_future()
        _pass_on(answer, convert, converted)
        return converted
    result: Any = convert(answer)
    return begin(result) if isinstance(result, CoroutineType) else result


def settle(promised: asyncio.Future[T], answer: NowOrLater[T]) -> None:
    """Complete the future `promised` with `answer`, now or when `answer` is done.

    If `promised` is cancelled, `answer` is cancelled too.
    """
    if isinstance(answer, asyncio.Future):
        _pass_on(answer, lambda whole: whole, promised)
    elif not promised.done():
        promised.set_result(answer)


def _pass_on(answer: asyncio.Future[Any], convert: Callable[[Any], Any], converted: asyncio.Future[Any]) -> None:
    def on_answer(_: object) -> None:
        if answer.cancelled() or converted.done():
            converted.cancel()
            return
        try:
            result = convert(answer.result())
        except Exception as error:  # noqa: BLE001 - the caller gets it from the future
            converted.set_exception(error)
            return
        if isinstance(result, CoroutineType):
            _pass_on(asyncio.ensure_future(result), lambda whole: whole, converted)
        else:
            converted.set_result(result)

    answer.add_done_callback(on_answer)
    converted.add_done_callback(lambda _: answer.cancel())
