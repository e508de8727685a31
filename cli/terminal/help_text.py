"""Formats `--help` without breaking a line inside an option or a name, such as --data-dir or ./kraft-data."""

from collections.abc import Iterable
from typing import Any, Final

import click

_GLUE: Final = "\N{NON-BREAKING HYPHEN}"
"""Stands for each hyphen while click wraps the text, because click has no switch against breaks at hyphens."""


class HelpFormatter(click.HelpFormatter):
    def write_text(self, text: str) -> None:
        super().write_text(text.replace("-", _GLUE))

    def write_dl(self, rows: Iterable[tuple[str, str]], *arguments: Any, **keywords: Any) -> None:
        super().write_dl([(term, text.replace("-", _GLUE)) for term, text in rows], *arguments, **keywords)

    def getvalue(self) -> str:
        return super().getvalue().replace(_GLUE, "-")


class Context(click.Context):
    formatter_class = HelpFormatter
