"""The cursors with which a client continues to list, retry or discard dead letters.

The cursor of a dry run also says which letters were waiting then. Any copy of a request with that cursor leaves later
letters alone (P4). A client can forge a cursor, but that only chooses among the letters that it may act on anyway.

A cursor also has a digest of its request's filters, because a client that forgot them would continue with all letters.
"""

import re
from typing import Final, NamedTuple

from api.http.protocol.errors import bad_request
from broker.groups.share.state import SharedPartition

_CURSOR: Final = re.compile(
    r"(\d{1,9})-(\d{1,18})-(\d{1,18})?(?:([rd])((?:,[0-9a-f.]{1,44}:\d{1,18}){0,20000}))?(?:s([0-9a-f]{8}))?", re.ASCII
)


class LetterCursor(NamedTuple):
    """The position in the topic of dead letters at which the next request continues."""

    partition: int = 0
    offset: int = 0
    end_offset: int | None = None
    """The end of the partition at the time when its reading began, or None before that.

    Later letters are not read, because a job that fails again would otherwise be retried without end.
    """
    limits: dict[str, int] | None = None
    """What "all letters" meant at the dry run, by `limit_key`. A partition without an entry had no letters.

    A retry has the end offsets of the topic of dead letters. A discard also clears letters that have left that topic,
    so it has the number of letters that each partition of jobs had ever had. It has the end offsets too, by
    `end_key`, to tell those letters from later ones.
    """
    is_of_discard: bool = False
    """Whether the action is a discard without filters. One with filters reads the letters, as a retry does."""
    selection: str = ""
    """The digest of the filters, or empty if there are none."""

    def end_key(self, partition: SharedPartition) -> str:
        """Return the key in `limits` of a partition of dead letters. The queue may read that partition too."""
        return f".{limit_key(partition)}" if self.is_of_discard else limit_key(partition)

    def text(self) -> str:
        position = f"{self.partition}-{self.offset}-{'' if self.end_offset is None else self.end_offset}"
        selection = self.selection and f"s{self.selection}"
        if self.limits is None:
            return position + selection
        limits = "".join(f",{key}:{limit}" for key, limit in self.limits.items())
        return f"{position}{'d' if self.is_of_discard else 'r'}{limits}{selection}"


def limit_key(partition: SharedPartition) -> str:
    return f"{partition.topic_id.hex}.{partition.partition}"


def parse_cursor(text: str | None, selection: str, *, is_of_discard: bool = False) -> LetterCursor:
    """Raise ApiError (400) for a text that is no cursor, or that is the cursor of another action or selection."""
    if text is None:
        return LetterCursor(selection=selection)
    if (match := _CURSOR.fullmatch(text)) is None:
        raise bad_request("the cursor must come from the previous response")
    if (match[6] or "") != selection:
        raise bad_request("the cursor belongs to another selection: give the same filters as in the first request")
    cursor = LetterCursor(
        int(match[1]), int(match[2]), None if match[3] is None else int(match[3]), selection=selection
    )
    if match[4] is None:
        return cursor
    if (match[4] == "d") != is_of_discard:
        raise bad_request("the cursor belongs to another action: give `discard` as in the dry run")
    entries = (entry.split(":") for entry in match[5].split(",")[1:])
    return cursor._replace(limits={key: int(limit) for key, limit in entries}, is_of_discard=is_of_discard)
