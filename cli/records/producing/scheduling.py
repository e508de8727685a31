"""What `kraft schedule` and `kraft produce --delay` share: the options for times, and the requests that schedule."""

import datetime as dt
import os
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import click

from cli.client.command_session import CommandSession, run_or_fail
from cli.client.http_client import HttpClient
from cli.terminal.durations import Duration
from cli.terminal.rendering import age
from kraft_log.core.producing import write_rules
from kraft_log.core.protocol.calls import Call, T

Command = TypeVar("Command", bound=Callable[..., Any])


def parse_time(text: str) -> dt.datetime:
    """Parse the value of `--at`, which must name its time zone."""
    try:
        moment = dt.datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(f"{text}: expected a time such as 2030-01-04T09:00+01:00.") from None
    if moment.tzinfo is None:
        example = moment.isoformat()
        raise click.BadParameter(f"{text} has no time zone: write {example}Z for UTC, or an offset such as +01:00.")
    return moment


def time_options(function: Command) -> Command:
    """Give a command the options `--delay` and `--at`."""
    delay_help = "Deliver each record after this delay, such as 90s, 10m or 7d."
    at_help = "Deliver each record at this time, such as 2030-01-04T09:00+01:00."
    function = click.option("--at", type=parse_time, metavar="TIME", help=at_help)(function)
    return click.option("--delay", type=Duration(seconds_min=0), metavar="DURATION", help=delay_help)(function)


def timing_of(delay_s: float | None, at: dt.datetime | None) -> dict[str, Any]:
    """Return the fields of a request for the values of `--delay` and `--at`."""
    if delay_s is not None and at is not None:
        raise click.UsageError("--delay and --at both say when to write: use one of them.")
    if at is not None:
        return {"at": at}
    if delay_s is not None:
        return {"delay_s": delay_s}
    return {}


def parse_header(text: str) -> tuple[str, bytes | None]:
    name, equals, value = text.partition("=" if "=" in text else ":")
    if not equals or not name:
        raise click.UsageError(f"-H {text}: expected name=value.")
    return name, os.fsencode(value)


def entry_of(
    key: bytes | None,
    value: bytes | None,
    headers: Iterable[tuple[str, bytes | None]],
    partition: int | None,
    *,
    schema: bool = False,
) -> dict[str, Any]:
    """Return a record's fields of a request for `with_body`, which encodes bytes as base64."""
    import msgspec  # noqa: PLC0415 - plain lines start sooner without it

    entry: dict[str, Any] = {"partition_id": partition, "headers": [{"name": n, "value": v} for n, v in headers]}
    entry |= {"key": {"type": "BINARY", "data": key}, "value": {"type": "BINARY", "data": value}}
    if schema and value is not None:
        try:
            entry["value"] = {"data": msgspec.json.decode(value, type=msgspec.Raw)}
        except (msgspec.DecodeError, UnicodeError) as error:
            raise click.UsageError(f"With --schema, VALUE must be JSON: {error}.") from None
    return entry


def with_body(call: Call[T], body: object) -> Call[T]:
    """Return the call with this body as JSON, in which bytes become base64."""
    import msgspec  # noqa: PLC0415 - plain lines start sooner without it

    try:
        return call._replace(body=msgspec.json.encode(body))
    except UnicodeError:
        raise click.UsageError("An id, a cron line and the name of a header must be valid UTF-8.") from None


def ask_once(client: HttpClient, call: Call[T], body: object = None) -> T:
    """Send a request about schedules as the client does, so that a repetition changes nothing (D4). Raises Failure."""
    return run_or_fail(write_rules.ask_once(CommandSession(client), call if body is None else with_body(call, body)))


def with_distance(due: str) -> str:
    """Return a time from an answer together with its distance from now, such as `2030-01-04T08:00:00Z (in 3 h)`."""
    moment = dt.datetime.fromisoformat(due)
    ahead_ms = round((moment - dt.datetime.now(dt.UTC)).total_seconds()) * 1000
    if ahead_ms > 0:
        distance = f"in {age(ahead_ms)}"
    elif ahead_ms < 0:
        distance = f"{age(-ahead_ms)} ago"
    else:
        distance = "now"
    return f"{moment:%Y-%m-%dT%H:%M:%SZ} ({distance})"
