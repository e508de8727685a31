"""What both commands take: a store's URL and a pattern of topics; and how a store's failure ends them."""

import asyncio
import re
from collections.abc import Coroutine
from typing import Any, TypeVar

import click

from archive.store import DamagedFileError, MissingFileError, NewerFormatError, StoreError
from archive.store_url import FolderUrl, S3Url, parse_store_url
from cli.terminal.failure import ExitCode, Failure

T = TypeVar("T")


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


def run_with_store(work: Coroutine[Any, Any, T]) -> T:
    """Run a command's work; a store that does not answer gives exit code 5, a file that can't be used 1."""
    try:
        return asyncio.run(work)
    except (DamagedFileError, MissingFileError, NewerFormatError) as error:
        raise Failure(str(error)) from None
    except StoreError as error:
        raise Failure(str(error), ExitCode.UNAVAILABLE) from None
