"""Tells Kraft's own tests of each exception that stops a node, and of each bug that a node survives.

A test seldom reads a node's log or its exit code, and many nodes are started by other programs. So the tests name a
file in the environment, which all of these inherit. Without that variable, this module does nothing.
"""

import contextlib
import json
import os
import traceback
from typing import Final

FILE_VARIABLE: Final = "LIST_KRAFT_FAILURES_IN"


def list_failure(node_id: int | None, error: BaseException) -> None:
    """Append a line of JSON to the tests' file, if that file exists. One write keeps the lines of many nodes apart."""
    path = os.environ.get(FILE_VARIABLE)
    if path is None:
        return
    entry = {
        "node_id": node_id,
        "classes": [kind.__name__ for kind in type(error).__mro__],
        "traceback": "".join(traceback.format_exception(error)),
    }
    with contextlib.suppress(OSError), os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND), "wb", buffering=0) as file:
        file.write(f"{json.dumps(entry)}\n".encode())
