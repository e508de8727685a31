"""Where the manual's pages are on this machine."""

from pathlib import Path
from typing import Final

MANUAL: Final = Path(__file__).resolve().parents[1] / "docs"
"""The folder `docs`, which is beside the packages in a checkout and in a wheel (`scripts/hatch_build.py`)."""

CHANGELOG: Final = MANUAL.parent / "CHANGELOG.md"
"""The changelog has the steps of each upgrade, so it is installed with the manual."""
