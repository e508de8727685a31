"""The configuration of a member of the metadata quorum, and the interface of its state machine.

Invariants: a cluster begins with 1, 3 or 5 voters; `initial_directories` is set only when a cluster is
formed, since a directory that lost its journal must not vote (see kraft/voter_directories.py).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol
from uuid import UUID

VOTER_COUNTS = (1, 3, 5)


class StateMachine(Protocol):
    """Applies the committed commands, on the quorum's thread only. Any exception is fatal for the node."""

    def apply(self, index: int, command: bytes) -> object:
        """Apply one committed command and return the answer of `propose`. Indexes rise, with gaps."""

    def snapshot(self) -> bytes:
        """Encode the state for `restore`."""

    def restore(self, index: int, snapshot: bytes) -> None:
        """Replace the state by that of a snapshot, taken after `index` was applied."""


@dataclass(frozen=True, slots=True)
class PeerTls:
    """The files for mutual TLS on the peer link (kraft/peers/mutual_tls.py)."""

    certificate_file: str
    key_file: str
    ca_file: str


@dataclass(frozen=True, slots=True)
class QuorumConfig:
    """The configuration of one member.

    `voters` maps node ids to the (host, port) of their peer listeners. They are the voters until the log names some
    (kraft/voter_set.py), and from then on only first contacts. `listen` is the address that this node binds;
    `directory` holds only the journal, the term and vote, the snapshot and a lock.
    """

    cluster_id: str
    node_id: int
    directory_id: UUID
    voters: Mapping[int, tuple[str, int]]
    listen: tuple[str, int]
    directory: str
    initial_directories: Mapping[int, UUID] | None = None
    """The directory id of every voter, only while `--format` forms a new cluster. A voter that lost its journal would
    vote with it, and the cluster could lose committed metadata (S16)."""
    tls: PeerTls | None = None
    advertised: tuple[str, int] | None = None
    """Where other nodes reach this one, if that is neither its entry in `voters` nor `listen`."""
    may_vote: bool = True
    """Whether the leader may make this node a voter."""
    claims_members: bool = True
    """Whether its hello says that the dialed node is a member of its quorum, which can stop that node (V14). A copy
    for a drill must not, since another cluster may run at the addresses that it remembers."""

    election_timeout_min_s: float = 0.4
    """Also how long a voter ignores candidates after contact with a leader."""
    election_timeout_max_s: float = 0.8
    """Two election rounds fit into 2 s."""
    heartbeat_interval_s: float = 0.1
    leader_fallback_s: float = 2.0
    """A leader without contact with a majority for this long resigns."""

    snapshot_entries: int = 5_000
    """Take a snapshot after this many applied entries."""
    snapshot_journal_bytes: int = 32 * 1024 * 1024
    """Take a snapshot after this many bytes of applied commands."""
    retained_entries: int = 1_000
    """Entries kept below a snapshot, for followers that are a little behind."""
    snapshot_chunk_bytes: int = 256 * 1024
    append_bytes_max: int = 1024 * 1024
    """The bytes of commands in one append_entries message."""
    command_bytes_max: int = 512 * 1024

    def __post_init__(self) -> None:
        if len(self.voters) not in VOTER_COUNTS:
            raise ValueError(f"voters: {len(self.voters)} given; a quorum has 1, 3 or 5 voters")
        if not 3 * self.heartbeat_interval_s < self.election_timeout_min_s < self.election_timeout_max_s:
            raise ValueError(
                "election_timeout_min_s must lie above 3 * heartbeat_interval_s and below election_timeout_max_s"
            )
        if self.command_bytes_max >= self.append_bytes_max:
            raise ValueError("command_bytes_max must be below append_bytes_max: a command must fit into a message")
        if self.initial_directories is not None and set(self.initial_directories) != set(self.voters):
            raise ValueError("initial_directories must name the directory of every voter, and of no other node")

    @property
    def address(self) -> tuple[str, int]:
        """Where other nodes reach this one."""
        return self.advertised or self.voters.get(self.node_id, self.listen)
