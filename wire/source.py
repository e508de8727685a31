"""Build the Python source of a function line by line, and compile it.

The source is made only from the declarations of messages, and never from data that a peer has sent.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any, cast


class Source:
    def __init__(self) -> None:
        self.names: dict[str, object] = {}
        self._bound: dict[int, str] = {}
        self._lines: list[str] = []
        self._indent = 1
        self._numbers = count()

    def line(self, text: str) -> None:
        self._lines.append("    " * self._indent + text)

    @contextmanager
    def block(self, head: str) -> Iterator[None]:
        self.line(head + ":")
        self._indent += 1
        yield
        self._indent -= 1

    def local(self, stem: str) -> str:
        """Return a variable name that begins with `stem` and is not used yet."""
        return f"{stem}_{next(self._numbers)}"

    def bind(self, stem: str, value: object) -> str:
        """Make `value` available to the generated code, and return its name there. An object gets only one name."""
        name = self._bound.get(id(value))
        if name is None:
            name = self._bound[id(value)] = f"{stem}_{next(self._numbers)}"
            self.names[name] = value
        return name

    def compile_function(self, head: str, *, title: str) -> Callable[..., Any]:
        text = "\n".join([f"def {head}:", *self._lines])
        name = head.partition("(")[0]
        exec(compile(text, f"<{title}>", "exec"), self.names)  # noqa: S102 - as dataclasses do: from declarations only
        return cast("Callable[..., Any]", self.names[name])
