"""Removes a statement's rows from an error of the database (N3).

The error stays the same object with the same class and code, because applications catch it to retry.
"""

import contextlib
from collections.abc import Iterator
from typing import Any, Final

_DATA_EXCEPTION: Final = "22"
"""The class of SQLSTATE whose messages quote the invalid value after a colon."""


@contextlib.contextmanager
def without_rows() -> Iterator[None]:
    """Remove the parameters from an error of SQLAlchemy, Django or a driver that leaves the block."""
    try:
        yield
    except Exception as error:
        quotes_value = any(code.startswith(_DATA_EXCEPTION) for code in sqlstates(error))
        for cause in _causes(error):
            _remove_rows(cause, quotes_value=quotes_value)
        raise


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the error and the driver's errors that it wraps. Its context may be the application's, and is left out."""
    while error is not None:
        yield error
        error = error.__cause__


def sqlstates(error: BaseException) -> set[str]:
    """Return PostgreSQL's codes in the error and in the driver's errors that it wraps."""
    codes = (getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None) for cause in _causes(error))
    return {code for code in codes if code}


def _remove_rows(error: Any, *, quotes_value: bool) -> None:
    if hasattr(error, "hide_parameters"):  # SQLAlchemy
        error.hide_parameters = True
        error.params = None
    elif getattr(error, "detail", None):  # asyncpg prints it after the message
        error.detail = None
    if error.args and isinstance(error.args[0], str):
        # The further lines of PostgreSQL's message have the failing row, or a part of the statement with its values.
        message = error.args[0].partition("\n")[0]
        error.args = (_without_quoted_value(message) if quotes_value else message, *error.args[1:])


def _without_quoted_value(message: str) -> str:
    """Cut the message at its first colon, except for the colon after the name of asyncpg's class."""
    class_name, separator, rest = message.rpartition("Error'>: ")
    return class_name + separator + rest.partition(": ")[0]
