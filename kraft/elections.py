"""Elections: pre-votes, votes and the leader's lease. This is the lowest layer of the core above pysyncobj.

A pre-vote asks the other voters whether they would vote for this node, and changes no term. When the node has won it,
the library starts the real election and counts the votes.

Invariants
- A voter raises its term only after a majority has granted its pre-vote. Those voters have no leader, and their logs
  are not ahead (Raft thesis 9.6). So a voter that was disconnected does not depose the leader when it returns.
- A voter ignores candidates for the minimum election timeout after contact with a leader, and so does a leader in
  contact with a majority (thesis 4.2.3). A voter does not wait if the leader has the sign of death (peers/deaths.py). A
  false sign at a minority deposes no leader, because the other voters still refuse the pre-vote (S24, L3).
- A candidate counts each vote once per term. It counts only the voters of its own set, and only if they have the
  directory that the set names. A node campaigns only if it is such a voter itself.
- V6: once the voters are in the log, a node votes whatever its own set says, because that set may be older than the
  candidate's. Before that, a voter without its committed directory does not vote (kraft/voter_directories.py).
- V7: only voters count for the leader's lease.
- In its first elections, a process waits for the answers of all connected voters. It withdraws if one of them has
  committed more than its own log holds. So a majority that was put back from a backup gets the newer metadata of the
  other voters (S22).
- Term and vote are durable before any reply that depends on them (S16).
"""

import math
from collections.abc import Collection
from typing import Any

from kraft.files.journal import DurableJournal
from kraft.pinned_syncobj import CANDIDATE, FOLLOWER, LEADER, PinnedSyncObj
from kraft.quorum_config import QuorumConfig
from kraft.raft_messages import RaftMessage
from kraft.voter_set import VoterSet, VoterSets
from kraft.voters import Voter

WAITING_ROUNDS = 3
"""The number of pre-votes after a start that wait for all connected voters, not only for a majority (S22)."""
OBSERVER_HEARTBEAT_S = 1.0
OBSERVER_TIMEOUT_S = 3.0
"""An observer forgets a leader that is silent for this long."""
CAMPAIGN_STAGGER_S = 0.05
"""After the death of a leader the voters campaign in the order of their ids, this far apart, so that no vote splits."""
REPEAT_S = 0.1
"""After the death of a leader a voter repeats its pre-vote this soon, because the others may see the sign later."""


