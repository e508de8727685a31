"""Writes the manual's table of health's conditions from their declaration; `scripts/check --fix` runs it."""

import os.path
import re
from pathlib import Path
from typing import Final

from broker.health.conditions import Condition

PROJECT: Final = Path(__file__).resolve().parent.parent
PAGE: Final = PROJECT / "docs" / "operate" / "troubleshooting.md"
HEAD: Final = "| condition | severity | meaning |\n|---|---|---|\n"


def _row(condition: Condition) -> str:
    link = os.path.relpath(PROJECT / condition.recipe, PAGE.parent).removeprefix(PAGE.name)
    return f"| [`{condition.label}`]({link}) | {condition.severity} | {condition.meaning} |\n"


def filled() -> str:
    """Return the page as it should be."""
    before, after = re.split(re.escape(HEAD) + r"(?:.+\n)*", PAGE.read_text(encoding="utf-8"))
    return "".join([before, HEAD, *map(_row, Condition), after])


if __name__ == "__main__":
    PAGE.write_text(filled(), encoding="utf-8")
