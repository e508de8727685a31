"""The types of passwords, tokens, keys and the headers made from them, and of an outbox's payloads (N3)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping


class Secret(str):
    """A text whose `repr` hides it. Error reports and debuggers show a variable or a container's item by its `repr`.

    Libraries take it like any other text. A text that is made from it is plain, and must be wrapped again.
    """

    __slots__ = ()

    def __repr__(self) -> str:
        return "<secret>"

    __sentry_repr__ = __repr__  # outside of frames, as for a query's parameters, Sentry takes a text as it is


class SecretBytes(bytes):
    """The same as `Secret`, for bytes."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<secret>"

    __sentry_repr__ = __repr__


def with_hidden_login(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of the arguments for a client, in which the password and the token are secrets."""
    return {
        name: Secret(value) if name in ("password", "token") and isinstance(value, str) else value
        for name, value in arguments.items()
    }
