"""The places in a log directory for records that a node takes out of its logs and may not delete (S21).

`set-aside/<time>-<reason>/` holds records that may have been acknowledged; only an operator deletes them.
`cut-tails/<time>/` holds the ends of logs that were not known to be committed, for `TAILS_KEPT_MS`. Each such place has
partition folders with their usual names and no checkpoints, so it can be read like a log directory.
"""

import contextlib
from datetime import UTC, datetime
from itertools import count
from typing import Final, Literal, NamedTuple

from logstore.storage import Storage

SET_ASIDE: Final = "set-aside"
CUT_TAILS: Final = "cut-tails"
TAILS_KEPT_MS: Final = 7 * 24 * 3600 * 1000

Reason = Literal["cut", "unknown", "duplicate"]
"""`cut`: the leader lacks these records. `unknown`: the metadata has no such replica on this broker. `duplicate`:
another log directory of this broker has the same partition."""


class Place(NamedTuple):
    """A folder with partition folders. `is_permanent`: it is in `set-aside`, not in `cut-tails`."""

    path: str
    is_permanent: bool


def permanent_place(reason: Reason, now_ms: int) -> str:
    """The place for records that are set aside now, relative to the log directory."""
    return f"{SET_ASIDE}/{time_label(now_ms)}-{reason}"


def tail_place(now_ms: int) -> str:
    """The place for a tail that is cut now, relative to the log directory."""
    return f"{CUT_TAILS}/{time_label(now_ms)}"


def time_label(now_ms: int) -> str:
    """The minute in UTC, such as 20260131T2359Z; later labels sort after earlier ones."""
    return f"{datetime.fromtimestamp(now_ms // 1000, UTC):%Y%m%dT%H%MZ}"


def places(storage: Storage, directory: str) -> list[Place]:
    """The places of a log directory: the permanent ones, then the cut tails, each oldest first."""
    return [
        Place(path, is_permanent=parent == SET_ASIDE)
        for parent in (SET_ASIDE, CUT_TAILS)
        for path in _folders_in(storage, f"{directory}/{parent}")
    ]


def expired_tails(storage: Storage, directory: str, now_ms: int) -> list[str]:
    """The partition folders of tails that were cut more than `TAILS_KEPT_MS` ago, each place after its folders."""
    oldest = f"{directory}/{CUT_TAILS}/{time_label(max(0, now_ms - TAILS_KEPT_MS))}"
    expired = [path for path in _folders_in(storage, f"{directory}/{CUT_TAILS}") if path < oldest]
    return [folder for path in expired for folder in (*_folders_in(storage, path), path)]


def set_aside_bytes(storage: Storage, path: str) -> int:
    """The size of all files beneath `path`; those that an operator deletes meanwhile do not count."""
    status = storage.status(path)
    if status is None or not status.is_directory:
        return 0 if status is None else status.size_bytes
    return sum(set_aside_bytes(storage, f"{path}/{name}") for name in _names_in(storage, path))


def free_path(storage: Storage, directory: str, place: str, folder_name: str) -> str:
    """Create the place durably, and return the path for a partition folder in it, which does not exist yet.

    A place that has a folder of this name already is not used again: its name gets a number.
    """
    candidates = (f"{directory}/{place}{'' if number == 1 else f'-{number}'}" for number in count(1))
    path = next(path for path in candidates if storage.status(f"{path}/{folder_name}") is None)
    parent = path.rpartition("/")[0]
    for folder, above in ((parent, directory), (path, parent)):
        with contextlib.suppress(FileExistsError):
            storage.make_directory(folder)
        storage.fsync_directory(above)
    return f"{path}/{folder_name}"


def _folders_in(storage: Storage, path: str) -> list[str]:
    paths = (f"{path}/{name}" for name in sorted(_names_in(storage, path)))
    return [path for path in paths if (status := storage.status(path)) is not None and status.is_directory]


def _names_in(storage: Storage, path: str) -> list[str]:
    try:
        return storage.list_directory(path)
    except (FileNotFoundError, NotADirectoryError):
        return []
