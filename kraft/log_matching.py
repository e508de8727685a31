"""Append a leader's entries to a follower's log by the log matching rule (Raft, section 5.3).

Only this module truncates a follower's log. Invariants: it never drops a committed entry or an entry that matches the
leader's, in whatever order messages arrive. The caller has checked that both logs have one history (histories.py).
"""

from collections.abc import Sequence
from dataclasses import dataclass

from kraft.files.journal import DurableJournal, Entry


@dataclass(frozen=True, slots=True)
class Match:
    """The logs are equal up to `match_index`, so entries up to there may be committed."""

    match_index: int


@dataclass(frozen=True, slots=True)
class Mismatch:
    """The follower lacks the entry that comes before the leader's new entries, so it has appended nothing.

    The two logs agree at most up to the index `agreed_at_most`. `term` is the follower's term at that index.
    """

    agreed_at_most: int
    term: int


def are_contiguous(prev_index: int, entries: Sequence[Entry]) -> bool:
    """Whether the indexes of the entries are `prev_index + 1`, `prev_index + 2` and so on, without a gap."""
    return all(entry[1] == prev_index + 1 + position for position, entry in enumerate(entries))


def match_entries(
    journal: DurableJournal, commit_index: int, prev_index: int, prev_term: int, entries: Sequence[Entry]
) -> Match | Mismatch:
    """Append the leader's entries that follow `prev_index`, in place of any entries that conflict with them.

    Returns `Match` on success. If the journal has no entry with `prev_index` and `prev_term`, it stays unchanged, and
    the `Mismatch` says up to where the two logs can still agree.
    """
    if prev_index <= commit_index:
        # Every leader has all committed entries, so the logs agree here.
        covered = commit_index - prev_index
        if len(entries) <= covered:
            return Match(commit_index)
        entries = entries[covered:]
    elif journal.term_at(prev_index) != prev_term:
        agreed_at_most = journal.last_agreement(prev_index, prev_term)
        if agreed_at_most == prev_index:
            agreed_at_most -= 1
        agreed_at_most = max(agreed_at_most, commit_index)
        return Mismatch(agreed_at_most, journal.term_at(agreed_at_most) or 0)
    last_index = entries[-1][1] if entries else prev_index
    _append_missing(journal, commit_index, entries)
    return Match(last_index)


def _append_missing(journal: DurableJournal, commit_index: int, entries: Sequence[Entry]) -> None:
    for position, (_command, index, term) in enumerate(entries):
        # Truncate only at a real conflict. A late message may be shorter than what this node has acknowledged since.
        if journal.term_at(index) == term:
            continue
        if index <= journal.last_index:
            assert index > commit_index, f"the leader's log differs at the committed entry {index}"
            journal.truncate_from(index)
        for missing_command, missing_index, missing_term in entries[position:]:
            journal.add(missing_command, missing_index, missing_term)
        return
