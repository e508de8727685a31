"""Errors that lead from the method names and keywords of other libraries to those of this client."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

F = TypeVar("F", bound="Callable[..., Any]")

CLIENT_METHODS: Final = {
    "send()": ("produce", "producer", "publish", "write", "send_and_wait"),
    "send_many()": ("send_batch", "produce_batch"),
    "consume(topic, group=...)": ("consumer", "subscribe", "poll"),
    "read()": ("fetch", "tail"),
    "atomic()": ("transaction", "begin_transaction"),
    "list_topics()": ("topics",),
    "api.get_topic()": ("describe_topic", "describe_topics", "get_topic", "partitions_for"),
    "api.update_topic_config()": ("alter_configs", "alter_topic"),
    "api.list_consumer_groups()": ("list_groups", "list_consumer_groups"),
    "api.list_consumer_lags()": ("lag", "describe_group"),
    "api.get_health()": ("health", "ping"),
}
TASK_METHODS: Final = {
    "enqueue(...)": ("delay", "send"),
    "using(delay_s=...).enqueue(...)": ("apply_async", "schedule"),
}
COROUTINE_FLAG: Final = 0x80
"""`inspect.CO_COROUTINE`, because that module is slow to import."""


def missing_attribute(owner: object, name: str, methods: Mapping[str, tuple[str, ...]]) -> object:
    """Raise the AttributeError for a `__getattr__`. `methods` has the other libraries' names for each right call."""
    for call, synonyms in methods.items():
        if name in synonyms:
            raise AttributeError(f"{type(owner).__name__!r} object has no attribute {name!r}: use .{call}")
    return object.__getattribute__(owner, name)  # raises Python's own error, or that of a property which has failed


def lists_keywords(method: F) -> F:
    """Make a method's TypeError about an unknown keyword list the right ones. That costs a call, so `send` lacks it."""
    code = method.__code__
    known = code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]

    def check(keywords: Mapping[str, object]) -> None:
        for name in keywords:
            if name not in known:
                problem = f"{method.__qualname__}() got an unexpected keyword argument {name!r}"
                raise TypeError(f"{problem}: it takes {', '.join(known)}")

    def call(*arguments: object, **keywords: object) -> object:
        check(keywords)
        return method(*arguments, **keywords)

    async def call_async(*arguments: object, **keywords: object) -> object:
        check(keywords)
        return await method(*arguments, **keywords)

    return cast("F", functools.wraps(method)(call_async if code.co_flags & COROUTINE_FLAG else call))
