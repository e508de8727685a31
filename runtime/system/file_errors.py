"""Adds the path to errors of calls such as fsync and flock, which know only a descriptor."""

from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def naming_file(path: object) -> Iterator[None]:
    """Give an OSError of the block this path as its `filename`, unless it has one already."""
    try:
        yield
    except OSError as error:
        if error.filename is None and error.errno is not None:
            error.filename = str(path)
        raise
