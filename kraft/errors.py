"""Errors of proposals and of requests to peers.

After `NotLeader` nothing was appended, and the caller may retry at the named leader. After `OutcomeUnknown` the command
may have been committed, and the caller retries with the same command id. `DamagedError` and OSError stop the node.
"""

from collections.abc import Iterable


class QuorumError(Exception):
    """Base of the errors that end a proposal or request."""


class NotLeader(QuorumError):  # noqa: N818 - the name is the answer, as in Kafka's NOT_LEADER
    """This node did not append the proposal; `leader_id` is the last known leader, or None."""

    def __init__(self, leader_id: int | None) -> None:
        super().__init__(f"not the leader of the metadata quorum; the leader is {leader_id}")
        self.leader_id = leader_id


class OutcomeUnknown(QuorumError):  # noqa: N818 - the name is the answer
    """The proposal or request may or may not have taken effect.

    For example, the leader lost its leadership or the timeout passed after the proposal was appended.
    """


class PeerUnavailable(QuorumError):  # noqa: N818 - the name is the answer
    """The request did not reach the peer, or the peer did not start it."""


class OtherHistoryError(Exception):
    """The quorum's log does not continue the metadata that this node has applied, so the node must start again (S22).

    `gives_up_journal` is True if an operator has accepted the quorum's history. This node must then set its own journal
    aside before it starts again. `generation` is the quorum's generation, if the quorum was recovered from a lost
    majority.
    """

    def __init__(self, reason: str, *, gives_up_journal: bool = False, generation: int | None = None) -> None:
        super().__init__(reason)
        self.gives_up_journal = gives_up_journal
        self.generation = generation


class OlderCopyError(Exception):
    """This node takes itself for the only voter, although its quorum has gone on with other voters."""

    def __init__(self, peer_id: int, voter_ids: Iterable[int]) -> None:
        super().__init__(
            f"this node's metadata has it as the only voter, but node {peer_id} knows the later voters "
            f"{sorted(voter_ids)}: its folders are an older copy. Move its metadata and log directories away, and "
            "start it with --format: it copies everything from the other nodes"
        )


class WrongVotersError(Exception):
    """The configuration names other voters than the metadata. Raised at start, before anything is written or sent."""

    def __init__(self, configured: Iterable[int], stored: Iterable[int]) -> None:
        super().__init__(
            f"controller.quorum.voters names the voters {sorted(configured)}, but this node's metadata is that of a "
            f"quorum of {sorted(stored)}; nothing was changed. Give this node the line that the other nodes have"
        )


class DamagedError(Exception):
    """A file of the metadata directory is missing or damaged; the message says how to rejoin the cluster.

    Raised at start, before any message is sent: a voter that lost what it acknowledged must not vote (S16).
    """

    def __init__(self, path: str, damage: str) -> None:
        super().__init__(
            f"{path}: {damage}. This voter may have lost entries that it acknowledged, so it does not start. "
            f"To rejoin it: with a majority of the other voters up, move this file's directory away and start the "
            f"node with --format; it catches up from the leader before it votes again."
        )
        self.path = path
        self.damage = damage


class UnreadableStateError(Exception):
    """The state machine can't read an intact entry or snapshot of another release. The message says what to do."""
