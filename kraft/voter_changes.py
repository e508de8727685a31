"""Changes of the voters, one at a time, as the leader makes them. The layer of the core above replication.

The leader adds and removes voters on request. Without a request, it logs a voter's new address and admits a voter's new
directory.

Invariants
- V1: a leader changes the voters only after it has committed an entry of its own term. Otherwise its change and an
  uncommitted change of an earlier leader could have disjoint majorities.
- V2: a change begins only when the previous change is committed.
- V4: a new directory takes two changes: the first leaves the voter without a directory, and the second gives it the new
  directory. A single change would be a removal and an addition at once.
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
"""A proposal's callback, called once with (answer, None) or (None, NotLeader | OutcomeUnknown | RefusedError)."""

ANSWERS_DUE_S: Final = 2.0
"""How long a requested change waits for the commit of the previous change, and for answers from the new set."""


@dataclass(slots=True)
class _Request:
    """A requested change of the voters that is not appended yet.

    Only answers that arrive after `since_s` show that a node is running. A new voter must also have the log up to
    `index`, which was the commit index at the request.
    """

    node_id: int
    is_voter: bool
    outcome: OnOutcome
    since_s: float
    index: int


class VoterChanges(Replication):
    """The layer of the core that changes the voters. A subclass must implement `append` and `settle`."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._request: _Request | None = None
        self._first_quorum_id: UUID | None = None
        self._directories_index = 0
        """The index of the last entry of the kind VOTER_DIRECTORIES that this node has appended as the leader."""

    def append(self, kind: EntryKind, payload: bytes, outcome: OnOutcome | None) -> int:
        raise NotImplementedError

    def settle(self, outcome: OnOutcome, answer: object, error: QuorumError | RefusedError | None) -> None:
        raise NotImplementedError

    def log_voters(self, quorum_id: UUID) -> None:
        """Write the configured voters to the log soon, if this node leads. Older releases can't read that entry."""
        self._first_quorum_id = quorum_id

    def change_voter(self, node_id: int, is_voter: bool, outcome: OnOutcome) -> None:  # noqa: FBT001 - called by position
        """Make a node a voter or an observer. `outcome` gets the index at which that change is committed.

        If the change is refused, nothing was appended and `outcome` gets RefusedError. Its code is REQUEST_TIMED_OUT if
        a later attempt may succeed, and INVALID_REQUEST otherwise. A leader that is asked to remove itself resigns, and
        `outcome` gets NotLeader.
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
        """End a requested change that is not appended yet with NotLeader, because this node has stopped leading."""
        request, self._request = self._request, None
        if request is not None:
            self.settle(request.outcome, None, NotLeader(None))

    def advance_voter_changes(self) -> None:
        """As the leader, append the next change of the voters, if a change is due and allowed. Each tick calls this."""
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
        """Write the configured voters to the log if `log_voters` has asked for it, or else admit new directories."""
        if self._first_quorum_id is not None and self.may_change_voters():
            self._append_voters(self.voters.members, Lineage(0, self._first_quorum_id.bytes))
            return
        for voter in self.others:
            match_index = self.progress[voter].match_index
            committed = self.directories.get(voter.id)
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
            # A refusal whose cause may pass is held back, so that the next ticks can try again until the deadline.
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
        """Return the voters after the requested change, or None if they are already as requested.

        Raises RefusedError if the change is not allowed, or not allowed yet.
        """
        node_id = request.node_id
        voters = self.voters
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
        peer = self.peer(node_id)
        progress = self.progress.get(Voter(node_id))
        if len(self.voters.members) >= VOTERS_MAX:
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"a quorum has at most {VOTERS_MAX} voters: remove one first")
        if peer is None or progress is None or progress.answered_at < request.since_s:
            raise _not_now(f"node {node_id} does not respond, and a new voter must be running")
        if not peer.may_vote:
            raise RefusedError(
                ErrorCode.INVALID_REQUEST,
                f"node {node_id} may not vote: write process.roles=broker,controller into its file, and restart it",
            )
        if progress.match_index < max(request.index, self.voters.index):
            raise _not_now(f"node {node_id} is still copying the metadata")
        return VoterRecord(progress.directory, peer.address)

    def _silent(self, members: Mapping[int, VoterRecord], *, since_s: float) -> list[int]:
        """Return the ids of the `members` that have not answered this leader since `since_s`.

        An answer counts only if it came from the directory that `members` names. The leader itself is never silent.
        """

        def has_answered(node_id: int, record: VoterRecord) -> bool:
            progress = self.progress.get(Voter(node_id))
            return progress is not None and progress.answered_at >= since_s and progress.directory == record.directory

        others = ((node_id, record) for node_id, record in members.items() if node_id != self.config.node_id)
        return sorted(node_id for node_id, record in others if not has_answered(node_id, record))

    # Changes that the leader makes by itself

    def _corrected_members(self) -> dict[int, VoterRecord] | None:
        """Return the voters with one voter's new directory or address, or None if no such change is due and safe."""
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
        peer = self.peer(node_id)
        progress = self.progress[Voter(node_id)]
        if peer is None or progress.directory is None:
            return record
        if progress.directory == record.directory:
            return VoterRecord(record.directory, peer.address)
        if not self.newcomers.has_caught_up(node_id, match_index=progress.match_index):
            return record
        return VoterRecord(self._next_directory(record, progress.directory), peer.address)

    @staticmethod
    def _next_directory(record: VoterRecord, directory: bytes) -> bytes | None:
        """Return the next step to a new directory: None while the old directory is logged, then `directory` (V4)."""
        return directory if record.directory is None else None


def _not_now(reason: str) -> RefusedError:
    return RefusedError(ErrorCode.REQUEST_TIMED_OUT, f"{reason}; nothing was changed")
