"""Raises an exception at a line of the nodes' code, through Python's hook for debuggers."""

import ast
import contextlib
import functools
import inspect
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Final

from tests.simulation.exceptions.world import running_node_id

PROJECT: Final = f"{Path(__file__).resolve().parents[3]}/"
PACKAGES: Final = tuple(
    f"{PROJECT}{name}/" for name in ("api", "broker", "logstore", "metadata", "runtime", "schemas", "wire")
)
MAY_RAISE: Final = (ast.Assert, ast.AugAssign, ast.BinOp, ast.Call, ast.Subscript)


class PlantedError(KeyError):
    pass


@functools.cache
def lines_that_may_raise(file: str) -> frozenset[int]:
    if not file.startswith(PACKAGES):
        return frozenset()
    tree = ast.parse(Path(file).read_text(encoding="utf-8"))
    return frozenset(node.lineno for node in ast.walk(tree) if isinstance(node, MAY_RAISE))


def path_of(frame: FrameType) -> str:
    return frame.f_code.co_filename.removeprefix(PROJECT)


@contextlib.contextmanager
def before_each_line(visit: Callable[[FrameType], None], only_file: str = "") -> Iterator[None]:
    """Call `visit` before a node runs a line that may raise. If `visit` raises, that line does, and the calls end."""

    def on_line(frame: FrameType, event: str, _argument: object):
        if event == "line" and frame.f_lineno in lines_that_may_raise(frame.f_code.co_filename) and running_node_id():
            visit(frame)
        return on_line

    def on_call(frame: FrameType, _event: str, _argument: object):
        code = frame.f_code
        is_function = code.co_flags & inspect.CO_OPTIMIZED
        is_wanted = code.co_filename.endswith(only_file) and lines_that_may_raise(code.co_filename)
        return on_line if is_function and is_wanted else None

    former = sys.gettrace()
    sys.settrace(on_call)
    try:
        yield
    finally:
        sys.settrace(former)
