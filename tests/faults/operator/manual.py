"""The sections, recipes and quoted words of docs/operate/operations.md and docs/operate/backup.md."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs" / "operate"
PAGES = (DOCS / "operations.md").read_text() + (DOCS / "backup.md").read_text()


def section(heading: str) -> str:
    return re.split(r"\n#+ ", re.split(rf"(?m)^##+ {re.escape(heading)}$", PAGES)[1])[0]


def recipe(heading: str, number: int = 0) -> str:
    return re.findall(r"(?ms)^```sh\n(.*?)^```$", section(heading))[number]


def quoted(heading: str, beginning: str) -> str:
    """The command or message in the section's text that begins so."""
    return re.search(rf"`({beginning}[^`]*)`", section(heading).replace("\n", " "))[1]
