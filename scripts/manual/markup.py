"""The pieces of Markdown from which the generated pages of docs/reference/ are made."""

import os.path
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).resolve().parents[2]
FOLDER: Final = PROJECT / "docs" / "reference"
NAMED_PAGE: Final = re.compile(r"(docs/[\w/-]+\.md)(#[\w-]+)?")


def page(title: str, source: str, blocks: Iterable[str]) -> str:
    note = f"<!-- Generated from {source} by `scripts/check --fix`: do not edit. -->"
    return "\n\n".join([f"# {title}", note, *filter(None, blocks)]) + "\n"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if there are no rows."""
    first, *lines = (
        "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in row) + " |" for row in (head, *rows)
    )
    return "\n".join([first, "|---" * len(head) + "|", *lines]) if lines else ""


def fenced(language: str, code: str) -> str:
    return f"```{language}\n{code}\n```"


def link(text: str, path: str) -> str:
    """Return a link from a page of the reference to a path of the repository."""
    return f"[{text}]({os.path.relpath(PROJECT / path, FOLDER)})"


def prose(text: str) -> str:
    """Return plain text with `code` in it as Markdown. Options become code, and the paths of pages become links."""
    pieces = re.split(r"(`[^`]*`)", text)
    for index in range(0, len(pieces), 2):
        escaped = re.sub(r"[\\*]|\b_", r"\\\g<0>", re.sub(r"<(?!=)", "&lt;", pieces[index]))
        pieces[index] = NAMED_PAGE.sub(_titled_link, re.sub(r"(?<![\w-])--?[a-zA-Z][\w-]*", r"`\g<0>`", escaped))
    return "".join(pieces)


def _titled_link(path: re.Match[str]) -> str:
    return link((PROJECT / path[1]).read_text(encoding="utf-8").partition("\n")[0].removeprefix("# "), path[0])
