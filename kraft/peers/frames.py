"""The frames between two nodes: their types, encoding and decoding.

A frame is a 4-byte big-endian length, one byte for the kind, and a MessagePack body of the kind's type. Longer frames,
unknown kinds and bodies of another type are refused.

Invariant: the memory used for a peer is bounded by the bytes that it sent, not by a length that it announced.
"""

from enum import IntEnum
from struct import Struct
from typing import Any, Final, Literal
from uuid import UUID

import msgspec

from kraft.raft_messages import RaftMessage, lacks_keys
from kraft.status import MemberClaim
from kraft.voter_set import Address, Lineage, VoterSet

PROTOCOL_VERSION: Final = 1
OLDEST_PROTOCOL_VERSION: Final = 1

# An append_entries message holds 1 MiB of commands, and needs up to 20 bytes more for each command, however small.
MAX_FRAME_BYTES: Final = 16 * 1024 * 1024
# The limit for a peer that has not sent its hello.
MAX_HELLO_FRAME_BYTES: Final = 4096

_HEADER: Final = Struct(">IB")
_LENGTH_BYTES: Final = 4


class FrameError(Exception):
    """The peer sent a malformed frame; the connection must close."""


class FrameKind(IntEnum):
    """The type of a frame's body, sent in the byte after the length. Never reuse a number."""

    HELLO = 1
    REFUSAL = 2
    REQUEST = 3
    ANSWER = 4
    RAFT = 5


class Introduction(msgspec.Struct, frozen=True, array_like=True):
    """The part of a hello that describes the sender and its quorum. A node sends a new hello whenever it changes."""

    address: Address
    may_vote: bool
    process_id: bytes
    """A random id that the sender chooses at each start, so that peers can distinguish its processes."""
    lineage: Lineage | None
    """The quorum that the sender's log belongs to; None while that log is empty."""
    voters: VoterSet | None
    """The last set of voters that the sender has applied; None until the voters are in the log."""
    moved: dict[int, Address] = {}
    """The voters that the sender has found at a new address. It passes these on, so that they find each other too."""


class Hello(msgspec.Struct, frozen=True, array_like=True):
    """The first frame that each side of a link sends. It names the sender's node, cluster and directory."""

    protocol: Literal["kraft-peer"]
    version: int
    oldest_version: int
    cluster_id: str
    node_id: int
    directory_id: bytes
    voters: tuple[int, ...]
    """The ids of the voters in the sender's configuration."""
    introduction: Introduction | None = None
    """The sender's address, process and quorum. Older releases send no introduction, and ignore this field."""
    claimed_ids: tuple[int, ...] = ()
    """The id of the node that the sender dials, if the sender's quorum lists that node as a voter or a broker (V14).
    Otherwise it is empty."""

    @property
    def lineage(self) -> Lineage | None:
        return Lineage() if self.introduction is None else self.introduction.lineage

    @property
    def logged_voters(self) -> VoterSet | None:
        return None if self.introduction is None else self.introduction.voters


class Refusal(msgspec.Struct, frozen=True, array_like=True):
    """The accepting side's answer to a hello that it refuses, before it closes the connection."""

    reason: str
    node_id: int | None = None
    lineage: Lineage | None = None
    """The lineage of the refusing node. It is set together with `node_id`, and only if the lineages conflict. Older
    releases ignore both fields."""


class Channel(IntEnum):
    """The part of a node that handles a request."""

    NODE = 0  # the handler on the node's loop (admin forwarding, heartbeats, registration)
    FORMATION = 2  # a voter that is not formatted yet; earlier releases have used 1 for another part


class ReplyKind(IntEnum):
    """How a request ended at the node that handled it."""

    DONE = 0
    FAILED = 1  # the handler raised, maybe after it changed something
    NOT_STARTED = 2  # busy, or no handler yet


class Request(msgspec.Struct, frozen=True, array_like=True):
    """A request to the peer."""

    correlation_id: int
    channel: int
    payload: bytes


class Answer(msgspec.Struct, frozen=True, array_like=True):
    """The answer to the request with this correlation id; `payload` is an error message unless DONE."""

    correlation_id: int
    outcome: ReplyKind
    payload: bytes


_encoder: Final = msgspec.msgpack.Encoder()
_decoders: Final[dict[int, msgspec.msgpack.Decoder[Any]]] = {
    FrameKind.HELLO: msgspec.msgpack.Decoder(Hello),
    FrameKind.REFUSAL: msgspec.msgpack.Decoder(Refusal),
    FrameKind.REQUEST: msgspec.msgpack.Decoder(Request),
    FrameKind.ANSWER: msgspec.msgpack.Decoder(Answer),
    FrameKind.RAFT: msgspec.msgpack.Decoder(RaftMessage),
}


