"""Writes the upgrade page's table of features from `metadata/features.py`; `scripts/check --fix` runs it."""

import re
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).resolve().parent.parent
SOURCE: Final = PROJECT / "metadata" / "features.py"
PAGE: Final = PROJECT / "docs" / "operate" / "upgrade.md"
HEAD: Final = "| metadata version | release | features |\n|---|---|---|\n"
NO_TABLE: Final = "No feature of this release waits for a metadata version.\n"
FEATURE: Final = re.compile(r'^\w+: Final = (\d+).*(?:\n"""(.+))?', re.MULTILINE)
"""Matches a feature's version, and the first line of its docstring if it has one."""


def _row(section: str) -> str:
    """Return the row for one release's section of the source, which begins with the release's number."""
    features = FEATURE.findall(section)
    (version,) = {version for version, _ in features}
    texts = (_phrase(line) for _, line in features if line)
    return f"| {version} | {section.split(maxsplit=1)[0]} | {', '.join(texts)} |\n"


def _phrase(line: str) -> str:
    """Return a docstring's first line as an item of a list. A first word such as "HTTP" keeps its capitals."""
    text = line.removesuffix('"""').removesuffix(".")
    return text if text[1].isupper() else text[0].lower() + text[1:]


def filled() -> str:
    """Return the page as it should be."""
    served = SOURCE.read_text(encoding="utf-8").partition("\n# ---- earlier releases")[0]
    _, *sections = served.split("\n# ---- release ")
    table = HEAD + "".join(map(_row, sections)) if sections else NO_TABLE
    present_table = rf"{re.escape(HEAD)}(?:.+\n)*|{re.escape(NO_TABLE)}"
    before, after = re.split(present_table, PAGE.read_text(encoding="utf-8"))
    return before + table + after


if __name__ == "__main__":
    PAGE.write_text(filled(), encoding="utf-8")
