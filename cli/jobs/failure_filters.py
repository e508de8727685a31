"""The options that select dead letters, an outbox's failed rows and an inbox's parked records."""

import time
from collections.abc import Callable
from typing import TypeVar

import click

from cli.terminal.offsets import parse_moment_ms
from cli.terminal.plain_text import printable

F = TypeVar("F", bound=Callable[..., object])


def time_text(time_ms: int | None) -> str | None:
    return None if time_ms is None else time.strftime("%Y-%m-%d %H:%M:%S %z", time.localtime(time_ms // 1000))


def check_filter(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    """Refuse a value that can't be sent as text. This is a callback for click."""
    if text is not None and text.encode(errors="replace").decode() != text:
        raise click.BadParameter("it must be UTF-8 text.")
    return text


def _parse_time(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    try:
        time_ms = parse_moment_ms(text.removeprefix("@"), time.time_ns() // 1_000_000)
    except ValueError as error:
        raise click.BadParameter(f"{printable(text)}: {error}.") from None
    if time_ms is None:
        raise click.BadParameter(f"{text!r} is not a time, such as 2026-01-31T03:00:00Z or -2h.")
    return max(0, time_ms)


def filter_options(plural: str) -> Callable[[F], F]:
    """Return a decorator that adds --kind, --reason, --key, --since and --until. The times arrive in ms."""
    texts = (
        ("--kind", "KIND", check_filter, "Only this kind of failure, as --summary shows it."),
        ("--reason", "TEXT", check_filter, "Only reasons that contain TEXT, in any case."),
        ("--key", "KEY", check_filter, f"Only the {plural} with this key."),
        ("--since", "TIME", _parse_time, f"Only the {plural} from this time on, such as -2h."),
        ("--until", "TIME", _parse_time, f"Only the {plural} before this time."),
    )

    def add_options(function: F) -> F:
        for name, metavar, callback, text in reversed(texts):
            function = click.option(name, metavar=metavar, callback=callback, help=text)(function)
        return function

    return add_options