def refusal_reason(hello: Hello, *, own: Hello, dialed: int | None) -> str | None:
    """Return why this node refuses a peer's hello, in words for the operator, or None if these checks accept it.

    `dialed` is the node id that this side has dialed, or None on the accepting side.
    """
    checks = (
        (
            min(own.version, hello.version) < max(own.oldest_version, hello.oldest_version),
            f"it supports protocol {hello.oldest_version}..{hello.version}, not {own.oldest_version}..{own.version}",
        ),
        (
            hello.cluster_id != own.cluster_id,
            f"node {hello.node_id} belongs to cluster {hello.cluster_id}, node {own.node_id} to {own.cluster_id}",
        ),
        (hello.node_id == own.node_id, f"two nodes have the node.id {own.node_id}"),
        (
            dialed not in (None, hello.node_id),
            f"dialed node {dialed}, reached node {hello.node_id}: check controller.quorum.voters",
        ),
        (
            hello.voters != own.voters and hello.logged_voters is None and own.logged_voters is None,
            f"controller.quorum.voters differ: {hello.voters} at node {hello.node_id}, {own.voters} at {own.node_id}",
        ),
        (hello.node_id < 0 or len(hello.directory_id) != 16, "its node id or directory id is malformed"),
    )
    return next((reason for is_wrong, reason in checks if is_wrong), None)


def lineage_conflict(hello: Hello, *, own: Hello) -> str | None:
    """Return a message for the operator if the two hellos are of different quorums (V9), and otherwise None."""
    if own.lineage is None or hello.lineage is None or not own.lineage.conflicts_with(hello.lineage):
        return None
    (older, older_id), (newer, newer_id) = sorted(
        (side.lineage.generation, side.node_id) for side in (own, hello) if side.lineage
    )
    if older == newer:
        return f"nodes {older_id} and {newer_id} are of two quorums that were formed or recovered apart"
    return f"node {newer_id} is of a recovered quorum (generation {newer}), node {older_id} of an earlier one"


def member_claim(hello: Hello, *, own: Hello) -> MemberClaim | None:
    """Return the claim that this node is a member of the dialer's quorum, or None if the hello makes no such claim."""
    if hello.logged_voters is None or own.introduction is None:
        return None
    if own.node_id not in hello.claimed_ids:
        return None
    voter = hello.logged_voters.members.get(own.node_id)
    directory = b"" if voter is None or voter.directory is None else voter.directory
    directory_id = UUID(bytes=directory) if len(directory) == 16 else None
    return MemberClaim(hello.node_id, hello.logged_voters.lineage.origin, directory_id)


def encode_frame(kind: FrameKind, value: object) -> bytearray:
    """Encode a frame of at most MAX_FRAME_BYTES."""
    frame = bytearray(_HEADER.size)
    _encoder.encode_into(value, frame, _HEADER.size)
    assert len(frame) - _LENGTH_BYTES <= MAX_FRAME_BYTES, f"a {kind.name} frame of {len(frame)} bytes"
    _HEADER.pack_into(frame, 0, len(frame) - _LENGTH_BYTES, kind)
    return frame


def decode_body(kind: int, body: bytes | memoryview) -> Any:
    """Decode a frame's body to the type of its kind. Raises FrameError if the kind is unknown or the body invalid."""
    decoder = _decoders.get(kind)
    if decoder is None:
        raise FrameError(f"unknown frame kind {kind}")
    try:
        value = decoder.decode(body)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
        raise FrameError(f"malformed {FrameKind(kind).name} frame: {error}") from error
    if kind == FrameKind.RAFT and (missing := lacks_keys(value)):
        raise FrameError(f"{value['type']} lacks {missing}")
    return value


class FrameReader:
    """Splits a byte stream into frames."""

    __slots__ = ("_buffer", "_position", "max_frame_bytes")

    def __init__(self, max_frame_bytes: int) -> None:
        self.max_frame_bytes = max_frame_bytes
        self._buffer = bytearray()
        self._position = 0

    def feed(self, data: bytes) -> None:
        """Add received bytes; call `next_frame` until it returns None before the next `feed`."""
        if self._position:
            del self._buffer[: self._position]
            self._position = 0
        self._buffer += data

    def next_frame(self) -> tuple[int, bytes] | None:
        """Return the next frame as (kind, body), or None if it is incomplete. Raises FrameError for a bad length."""
        available = len(self._buffer) - self._position
        if available < _HEADER.size:
            return None
        length, kind = _HEADER.unpack_from(self._buffer, self._position)
        if not 1 <= length <= self.max_frame_bytes:
            raise FrameError(f"announced a frame of {length} bytes, allowed are 1 to {self.max_frame_bytes}")
        if available < _LENGTH_BYTES + length:
            return None
        start = self._position + _HEADER.size
        self._position += _LENGTH_BYTES + length
        return kind, bytes(memoryview(self._buffer)[start : self._position])
