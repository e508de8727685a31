"""Where the manual's pages are on this machine."""

from pathlib import Path
from typing import Final

MANUAL: Final = Path(__file__).resolve().parents[1] / "docs"
"""The folder `docs`, which is beside the packages in a checkout and in a wheel (`scripts/hatch_build.py`)."""

CHANGELOG: Final = MANUAL.parent / "CHANGELOG.md"
"""The changelog has the steps of each upgrade, so it is installed with the manual."""

LINKED_FILES: Final = ("README.md", "SECURITY.md", "examples", "scripts/bench/README.md", "scripts/bench/results")
"""The files and folders outside `docs` to which the pages for users link. They are installed with the manual."""
LINKED_FOLDER: Final = "linked-files"
"""Where a wheel has them, beside `docs`. No module can have this name, so nothing in it is ever imported."""


def linked_root() -> Path:
    """Return the folder that has `LINKED_FILES`."""
    installed = MANUAL.parent / LINKED_FOLDER
    return installed if installed.is_dir() else MANUAL.parent
