"""Detects that a leader's log and this voter's are of two histories, which Raft itself rules out.

That happens when an operator puts a majority of metadata directories back from a backup: they go on from an earlier
entry, and use the same indexes and terms for other commands. So the comparison reads the commands too. A voter ignores
a leader of another history for a while, and the history of the majority wins. No log is changed (S22).

Pure: no disk, no clock, no network.
"""

from typing import Final

from crc32c import crc32c

from kraft.files.journal import DurableJournal
from kraft.raft_messages import RaftMessage

DIGEST_ENTRIES: Final = 16
DIGEST_ENTRY_BYTES: Final = 256
IGNORED_S: Final = 10.0
"""A voter of another history is ignored for this long, or until it connects again."""
LEADS_S: Final = 2.0
"""It counts as a leader for this long after its last entries."""


def digest_up_to(journal: DurableJournal, index: int) -> tuple[int, int]:
    """The first index and the CRC of the last entries up to `index`. A journal's first entry may lack its command."""
    first = max(journal.first_index + 1, index - DIGEST_ENTRIES + 1)
    return first, _digest(journal, first, index)


def _digest(journal: DurableJournal, first: int, last: int) -> int:
    return crc32c(b"".join([command[:DIGEST_ENTRY_BYTES] for command, _, _ in journal.entries_between(first, last)]))


def contradicts(message: RaftMessage, journal: DurableJournal, commit_index: int) -> bool:
    """Whether these entries or this snapshot of a leader can't be of the journal's history."""
    if message["type"] == "snapshot_chunk":
        return _differs_in_term(journal, commit_index, message["snapshot_index"], message["snapshot_term"])
    lacks_committed = message.get("last_log_index", commit_index) < commit_index
    if lacks_committed and (journal.term_at(commit_index) or 0) < message["term"]:
        return True  # a leader has all that was committed before its term
    return _differs_before(message, journal, commit_index) or _differs_in_entries(message, journal, commit_index)


def _differs_in_term(journal: DurableJournal, commit_index: int, index: int, term: int) -> bool:
    return index <= commit_index and journal.term_at(index) not in (None, term)


def _differs_before(message: RaftMessage, journal: DurableJournal, commit_index: int) -> bool:
    index, term = message["prev_log_index"], message["prev_log_term"]
    if journal.term_at(index) != term:
        return _differs_in_term(journal, commit_index, index, term)
    first, digest = message.get("digest", (0, 0))
    return first > journal.first_index and digest != _digest(journal, first, index)


def _differs_in_entries(message: RaftMessage, journal: DurableJournal, commit_index: int) -> bool:
    for command, index, term in message["entries"]:
        if index > journal.last_index:
            break
        if journal.term_at(index) != term:
            if _differs_in_term(journal, commit_index, index, term):
                return True
        elif index > journal.first_index and journal.entries_between(index, index)[0][0] != command:
            return True
    return False


class ForeignVoters:
    """The voters that were found to have another history; `now_s` is monotonic time."""

    def __init__(self) -> None:
        self._found_s: dict[int, float] = {}
        self._leader: tuple[int, float] | None = None

    def add(self, node_id: int, now_s: float) -> bool:
        """Note a leader of another history; returns whether that is news."""
        is_new = node_id not in self._found_s
        self._found_s[node_id] = now_s
        self._leader = node_id, now_s
        return is_new

    def remove(self, node_id: int) -> None:
        """Forget a voter that has connected again, maybe with other files."""
        self._found_s.pop(node_id, None)

    def ignores(self, node_id: int, message: RaftMessage, now_s: float) -> bool:
        """Whether to drop this message of a voter."""
        found_s = self._found_s.get(node_id)
        if found_s is None or now_s - found_s > IGNORED_S:
            return False
        if message["type"] in ("append_entries", "snapshot_chunk"):
            self._leader = node_id, now_s
        return True

    def leader_id(self, now_s: float) -> int | None:
        """The voter of another history that sends entries as a leader, or None. Any thread may call it."""
        leader = self._leader
        return leader[0] if leader is not None and now_s - leader[1] < LEADS_S else None
