"""Writes the pages of the reference that are generated from the code; `scripts/check --fix` runs it."""

from typing import Final

from scripts.manual import chart_page, command_page, metric_page, python_pages
from scripts.manual.markup import FOLDER

WRITERS: Final = {
    "chart-values.md": chart_page.text,
    "command-options.md": command_page.text,
    "metrics.md": metric_page.text,
    "python-classes.md": python_pages.classes,
}

if __name__ == "__main__":
    for name, write in WRITERS.items():
        (FOLDER / name).write_text(write(), encoding="utf-8")
