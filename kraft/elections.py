"""Elections: pre-vote, votes and the leader lease. The layer of the core above the library, which counts the votes.

Invariants
- A voter raises its term only after a majority granted its pre-vote: they have no leader, and their logs are not ahead
  (Raft thesis 9.6). So a voter that was disconnected does not depose the leader when it returns.
- A voter ignores candidates for the minimum election timeout after contact with a leader, and so does a leader in
  contact with a majority (thesis 4.2.3).
- A voter counts once per term, and only with its committed directory. With another one it neither votes nor campaigns
  (kraft/voter_directories.py).
- In its first elections a process waits for all connected voters, and yields to one that has committed more than its
  own log holds: a majority that was put back from a backup then gets the newer metadata of the others (S22).
- Term and vote are durable before any reply that depends on them (S16).
"""

import math
from typing import Any
from uuid import UUID

from kraft.journal import DurableJournal
from kraft.pinned_syncobj import CANDIDATE, FOLLOWER, LEADER, PinnedSyncObj
from kraft.quorum_config import QuorumConfig
from kraft.raft_messages import RaftMessage
from kraft.voters import Voter

PATIENT_ROUNDS = 3
"""How many pre-votes after a start wait for the answers of all connected voters."""


class Elections(PinnedSyncObj):
    """A subclass sets `config`, `journal` and `directories` before it calls the constructor."""

    config: QuorumConfig
    journal: DurableJournal

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.leader_contact_at = -math.inf
        self._pre_votes: set[int] | None = None
        self._awaited: set[Voter] = set()
        self._patient_rounds = PATIENT_ROUNDS
        self._has_won_pre_vote = False
        self._votes: tuple[int, set[int]] = (0, set())

    @property
    def directories(self) -> dict[int, UUID]:
        """The committed directory id of each voter, as applied."""
        return self._directories

    @directories.setter
    def directories(self, directories: dict[int, UUID]) -> None:
        self._directories = directories
        self._committed_directories = {node_id: directory.bytes for node_id, directory in directories.items()}

    @property
    def has_committed_directory(self) -> bool:
        """Whether this voter's directory is the committed one."""
        return self._committed_directories.get(self.config.node_id) == self.journal.directory_id.bytes

    def is_from_committed_directory(self, voter: Voter, message: RaftMessage) -> bool:
        """Whether the message carries the committed directory id of its sender."""
        return self._committed_directories.get(voter.id) == message["directory"]

    def is_majority(self, voters: int) -> bool:
        return 2 * voters > len(self.config.voters)

    def campaign_when_due(self) -> None:
        """Start a pre-vote if the election timeout has passed. A single voter wins it at once.

        A won pre-vote moves `campaign_at` into the past, so that the library campaigns at its next tick.
        """
        now = self.now()
        if self.state == LEADER or now < self.campaign_at or self._has_won_pre_vote:
            return
        self.campaign_at = now + self.election_timeout_s()
        self.leader = None
        if not self.has_committed_directory:
            return
        self._pre_votes = {self.config.node_id}
        self._awaited = set(self.connected) if self._patient_rounds > 0 else set()
        self._patient_rounds -= 1
        for voter in self.others:
            self.links.send(voter, self._candidacy("pre_vote", self.current_term + 1))
        self._campaign_if_winnable()

    def hasten_first_election(self) -> None:
        """Let the voter with the smallest id campaign as soon as it has links to a majority of a new cluster.

        The others would only wait for their election timeouts, and still do so if it does not win.
        """
        is_first = self.current_term == 0 and self.config.node_id == min(self.config.voters)
        if is_first and self._pre_votes is None and self.is_majority(1 + len(self.connected)):
            self.campaign_at = min(self.campaign_at, self.now())

    def _candidacy(self, kind: str, term: int) -> dict[str, Any]:
        last_index, last_term = self.journal.last_index, self.journal.last_term
        return {"type": kind, "term": term, "last_log_index": last_index, "last_log_term": last_term}

    def _campaign_if_winnable(self) -> None:
        if self._pre_votes is not None and self.is_majority(len(self._pre_votes)) and not self._awaited:
            self._pre_votes = None
            self._patient_rounds = 0
            self._has_won_pre_vote = True
            self.campaign_at = -math.inf

    def tick_library(self) -> None:
        """Let the library campaign if the pre-vote was won, count matches, apply, send heartbeats, compact."""
        self.library_tick()
        self._has_won_pre_vote = False

    def has_leader_contact(self) -> bool:
        """Whether this node had contact with the leader, or as the leader with a majority, within the minimum election
        timeout.
        """
        since = self.now() - self.config.election_timeout_min_s
        if self.state == LEADER:
            return self.is_majority(1 + sum(contact_at > since for contact_at in tuple(self.last_response_at.values())))
        return self.leader_contact_at > since

    def leader_silent_ms(self) -> int:
        """Time since the last message of a leader; 0 if there was none."""
        return 0 if self.leader_contact_at == -math.inf else int(1000 * (self.now() - self.leader_contact_at))

    def adopt_term(self, term: int) -> None:
        """Become a follower without a leader in a higher term."""
        assert term > self.current_term
        self.store_term(term, None)
        if self.state != FOLLOWER:
            self.campaign_at = self.now() + self.election_timeout_s()
        self.become_follower()
        self.leader = None
        self._pre_votes = None
        self._has_won_pre_vote = False

    def accept_leader(self, voter: Voter, term: int) -> None:
        """Become a follower of this leader, whose term is not below the current one."""
        if term > self.current_term:
            self.store_term(term, None)
        if self.state != FOLLOWER:
            self.become_follower()
        self.leader = voter
        self._patient_rounds = 0
        self.leader_contact_at = self.now()
        self.campaign_at = self.leader_contact_at + self.election_timeout_s()
        self._pre_votes = None
        self._has_won_pre_vote = False

    def on_pre_vote(self, voter: Voter, message: RaftMessage) -> None:
        granted = (
            message["term"] > self.current_term
            and self.state != LEADER
            and not self.has_leader_contact()
            and self._may_vote_for(voter, message)
        )
        answer = {"type": "response_pre_vote", "term": self.current_term}
        if not granted and self.has_committed_directory:
            answer |= {"commit_index": self.committed, "last_log_term": self.journal.last_term}
        self.links.send(voter, answer | {"campaign_term": message["term"], "granted": granted})

    def on_response_pre_vote(self, voter: Voter, message: RaftMessage) -> None:
        if message["term"] > self.current_term:
            # Otherwise the voters would refuse a candidate with an old term for ever, even if only its log is complete.
            self.adopt_term(message["term"])
            return
        if self._pre_votes is None or message["campaign_term"] != self.current_term + 1:
            return
        journal = self.journal
        if message.get("commit_index", 0) > journal.last_index and message.get("last_log_term", 0) >= journal.last_term:
            self._pre_votes = None
            self._patient_rounds = PATIENT_ROUNDS
            return
        self._awaited.discard(voter)
        if message["granted"] and self.is_from_committed_directory(voter, message):
            self._pre_votes.add(voter.id)
        self._campaign_if_winnable()

    def on_request_vote(self, voter: Voter, message: RaftMessage) -> None:
        if (
            self.has_leader_contact()
            or not self.has_committed_directory
            or not self.is_from_committed_directory(voter, message)
        ):
            return
        if message["term"] > self.current_term:
            self.adopt_term(message["term"])
        is_free = self.state == FOLLOWER and self.leader is None and self.voted_for in {None, voter.id}
        if message["term"] < self.current_term or not is_free or not self._may_vote_for(voter, message):
            return
        self.store_term(self.current_term, voter.id)
        self.campaign_at = self.now() + self.election_timeout_s()
        self.links.send(voter, {"type": "response_vote", "term": self.current_term})

    def _may_vote_for(self, voter: Voter, message: RaftMessage) -> bool:
        """Whether both voters have their committed directory and the candidate's log is up to date (Raft 5.4.1)."""
        theirs = (message["last_log_term"], message["last_log_index"])
        ours = (self.journal.last_term, self.journal.last_index)
        return self.has_committed_directory and self.is_from_committed_directory(voter, message) and theirs >= ours

    def on_response_vote(self, voter: Voter, message: RaftMessage) -> None:
        if (
            self.state != CANDIDATE
            or message["term"] != self.current_term
            or not self.is_from_committed_directory(voter, message)
        ):
            return
        if self._votes[0] != self.current_term:
            self._votes = (self.current_term, set())
        if voter.id not in self._votes[1]:
            self._votes[1].add(voter.id)
            self.count_vote(voter)
