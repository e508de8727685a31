"""Parses the arguments of `kraft backup` and `kraft restore`, and turns a store's errors into exit codes."""

import asyncio
import re
import time
from collections.abc import Coroutine
from typing import Any, Final, NamedTuple, TypeVar

import click

from archive import opening
from archive.store import (
    ArchivedFileError,
    DamagedFileError,
    DeniedError,
    MissingFileError,
    NewerFormatError,
    RetryLimits,
    Store,
    StoreError,
)
from archive.store_url import FolderUrl, S3Url, parse_store_url
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.offsets import parse_moment_ms

T = TypeVar("T")
RETRY_MINUTES: Final = 3


def store_url(text: str) -> FolderUrl | S3Url:
    try:
        return parse_store_url(text)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None


def topic_pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except (re.error, OverflowError, RecursionError) as error:
        raise click.BadParameter(f"{text} is not a regular expression ({error}); write 'orders|logs-.*'.") from None


def open_store(url: FolderUrl | S3Url, *, is_private: bool = True) -> Store:
    """Open the store at `url`. While S3 is busy, it retries for minutes and prints a notice. Raises StoreError."""
    notice = current().notice

    def on_delay(error: StoreError) -> None:
        notice(f"Retrying for up to {RETRY_MINUTES} minutes: {error}")

    return opening.open_store(url, retry_limits=RetryLimits(RETRY_MINUTES * 60, on_delay), is_private=is_private)


class CheckpointChoice(NamedTuple):
    """The value of `--checkpoint`: a checkpoint's number or a time. Both fields are None if the option is not given."""

    number: int | None = None
    time_ms: int | None = None


def checkpoint_choice(text: str) -> CheckpointChoice:
    if text.isdecimal() and len(text) <= 10:
        return CheckpointChoice(number=int(text))
    try:
        time_ms = parse_moment_ms(text.removeprefix("@"), time.time_ns() // 1_000_000)
    except ValueError as error:
        raise click.BadParameter(f"{text}: {error}.") from None
    if time_ms is None:
        raise click.BadParameter(f"{text} is neither a number nor a time, such as 2026-01-31T03:00:00Z or -2d.")
    return CheckpointChoice(time_ms=time_ms)


def run_with_store(work: Coroutine[Any, Any, T]) -> T:
    """Run a command's coroutine, and turn an error of the store into a Failure.

    The exit code is 1 for a missing, damaged or too new file, 6 for a missing right, and 5 for any other error.
    """
    try:
        return asyncio.run(work)
    except (DamagedFileError, MissingFileError, NewerFormatError) as error:
        raise Failure(str(error)) from None
    except ArchivedFileError as error:
        advice = "fetch the backup's archived files back with the provider's tool, such as `aws s3api restore-object`"
        raise Failure(f"{error}: {advice}", ExitCode.UNAVAILABLE) from None
    except DeniedError as error:
        raise Failure(str(error), ExitCode.DENIED) from None
    except StoreError as error:
        raise Failure(str(error), ExitCode.UNAVAILABLE) from None