class Elections(PinnedSyncObj):
    """The layer of the core that campaigns and votes.

    A subclass must set `config`, `journal`, `voter_sets` and `voters` before it calls the constructor.
    """

    config: QuorumConfig
    journal: DurableJournal
    voter_sets: VoterSets
    voters: VoterSet
    """The voters that count for elections and commits: the last set in the log (V3). Any thread may read it."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.leader_contact_at = -math.inf
        self._pre_votes: set[int] | None = None
        """The ids of the voters that have granted this node's current pre-vote; None if no pre-vote is under way."""
        self._awaited: set[Voter] = set()
        """The voters whose answers the current pre-vote waits for, even if it has a majority (`WAITING_ROUNDS`)."""
        self._waiting_rounds_left = WAITING_ROUNDS
        self._has_won_pre_vote = False
        self._votes: tuple[int, set[int]] = (0, set())
        self._resigned_term = -1
        self._hurries_until = -math.inf
        """Until this time the node repeats pre-votes every `REPEAT_S`, because its leader has the sign of death. The
        next message of a leader resets it to minus infinity."""
        self.may_campaign = True
        """Whether this node may start a pre-vote. The driver sets it to False after a start, until it has dialed the
        other nodes, because a recovery may have replaced this quorum meanwhile."""

    @property
    def is_voter(self) -> bool:
        return self.config.node_id in self.voters.members

    @property
    def has_committed_directory(self) -> bool:
        """Whether this node is in its set of voters, and still has the metadata directory that the set names for it."""
        return self.voters.has(self.config.node_id, self.journal.directory_id.bytes)

    def is_from_committed_directory(self, voter: Voter, message: RaftMessage) -> bool:
        """Whether the sender is in this node's set of voters, and has the directory that the set names for it."""
        return self.voters.has(voter.id, message["directory"])

    def is_majority(self, voters: int) -> bool:
        return self.voters.is_majority(voters)

    def campaign_when_due(self) -> None:
        """Start a pre-vote if the election timeout has passed. A single voter wins it at once.

        A won pre-vote moves `campaign_at` into the past, so that the library campaigns at its next tick.
        """
        now = self.now()
        if self.state == LEADER or now < self.campaign_at or self._has_won_pre_vote:
            return
        self.campaign_at = now + (REPEAT_S if now < self._hurries_until else self._leader_timeout_s())
        self.leader = None
        if not (self.has_committed_directory and self.may_campaign):
            return
        self._pre_votes = {self.config.node_id}
        self._awaited = self.connected & self.others if self._waiting_rounds_left > 0 else set()
        self._waiting_rounds_left -= 1
        for voter in self.others:
            self.links.send(voter, self._candidacy("pre_vote", self.current_term + 1))
        self._campaign_if_winnable()

    def _leader_timeout_s(self) -> float:
        """Return how long this node waits for the leader's next message before it gives the leader up."""
        return self.election_timeout_s() if self.is_voter else OBSERVER_TIMEOUT_S

    def on_deaths(self, dead_ids: Collection[int]) -> None:
        """If the leader is among `dead_ids`, give it up and campaign without waiting for the election timeout."""
        leader = self.leader
        if leader is None or leader.id not in dead_ids:
            return
        self.leader = None
        if self.is_voter and not self._has_won_pre_vote:
            rank = sum(node_id < self.config.node_id and node_id not in dead_ids for node_id in self.voters.members)
            self.campaign_at = min(self.campaign_at, self.now() + rank * CAMPAIGN_STAGGER_S)
            self._hurries_until = self.now() + self.config.election_timeout_max_s

    def hasten_first_election(self) -> None:
        """Let the voter with the smallest id campaign as soon as it has links to a majority of a new cluster.

        A new cluster then has a leader without waiting for an election timeout. If that voter does not win, the other
        voters campaign at their timeouts as usual.
        """
        is_first = self.current_term == 0 and self.config.node_id == min(self.voters.members)
        if is_first and self._pre_votes is None and self.is_majority(1 + len(self.connected & self.others)):
            self.campaign_at = min(self.campaign_at, self.now())

    def _candidacy(self, kind: str, term: int) -> dict[str, Any]:
        last_index = self.journal.last_index
        last_term = self.journal.last_term
        return {"type": kind, "term": term, "last_log_index": last_index, "last_log_term": last_term}

    def _campaign_if_winnable(self) -> None:
        if self._pre_votes is not None and self.is_majority(len(self._pre_votes)) and not self._awaited:
            self._pre_votes = None
            self._waiting_rounds_left = 0
            self._has_won_pre_vote = True
            self.campaign_at = -math.inf

    def tick_library(self) -> None:
        """Run one tick of pysyncobj, which advances the commit index, applies entries, sends heartbeats and compacts.

        The library may start an election in this tick only if this node has won a pre-vote.
        """
        if self._has_won_pre_vote:
            self.library_tick()
            self._has_won_pre_vote = False
            return
        # Hide the deadline during the library's tick. The library reads the clock again, and if the deadline has just
        # passed, it would campaign without a pre-vote, even on an observer.
        campaign_at, self.campaign_at = self.campaign_at, math.inf
        self.library_tick()
        self.campaign_at = campaign_at

    def has_leader_contact(self) -> bool:
        """Whether the leader's lease holds at this node, so that the node ignores candidates.

        A follower must have had a message of the leader within the minimum election timeout, and no sign of its death
        since. A leader must have had answers of a majority within that time. It does not count a voter whose link is
        closed, because that voter may take it for dead. A resignation ends the lease.
        """
        since = self.now() - self.config.election_timeout_min_s
        if self._resigned_term == self.current_term:
            return False
        if self.state == LEADER:
            voters = self.voters
            contacts = self.last_response_at.copy()
            loyal = (voter for voter, at in contacts.items() if at > since and voter in self.connected)
            return voters.is_majority(1 + sum(voter.id in voters.members for voter in loyal))
        return self.leader_contact_at > since and self._hurries_until == -math.inf

    def leader_silent_ms(self) -> int:
        """Return the time since the last message of a leader, or 0 if this node has never had such a message."""
        return 0 if self.leader_contact_at == -math.inf else int(1000 * (self.now() - self.leader_contact_at))

    def adopt_term(self, term: int) -> None:
        """Store a higher term, and become a follower that knows no leader in that term yet."""
        assert term > self.current_term
        self.store_term(term, None)
        if self.state != FOLLOWER:
            self.campaign_at = self.now() + self.election_timeout_s()
        self.become_follower()
        self.leader = None
        self._pre_votes = None
        self._has_won_pre_vote = False

    def accept_leader(self, voter: Voter, term: int) -> None:
        """Follow `voter` as the leader, and restart the election timeout. `term` must not be below the current term."""
        if term > self.current_term:
            self.store_term(term, None)
        if self.state != FOLLOWER:
            self.become_follower()
        self.leader = voter
        self._waiting_rounds_left = 0
        self._hurries_until = -math.inf
        self.leader_contact_at = self.now()
        self.campaign_at = self.leader_contact_at + self._leader_timeout_s()
        self._pre_votes = None
        self._has_won_pre_vote = False

    def step_down(self, successor: Voter) -> None:
        """Stop leading, and announce it to all nodes, so that they elect `successor` without a timeout."""
        self.become_follower()
        self._end_leadership()
        self._announce_resignation(successor.id)

    def on_resigned(self, _voter: Voter, message: RaftMessage) -> None:
        """Forget the leader that has stepped down, and campaign at once if it has named this node as its successor."""
        if message["term"] != self.current_term or self.state != FOLLOWER or self.has_resigned(message["term"]):
            return
        self._end_leadership()
        if message["successor"] == self.config.node_id:
            # Repeat the announcement, because this node's pre-vote may reach a voter before the leader's own message
            # does. That voter would still follow the leader, and refuse the pre-vote.
            self._announce_resignation(self.config.node_id)
            self.campaign_at = -math.inf

    def has_resigned(self, term: int) -> bool:
        """Whether the leader of this term is known to have stepped down."""
        return term == self._resigned_term

    def _end_leadership(self) -> None:
        self._resigned_term = self.current_term
        self.leader = None
        self.campaign_at = self.now() + self._leader_timeout_s()

    def _announce_resignation(self, successor_id: int) -> None:
        for node in self.connected:
            self.links.send(node, {"type": "resigned", "term": self.current_term, "successor": successor_id})

    def on_pre_vote(self, voter: Voter, message: RaftMessage) -> None:
        """Answer whether this node would vote for the sender in the proposed term. No term or vote is stored."""
        granted = (
            message["term"] > self.current_term
            and self.state != LEADER
            and not self.has_leader_contact()
            and self._may_vote_for(voter, message)
        )
        if granted and self.now() < self._hurries_until and not self._has_won_pre_vote:
            self._make_way_for(voter)
        answer = {"type": "response_pre_vote", "term": self.current_term}
        if not granted and self.has_committed_directory:
            # From these fields the candidate sees whether its log lacks committed entries (S22).
            answer |= {"commit_index": self.committed, "last_log_term": self.journal.last_term}
        self.links.send(voter, answer | {"campaign_term": message["term"], "granted": granted})

    def _make_way_for(self, candidate: Voter) -> None:
        """Postpone this node's own campaign, so that a candidate whose pre-vote it has granted has time to win.

        If both nodes have a pre-vote under way, the node with the larger id withdraws, so that the vote does not split.
        """
        self.campaign_at = max(self.campaign_at, self.now() + REPEAT_S + CAMPAIGN_STAGGER_S)
        if candidate.id < self.config.node_id:
            self._pre_votes = None

    def on_response_pre_vote(self, voter: Voter, message: RaftMessage) -> None:
        if message["term"] > self.current_term:
            # A pre-vote raises no term. Without this step, the voters would refuse a candidate with an old term for
            # ever, even if it is the only voter whose log is complete.
            self.adopt_term(message["term"])
            return
        if self._pre_votes is None or message["campaign_term"] != self.current_term + 1:
            return
        journal = self.journal
        # The other voter has committed entries that this log lacks. Withdraw, even if a majority would grant the
        # pre-vote, because that majority may have been put back from a backup (S22).
        if message.get("commit_index", 0) > journal.last_index and message.get("last_log_term", 0) >= journal.last_term:
            self._pre_votes = None
            self._waiting_rounds_left = WAITING_ROUNDS
            return
        self._awaited.discard(voter)
        if message["granted"] and self.is_from_committed_directory(voter, message):
            self._pre_votes.add(voter.id)
        self._campaign_if_winnable()

    def on_request_vote(self, voter: Voter, message: RaftMessage) -> None:
        if self.has_leader_contact() or not self._takes_candidate(voter, message):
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
        """Whether this node may vote for the candidate at all, and the candidate's log is not behind (Raft 5.4.1)."""
        theirs = (message["last_log_term"], message["last_log_index"])
        ours = (self.journal.last_term, self.journal.last_index)
        return self._takes_candidate(voter, message) and theirs >= ours

    def _takes_candidate(self, voter: Voter, message: RaftMessage) -> bool:
        """Whether the voters' directories allow this node to vote for the sender.

        That is always so once either node has the voters in its log, because the candidate then checks who votes for it
        (V6). Before that, both nodes must have their committed directories.
        """
        if self.voters.is_logged or ("lineage" in message and message["lineage"].quorum_id):
            return True
        return self.has_committed_directory and self.is_from_committed_directory(voter, message)

    def on_response_vote(self, voter: Voter, message: RaftMessage) -> None:
        if (
            self.state != CANDIDATE
            or message["term"] != self.current_term
            or not self.is_from_committed_directory(voter, message)
        ):
            return
        # The library only counts messages, so a vote that arrives twice must be filtered out here.
        if self._votes[0] != self.current_term:
            self._votes = (self.current_term, set())
        if voter.id not in self._votes[1]:
            self._votes[1].add(voter.id)
            self.count_vote(voter)
