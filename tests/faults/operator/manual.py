"""The sections, recipes and quoted words of the manual's pages that deal with failures and backups."""

import re
import textwrap
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs" / "operate"
NAMES = (
    "node-failures", "network-failures", "damage", "disk-failures", "hanging-transactions", "set-aside-records",
    "backup", "restore", "directory-copies",
)  # fmt: skip
PAGES = "".join((DOCS / f"{name}.md").read_text() for name in NAMES)


def section(heading: str) -> str:
    return re.split(r"\n#+ ", re.split(rf"(?m)^##+ {re.escape(heading)}$", PAGES)[1])[0]


def recipe(heading: str) -> str:
    """The section's first block of commands, which is indented if it belongs to a numbered step."""
    return recipes(heading)[0]


def recipes(heading: str) -> list[str]:
    """All blocks of commands in the section."""
    return [textwrap.dedent(block) for block in re.findall(r"(?ms)^ *```sh\n(.*?)^ *```$", section(heading))]


def quoted(heading: str, beginning: str) -> str:
    """The command or message in the section's text that begins so."""
    return re.search(rf"`({beginning}[^`]*)`", " ".join(section(heading).split()))[1]
