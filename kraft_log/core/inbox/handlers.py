"""The application's function for one topic, and how records become its arguments."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from kraft_log._json_unions import decoder_of
from kraft_log.core.databases.drivers import wait_for
from kraft_log.core.queues.handlers import signature_of
from kraft_log.records import Record

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.inbox.beginnings import Start

_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


class Handler:
    def __init__(
        self, function: Callable[..., object], model: Any, start: Start | None, *, takes_list: bool, is_async: bool
    ) -> None:
        """Raise TypeError for a function or a model with which every record would fail."""
        _check_kind(function, is_async=is_async)
        signature = signature_of(function, follow_wrapped=False)
        third = list(signature_of(function).parameters.values())[2:3]
        self._takes_record = any(each.kind in _POSITIONAL and each.default is each.empty for each in third)
        try:
            signature.bind(*range(3 if self._takes_record else 2))
        except TypeError:
            raise TypeError("a handler must take (tx, event), or (tx, event, record)") from None
        decoder_of(model)
        self.start = start
        self.takes_list = takes_list
        self._function = function
        self._model = model
        self._is_async = is_async

    def event_of(self, record: Record) -> object:
        return record if self._model is Record else record.json(self._model)

    def call(self, tx: object, events: Sequence[object], records: Sequence[Record]) -> None:
        """Run the function to its end. Unless it takes a list, there is one event."""
        arguments = (events, records) if self.takes_list else (events[0], records[0])
        result = self._function(tx, *arguments) if self._takes_record else self._function(tx, arguments[0])
        if result is None and not self._is_async:
            return
        if self._is_async and not inspect.isawaitable(result):
            raise TypeError("the handler must be async, because the inbox has an AsyncEngine")
        while self._is_async and inspect.isawaitable(result):
            result = wait_for(result)
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            getattr(result, "close", lambda: None)()
            raise TypeError(f"the handler has returned a {type(result).__name__}, whose code has not run")


def _check_kind(function: Callable[..., object], *, is_async: bool) -> None:
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"a handler must be a function that does not yield, not {function!r}")
    if inspect.iscoroutinefunction(function) and not is_async:
        raise TypeError("an async handler needs an inbox with an AsyncEngine of SQLAlchemy")
    is_plain = inspect.isfunction(function) and not hasattr(function, "__wrapped__")
    if is_async and is_plain and not inspect.iscoroutinefunction(function):
        raise TypeError("the handler must be async, because the inbox has an AsyncEngine")
