"""Checks that the optional library for Parquet is installed."""

from importlib.metadata import PackageNotFoundError, version
from typing import Final

from cli.terminal.failure import Failure

VERSION_MIN: Final = 22
"""As in the extra. Other programs install pyarrow too, so an older one may be there."""


def require_pyarrow() -> None:
    """Raise Failure if pyarrow is missing or too old. Call this before you import another module of this package."""
    try:
        major = int(version("pyarrow").partition(".")[0])
    except PackageNotFoundError:
        major = 0
    if major < VERSION_MIN:
        command = f"pip install 'pyarrow>={VERSION_MIN}'"
        raise Failure(f"Parquet needs the extra `parquet`: run `{command}` where Kraft is installed")
