"""Messages of the METADATA_LOG channel: an observer fetches commands, or a snapshot in chunks, from a voter.

Voters send applied commands only, so an observer never has to revert a command, whichever voter sent it.
"""

from typing import Final

import msgspec

# Bounds one answer, so that it does not delay heartbeats on the same link.
MAX_ANSWER_BYTES: Final = 1024 * 1024
# The overhead of an answer and its entries.
ENVELOPE_BYTES: Final = 64 * 1024
MAX_WAIT_MS: Final = 5000


class FetchLog(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A request for the entries from `from_index` on. The voter waits up to `wait_ms` if it has none yet."""

    from_index: int
    wait_ms: int
    last_command: tuple[int, int] = (0, 0)
    """The index and CRC of the last command that the observer has applied. Older releases ignore this field."""


class FetchSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Fetch the snapshot at `snapshot_index` from byte `offset` on; index 0 means the current snapshot."""

    snapshot_index: int
    offset: int


class LogSlice(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A voter's answer to `FetchLog`: applied commands as (index, command), and the next index to fetch.

    If `is_compacted`, the voter has dropped the requested entries, and the observer must fetch the snapshot first.
    `term`, `leader_id` and `last_applied` describe the voter.
    """

    term: int
    leader_id: int | None
    last_applied: int
    is_compacted: bool
    next_index: int
    entries: list[tuple[int, bytes]]
    is_other_history: bool = False
    """Whether the voter's log contradicts what the observer has applied (S22). Older releases ignore this field."""


class SnapshotChunk(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A voter's answer to `FetchSnapshot`: the snapshot's bytes from `offset` on. `crc32c` covers the whole snapshot.

    If `snapshot_index` is not the requested index, the voter has taken a new snapshot, and the observer starts again.
    """

    snapshot_index: int
    total_bytes: int
    crc32c: int
    offset: int
    data: bytes


_encoder: Final = msgspec.msgpack.Encoder()
_request_decoder: Final[msgspec.msgpack.Decoder[FetchLog | FetchSnapshot]] = msgspec.msgpack.Decoder(
    FetchLog | FetchSnapshot
)
_answer_decoder: Final[msgspec.msgpack.Decoder[LogSlice | SnapshotChunk]] = msgspec.msgpack.Decoder(
    LogSlice | SnapshotChunk
)


def encode(value: FetchLog | FetchSnapshot | LogSlice | SnapshotChunk) -> bytes:
    """Encode a request or an answer."""
    return _encoder.encode(value)


def decode_request(payload: bytes) -> FetchLog | FetchSnapshot:
    """Decode a request; raises msgspec.MsgspecError."""
    return _request_decoder.decode(payload)


def decode_answer(payload: bytes) -> LogSlice | SnapshotChunk:
    """Decode an answer; raises msgspec.MsgspecError."""
    return _answer_decoder.decode(payload)
