"""Loads a time zone from the system's files or from the package tzdata, whichever has the newer rules.

Python always prefers the system's files. But those of an old image or machine may predate a change of a country's
summer time, and a cron line would then fire an hour off. A node reads each zone once, so new rules need a restart.
"""

import re
import zoneinfo
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import Final

import tzdata

_PACKAGE: Final = Path(tzdata.__file__).parent
_VERSION_FILES: Final = ("tzdata.zi", "+VERSION")
"""The files whose first line names the version of the system's rules, on Linux and on macOS."""


@lru_cache(maxsize=1024)
def load_zone(name: str) -> zoneinfo.ZoneInfo:
    """Return the zone with this name. For an unknown name, it raises what `ZoneInfo` raises."""
    if name in _packaged_names() and _system_version() < tzdata.IANA_VERSION:
        with (_PACKAGE / "zoneinfo" / name).open("rb") as file:
            return zoneinfo.ZoneInfo.from_file(file, key=name)
    return zoneinfo.ZoneInfo(name)


@cache
def _packaged_names() -> frozenset[str]:
    return frozenset((_PACKAGE / "zones").read_text(encoding="utf-8").split())


def _system_version() -> str:
    """Return a version such as `2026b`. Files that name no version get the empty text, and so count as older."""
    folder = next((folder for folder in map(Path, zoneinfo.TZPATH) if folder.is_dir()), None)
    if folder is None:
        return ""
    for name in _VERSION_FILES:
        with suppress(OSError), (folder / name).open("rb") as file:
            if match := re.search(rb"\d{4}[a-z]+", file.readline(100)):
                return match[0].decode()
    return ""
