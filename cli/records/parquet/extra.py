"""Checks that the optional library for Parquet is installed."""

from importlib.util import find_spec

from cli.terminal.failure import Failure


def require_pyarrow() -> None:
    """Raise Failure if pyarrow is missing. Call this before you import another module of this package."""
    if find_spec("pyarrow") is None:
        raise Failure("Parquet needs the extra `parquet`: run `pip install pyarrow` where Kraft is installed")
