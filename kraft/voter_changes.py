"""Changes of the voters, one at a time, as the leader makes them. The layer of the core above replication.

It adds and removes voters on request. By itself it logs a voter's new address, and admits its new directory.

Invariants
- V1: a leader changes the voters only after it has committed an entry of its own term. Otherwise its change and an
  uncommitted one of an earlier leader could have disjoint majorities.
- V2: a change begins only when the one before it is committed.
- V4: a new directory takes two changes, first to none. One change would be a removal and an addition at once.
- V8: a leader never removes itself, since the library always counts it. It resigns, and its successor removes it.
- A change is appended only if a majority of the new set has just answered.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from kraft.entry_kinds import EntryKind
from kraft.errors import NotLeader, QuorumError
from kraft.pinned_syncobj import LEADER
from kraft.replication import Replication
from kraft.voter_directories import encode_changes
from kraft.voter_set import VOTERS_MAX, Lineage, VoterRecord, VoterSet
from kraft.voters import Voter
from wire.errors import ErrorCode, RefusedError

OnOutcome = Callable[[object, QuorumError | RefusedError | None], None]
"""Called once: (the answer, None), or (None, NotLeader | OutcomeUnknown | RefusedError)."""

ANSWERS_DUE_S: Final = 2.0
"""How long a requested change waits for the one before it, and for the answers of the new set."""


@dataclass(slots=True)
class _Request:
    """A change that is not appended yet. Only answers after `since_s` count, from nodes that have entry `index`."""

    node_id: int
    is_voter: bool
    outcome: OnOutcome
    since_s: float
    index: int


class VoterChanges(Replication):
    """A subclass implements `append` and `settle` too."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._request: _Request | None = None
        self._first_quorum_id: UUID | None = None
        self._directories_index = 0
        """The last entry of the kind VOTER_DIRECTORIES that this node has appended as the leader."""

    def append(self, kind: EntryKind, payload: bytes, outcome: OnOutcome | None) -> int:
        raise NotImplementedError

    def settle(self, outcome: OnOutcome, answer: object, error: QuorumError | RefusedError | None) -> None:
        raise NotImplementedError

    def log_voters(self, quorum_id: UUID) -> None:
        """Write the configured voters to the log soon, if this node leads. Older releases can't read that entry."""
        self._first_quorum_id = quorum_id

    def change_voter(self, node_id: int, is_voter: bool, outcome: OnOutcome) -> None:  # noqa: FBT001 - called by position
        """Make a node a voter, or an observer. `outcome` gets the index at which that is committed.

        It gets RefusedError if nothing was appended: REQUEST_TIMED_OUT for what may pass, else INVALID_REQUEST. A
        leader that is asked to remove itself resigns, and `outcome` gets NotLeader.
        """
        if self.state != LEADER:
            self.settle(outcome, None, NotLeader(None))
        elif self._request is not None:
            self.settle(outcome, None, _not_now("another change of the voters is under way"))
        else:
            self._request = _Request(node_id, is_voter, outcome, self.now(), self.committed)
            self.ask_all_followers()

    @property
    def has_voter_request(self) -> bool:
        """Whether a requested change waits for answers."""
        return self._request is not None

    def abandon_voter_change(self) -> None:
        """End the request that is not appended yet, since this node no longer leads."""
        request, self._request = self._request, None
        if request is not None:
            self.settle(request.outcome, None, NotLeader(None))

    def advance_voter_changes(self) -> None:
        """Append the next change that is due and allowed."""
        if self.state != LEADER:
            return
        if not self.voters.is_logged:
            self._advance_configured_voters()
        if (request := self._request) is not None:
            self._advance_request(request)
        elif self.voters.is_logged and self.may_change_voters() and (members := self._corrected_members()) is not None:
            self._append_voters(members, self.voters.lineage)

    def may_change_voters(self) -> bool:
        return self._has_applied_own_term() and self._has_no_open_change()

    def _has_applied_own_term(self) -> bool:
        return self.journal.term_at(self.applied) == self.current_term

    def _has_no_open_change(self) -> bool:
        return self.applied >= max(self.voters.index, self._directories_index)

    def _advance_configured_voters(self) -> None:
        if self._first_quorum_id is not None and self.may_change_voters():
            self._append_voters(self.voters.members, Lineage(0, self._first_quorum_id.bytes))
            return
        for voter in self.others:
            match_index, committed = self.progress[voter].match_index, self.directories.get(voter.id)
            change = self.newcomers.next_change(voter.id, match_index=match_index, committed=committed)
            if change is not None:
                self._directories_index = self.append(EntryKind.VOTER_DIRECTORIES, encode_changes([change]), None)

    def on_elected(self) -> None:
        self._directories_index = 0
        super().on_elected()

    def _append_voters(
        self, members: Mapping[int, VoterRecord], lineage: Lineage, outcome: OnOutcome | None = None
    ) -> None:
        index = self.append(EntryKind.VOTERS, VoterSet(members, lineage, self.journal.last_index + 1).encode(), outcome)
        self.follow_voters(self.journal.entries_between(index, index))

    # Requested changes

    def _advance_request(self, request: _Request) -> None:
        try:
            members = self._requested_members(request)
        except RefusedError as refusal:
            if refusal.code is not ErrorCode.REQUEST_TIMED_OUT or self.now() > request.since_s + ANSWERS_DUE_S:
                self._request = None
                self.settle(request.outcome, None, refusal)
            return
        if members is None:
            self._request = None
            self.settle(request.outcome, self.applied, None)
        elif self.config.node_id not in members:
            self.resign()
        else:
            self._request = None
            self._append_voters(members, self.voters.lineage, request.outcome)

    def _requested_members(self, request: _Request) -> dict[int, VoterRecord] | None:
        """The next set, or None if the committed one is as requested; raises RefusedError."""
        node_id, voters = request.node_id, self.voters
        if not (voters.is_logged and self.may_change_voters()):
            raise _not_now("another change of the voters is not committed yet")
        if (node_id in voters.members) == request.is_voter:
            return None
        if not request.is_voter and len(voters.members) == 1:
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"node {node_id} is the last voter: add another one first")
        members = voters.changed(node_id, self._new_voter(request) if request.is_voter else None)
        silent = self._silent(members, since_s=request.since_s)
        if 2 * len(silent) >= len(members):
            raise _not_now(f"the voters {sorted(members)} would have no majority, since {silent} would not vote")
        return members

    def _new_voter(self, request: _Request) -> VoterRecord:
        node_id = request.node_id
        peer, progress = self.peer(node_id), self.progress.get(Voter(node_id))
        if len(self.voters.members) >= VOTERS_MAX:
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"a quorum has at most {VOTERS_MAX} voters: remove one first")
        if peer is None or progress is None or progress.answered_at < request.since_s:
            raise _not_now(f"node {node_id} does not answer, and a new voter must be running")
        if not peer.may_vote:
            raise RefusedError(
                ErrorCode.INVALID_REQUEST,
                f"node {node_id} may not vote: write process.roles=broker,controller into its file, and restart it",
            )
        if progress.match_index < max(request.index, self.voters.index):
            raise _not_now(f"node {node_id} is still copying the metadata")
        return VoterRecord(progress.directory, peer.address)

    def _silent(self, members: Mapping[int, VoterRecord], *, since_s: float) -> list[int]:
        """Those of `members` that have not answered this leader from their directory since that time."""

        def has_answered(node_id: int, record: VoterRecord) -> bool:
            progress = self.progress.get(Voter(node_id))
            return progress is not None and progress.answered_at >= since_s and progress.directory == record.directory

        others = ((node_id, record) for node_id, record in members.items() if node_id != self.config.node_id)
        return sorted(node_id for node_id, record in others if not has_answered(node_id, record))

    # Changes that the leader makes by itself

    def _corrected_members(self) -> dict[int, VoterRecord] | None:
        """The set with the new directory or address of one voter, or None."""
        for node_id, record in self.voters.members.items():
            if (corrected := self._corrected(node_id, record)) != record:
                members = self.voters.changed(node_id, corrected)
                silent = self._silent(members, since_s=self.now() - self.config.election_timeout_min_s)
                if 2 * len(silent) < len(members):
                    return members
        return None

    def _corrected(self, node_id: int, record: VoterRecord) -> VoterRecord:
        if node_id == self.config.node_id:
            return VoterRecord(record.directory, self.config.address)
        peer, progress = self.peer(node_id), self.progress[Voter(node_id)]
        if peer is None or progress.directory is None:
            return record
        if progress.directory == record.directory:
            return VoterRecord(record.directory, peer.address)
        if not self.newcomers.has_caught_up(node_id, match_index=progress.match_index):
            return record
        return VoterRecord(self._next_directory(record, progress.directory), peer.address)

    @staticmethod
    def _next_directory(record: VoterRecord, directory: bytes) -> bytes | None:
        return directory if record.directory is None else None


def _not_now(reason: str) -> RefusedError:
    return RefusedError(ErrorCode.REQUEST_TIMED_OUT, f"{reason}; nothing was changed")
