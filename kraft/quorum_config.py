"""The configuration of a member of the metadata quorum, and the interface of its state machine.

Invariants: a cluster begins with 1, 3 or 5 voters; `initial_directories` is set only when a cluster is
formed, since a directory that lost its journal must not vote (see kraft/voter_directories.py).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol
from uuid import UUID

LEADER_FALLBACK_S = 2.0
VOTER_COUNTS = (1, 3, 5)


class StateMachine(Protocol):
    """Applies the committed commands, on the quorum's thread only. Any exception is fatal for the node."""

    recovery_index: int
    """The last applied entry that a restart must apply again even without a quorum, or 0.

    The core fsyncs its commit index after such an entry. Otherwise the commit index waits for the next fsync.
    """

    def apply(self, index: int, command: bytes) -> object:
        """Apply one committed command and return the answer of `propose`.

        The indexes rise with gaps, because the quorum's own entries never reach the state machine.
        """

    def snapshot(self) -> bytes:
        """Encode the state for `restore`."""

    def restore(self, index: int, snapshot: bytes) -> None:
        """Replace the state by the content of a snapshot, which was taken after the entry `index` was applied."""


@dataclass(frozen=True, slots=True)
class PeerTls:
    """The files for mutual TLS on the peer link (kraft/peers/mutual_tls.py)."""

    certificate_file: str
    key_file: str
    ca_file: str


@dataclass(frozen=True, slots=True)
class QuorumConfig:
    """The configuration of one member of the quorum.

    `voters` maps node ids to the (host, port) of their peer listeners. These nodes are the voters until the log has a
    set of voters (kraft/voter_set.py). From then on they are only the nodes to dial first. `listen` is the address that
    this node binds. `directory` holds only the journal, the term and vote, the snapshot and a lock.
    """

    cluster_id: str
    node_id: int
    directory_id: UUID
    voters: Mapping[int, tuple[str, int]]
    listen: tuple[str, int]
    directory: str
    initial_directories: Mapping[int, UUID] | None = None
    """The directory id of every voter, set only while `--format` forms a new cluster. If it were set later, a voter
    that has lost its journal would vote again at once, and the cluster could lose committed metadata (S16)."""
    tls: PeerTls | None = None
    advertised: tuple[str, int] | None = None
    """The address at which other nodes reach this node, if that is neither its entry in `voters` nor `listen`."""
    may_vote: bool = True
    """Whether the leader may make this node a voter."""
    claims_members: bool = True
    """Whether this node's hello says that the dialed node is a member of its quorum. That claim can stop the dialed
    node (V14). So a copy of a cluster for a drill sets False, because another cluster may run at the addresses that the
    copy remembers."""

    election_timeout_min_s: float = 0.4
    """The shortest election timeout. A voter also ignores candidates for this long after contact with a leader."""
    election_timeout_max_s: float = 0.8
    """The longest election timeout, chosen so that two rounds of an election fit into 2 s."""
    heartbeat_interval_s: float = 0.1
    leader_fallback_s: float = LEADER_FALLBACK_S
    """A leader without contact with a majority for this long resigns."""

    snapshot_entries: int = 5_000
    """Take a snapshot after this many applied entries."""
    snapshot_journal_bytes: int = 32 * 1024 * 1024
    """Take a snapshot after this many bytes of applied commands."""
    retained_entries: int = 1_000
    """Entries kept below a snapshot, for followers that are a little behind."""
    snapshot_chunk_bytes: int = 256 * 1024
    append_bytes_max: int = 1024 * 1024
    """The most bytes of commands in one append_entries message."""
    command_bytes_max: int = 512 * 1024

    def __post_init__(self) -> None:
        if len(self.voters) not in VOTER_COUNTS:
            raise ValueError(f"voters: {len(self.voters)} given; a quorum has 1, 3 or 5 voters")
        if not 3 * self.heartbeat_interval_s < self.election_timeout_min_s < self.election_timeout_max_s:
            raise ValueError(
                "election_timeout_min_s must lie above 3 * heartbeat_interval_s and below election_timeout_max_s"
            )
        if not 0 < self.heartbeat_interval_s < self.leader_fallback_s:
            raise ValueError("heartbeat_interval_s must lie above 0 and below leader_fallback_s")
        if self.command_bytes_max >= self.append_bytes_max:
            raise ValueError("command_bytes_max must be below append_bytes_max: a command must fit into a message")
        if self.initial_directories is not None and set(self.initial_directories) != set(self.voters):
            raise ValueError("initial_directories must name the directory of every voter, and of no other node")

    @property
    def address(self) -> tuple[str, int]:
        """The address at which other nodes reach this node's peer listener."""
        return self.advertised or self.voters.get(self.node_id, self.listen)
