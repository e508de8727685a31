"""The Raft messages between nodes, as typed dicts.

The peer transport decodes a frame to `RaftMessage`, which checks the types, and calls `lacks_keys`. So the core gets
only valid messages. pysyncobj's messages for pickled and forwarded commands do not exist here.
"""

from typing import Annotated, Final, Literal, NotRequired, TypedDict

import msgspec

from kraft.voter_set import Lineage

Index = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
Entry = tuple[Annotated[bytes, msgspec.Meta(min_length=1)], Index, Index]
"""A log entry: (kind byte + command, index, term), in the order that pysyncobj uses."""


class RaftMessage(TypedDict):
    """A Raft message of any type. `REQUIRED_KEYS` lists each type's keys. `directory` is the sender's directory id."""

    type: Literal[
        "append_entries",
        "next_node_idx",
        "snapshot_chunk",
        "snapshot_chunk_ack",
        "request_vote",
        "response_vote",
        "pre_vote",
        "response_pre_vote",
        "resigned",
    ]
    term: Index
    directory: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    lineage: NotRequired[Lineage]  # left out by a node with an empty log, and by older releases
    # append_entries; `digest` and `last_log_index`, which older releases lack, are for kraft/histories.py
    commit_index: NotRequired[Index]
    prev_log_index: NotRequired[Index]
    prev_log_term: NotRequired[Index]
    entries: NotRequired[list[Entry]]
    digest: NotRequired[tuple[Index, Index]]
    # next_node_idx, a follower's answer. On success, the follower's entries below `next_node_idx` are durable and equal
    # to the leader's. Otherwise `rejected` is the `prev_log_index` that did not match, or 0 if the leader's term is
    # old. The logs can then agree only below `next_node_idx`, and only in entries with terms up to `hint_term`.
    success: NotRequired[bool]
    next_node_idx: NotRequired[Index]
    rejected: NotRequired[Index]
    hint_term: NotRequired[Index]
    # snapshot_chunk, and its ack, where `offset` is the next byte to send
    snapshot_index: NotRequired[Index]
    snapshot_term: NotRequired[Index]
    total_bytes: NotRequired[Index]
    offset: NotRequired[Index]
    data: NotRequired[bytes]
    # request_vote, pre_vote (with the `term` of the election that the sender would start)
    last_log_index: NotRequired[Index]
    last_log_term: NotRequired[Index]
    # response_pre_vote: `term` is the responder's term, and `campaign_term` is the term of the request. A refusal may
    # also have the responder's `commit_index` and `last_log_term`.
    campaign_term: NotRequired[Index]
    granted: NotRequired[bool]
    # resigned: the leader of `term` has stepped down, and the voter with the id `successor` should campaign at once
    successor: NotRequired[Index]


REQUIRED_KEYS: Final[dict[str, frozenset[str]]] = {
    "append_entries": frozenset({"commit_index", "prev_log_index", "prev_log_term", "entries"}),
    "next_node_idx": frozenset({"success", "next_node_idx", "rejected", "hint_term"}),
    "snapshot_chunk": frozenset({"snapshot_index", "snapshot_term", "total_bytes", "offset", "data"}),
    "snapshot_chunk_ack": frozenset({"snapshot_index", "snapshot_term", "offset"}),
    "request_vote": frozenset({"last_log_index", "last_log_term"}),
    "response_vote": frozenset(),
    "pre_vote": frozenset({"last_log_index", "last_log_term"}),
    "response_pre_vote": frozenset({"campaign_term", "granted"}),
    "resigned": frozenset({"successor"}),
}


def lacks_keys(message: RaftMessage) -> list[str]:
    """Return the keys that the message's type requires and that the message lacks."""
    return sorted(REQUIRED_KEYS[message["type"]] - message.keys())
