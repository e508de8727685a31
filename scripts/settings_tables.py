"""Fills the manual's tables of settings from their declarations; `scripts/check --fix` runs it.

Which rows a table has, and in which order, the page says by their first cell, the key. The rest of a row is made here.
"""

import re
from pathlib import Path
from typing import Final

from broker.configuration.config_keys import KEYS
from metadata.group_configs import GROUP_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS

DOCS: Final = Path(__file__).resolve().parent.parent / "docs" / "reference"
PAGES: Final = (DOCS / "configuration.md", DOCS / "topic-settings.md", DOCS / "group-settings.md")
ROW: Final = re.compile(r"\| `(?P<key>[a-z0-9.]+)` \|")
NODE_SETTINGS: Final = "| key of a node |"
TOPIC_DEFAULT: Final = "| key | topic setting |"


def node_row(name: str) -> str:
    key = KEYS[name]
    default = key.default_text or ("none" if key.default_value is None else f"`{_text(key.default_value)}`")
    return f"| `{name}` | {key.type} | {default} | {key.meaning} |"


def topic_row(name: str) -> str:
    config = TOPIC_CONFIGS.get(name) or GROUP_CONFIGS[name]
    kind = "choice" if config.type == "STRING" and config.choices else config.type.lower()
    default = f"`{config.default}`" if config.default else "none"
    return f"| `{name}` | {kind} | {default} | {config.documentation} |"


def topic_default_row(name: str) -> str:
    return f"| `{name}` | `{KEYS[name].topic_key}` |"


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def filled(page: Path) -> str:
    """The page as it should be; raises KeyError for a row whose setting is not there."""
    lines = page.read_text(encoding="utf-8").splitlines(keepends=True)
    row = any_row = topic_row if page.name in ("topic-settings.md", "group-settings.md") else node_row
    for index, line in enumerate(lines):
        if line.startswith("| key |"):
            row = topic_default_row if line.startswith(TOPIC_DEFAULT) else any_row
        elif line.startswith(NODE_SETTINGS):
            row = node_row
        elif found := ROW.match(line):
            lines[index] = row(found["key"]) + "\n"
    return "".join(lines)


if __name__ == "__main__":
    for path in PAGES:
        path.write_text(filled(path), encoding="utf-8")
