"""What both commands take: a store's URL and a pattern of topics; and how a store's failure ends them."""

import asyncio
import re
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

import click

from archive import opening
from archive.store import DamagedFileError, DeniedError, MissingFileError, NewerFormatError, Patience, Store, StoreError
from archive.store_url import FolderUrl, S3Url, parse_store_url
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current

T = TypeVar("T")
PATIENCE_MINUTES: Final = 3


def store_url(text: str) -> FolderUrl | S3Url:
    try:
        return parse_store_url(text)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None


def topic_pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except (re.error, OverflowError, RecursionError) as error:
        raise click.BadParameter(f"{text} is no regular expression ({error}); write 'orders|logs-.*'.") from None


def open_store(url: FolderUrl | S3Url) -> Store:
    """The store of a command, which waits for minutes while S3 is busy, and says so. Raises StoreError."""
    notice = current().notice

    def on_delay(error: StoreError) -> None:
        notice(f"Trying again for up to {PATIENCE_MINUTES} minutes: {error}")

    return opening.open_store(url, patience=Patience(PATIENCE_MINUTES * 60, on_delay))


def run_with_store(work: Coroutine[Any, Any, T]) -> T:
    """Run a command's work; a store that does not answer gives exit code 5, a missing right 6, a bad file 1."""
    try:
        return asyncio.run(work)
    except (DamagedFileError, MissingFileError, NewerFormatError) as error:
        raise Failure(str(error)) from None
    except DeniedError as error:
        raise Failure(str(error), ExitCode.DENIED) from None
    except StoreError as error:
        raise Failure(str(error), ExitCode.UNAVAILABLE) from None
