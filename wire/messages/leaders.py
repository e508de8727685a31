"""The structs that name a partition's new leader in an answer (KIP-951).

A broker sends them with the errors NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH.
"""

from wire.schema import Int32, Message


class LeaderIdAndEpoch(Message, frozen=True):
    leader_id: Int32 = -1
    leader_epoch: Int32 = -1


class NodeEndpoint(Message, frozen=True):
    node_id: Int32 = 0
    host: str = ""
    port: Int32 = 0
    rack: str | None = None
