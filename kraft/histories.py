"""Detects that a leader's log and this voter's log have different histories, which Raft itself rules out.

That happens when an operator puts a majority of metadata directories back from a backup. These voters go on from an
earlier entry, and use the same indexes and terms for other commands. So the comparison reads the commands too. A voter
ignores a leader of another history for a while, and the history of the majority wins. No log is changed (S22).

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
"""A voter of another history is reported as a leader for this long after it has last sent entries or a snapshot."""


def digest_up_to(journal: DurableJournal, index: int) -> tuple[int, int]:
    """Return (first index, CRC) for the last few commands up to `index`, so that a follower can compare its log.

    The journal's first entry is left out, because after a snapshot it may be a placeholder without the real command.
    """
    first = max(journal.first_index + 1, index - DIGEST_ENTRIES + 1)
    return first, _digest(journal, first, index)


def _digest(journal: DurableJournal, first: int, last: int) -> int:
    return crc32c(b"".join([command[:DIGEST_ENTRY_BYTES] for command, _, _ in journal.entries_between(first, last)]))


def contradicts(message: RaftMessage, journal: DurableJournal, commit_index: int) -> bool:
    """Whether a leader's message, with entries or a snapshot chunk, shows that its history differs from the journal's.

    That is so if the leader lacks an entry that this voter knows to be committed, or has another command at the same
    index and term. Uncommitted entries of different terms are normal in Raft, and do not count.
    """
    if message["type"] == "snapshot_chunk":
        return _differs_in_term(journal, commit_index, message["snapshot_index"], message["snapshot_term"])
    lacks_committed = message.get("last_log_index", commit_index) < commit_index
    if lacks_committed and (journal.term_at(commit_index) or 0) < message["term"]:
        return True  # a leader has all that was committed before its term
    return _differs_before(message, journal, commit_index) or _differs_in_entries(message, journal, commit_index)


def _differs_in_term(journal: DurableJournal, commit_index: int, index: int, term: int) -> bool:
    return index <= commit_index and journal.term_at(index) not in (None, term)


def _differs_before(message: RaftMessage, journal: DurableJournal, commit_index: int) -> bool:
    """Whether the leader's entries up to `prev_log_index` contradict the journal, judged by their term and digest."""
    index = message["prev_log_index"]
    term = message["prev_log_term"]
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
    """Remembers the voters that have led with another history, so that the core ignores them for a while.

    All `now_s` are monotonic time.
    """

    def __init__(self) -> None:
        self._found_s: dict[int, float] = {}
        self._leader: tuple[int, float] | None = None

    def add(self, node_id: int, now_s: float) -> bool:
        """Note that this node leads with another history. Return True if the node was not noted already."""
        is_new = node_id not in self._found_s
        self._found_s[node_id] = now_s
        self._leader = node_id, now_s
        return is_new

    def remove(self, node_id: int) -> None:
        """Forget a voter that has connected again, because it may have restarted with other files."""
        self._found_s.pop(node_id, None)

    def ignores(self, node_id: int, message: RaftMessage, now_s: float) -> bool:
        """Whether to drop a message, because its sender was found to have another history in the last `IGNORED_S`."""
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
