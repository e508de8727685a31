"""Finds the setting that a user has probably meant with an unknown name (pure).

Users follow a hint with the value that they had. So a setting that deletes records is suggested only for a typo of its
name, and never for a name that is merely similar or has another unit.
"""

from collections.abc import Iterable
from typing import Final

_DELETING_WORDS: Final = (
    "retention",
    "cleanup.policy",
    "compaction.lag",
    "log.cleaner.enable",
    "remote.storage.enable",
    "delete.on.disable",
    "unclean.leader.election",
    "delivery.count.limit",
)
"""A setting with one of these in its name can cost records."""
_NAME_LENGTH_MAX: Final = 100


def similar_name(name: str, known: Iterable[str], *, similarity_min: float) -> str | None:
    """Return the name in `known` to suggest for `name`, or None. The names are keys or environment variables."""
    from difflib import get_close_matches  # noqa: PLC0415 - only a typo pays for it

    written = _as_key(name[:_NAME_LENGTH_MAX])
    by_key = {_as_key(candidate): candidate for candidate in known}
    close = get_close_matches(written, by_key, n=1, cutoff=similarity_min)
    if not close:
        return None
    meant = close[0]
    deletes_records = any(word in meant for word in _DELETING_WORDS)
    return None if deletes_records and not _is_typo(written, meant) else by_key[meant]


def _as_key(name: str) -> str:
    return name.lower().replace("_", ".").replace("-", ".")


def _is_typo(written: str, meant: str) -> bool:
    """Whether one character is missing, extra, wrong or swapped with the next. In `.ms`, that is another unit."""
    if meant.endswith(".ms") and "ms" not in written.rpartition(".")[2]:
        return False
    at = 0
    while at < len(meant) and written[at : at + 1] == meant[at]:
        at += 1
    rest = written[at:]
    rest_meant = meant[at:]
    is_swapped = rest[:2][::-1] + rest[2:] == rest_meant
    return is_swapped or rest == rest_meant[1:] or rest[1:] in (rest_meant, rest_meant[1:])
