"""Another MessagePack library reads what nodes store and send, and finds the documented values."""

from uuid import UUID

import msgpack
import pytest

from kraft.fetching import log_fetch
from kraft.peers.frames import FrameKind, Hello, Request, encode_frame
from kraft.snapshot import Snapshot
from kraft.voter_directories import VoterDirectoryChanged, encode_changes

FRAME_HEADER_BYTES = 5
FILE_HEADER_BYTES = 20
ONE = UUID(int=1)


@pytest.mark.parametrize(
    ("written", "read"),
    [
        (
            encode_frame(FrameKind.HELLO, Hello("kraft-peer", 1, 1, "c", 1, ONE.bytes, (1, 2, 3)))[FRAME_HEADER_BYTES:],
            ["kraft-peer", 1, 1, "c", 1, ONE.bytes, [1, 2, 3], None, None],
        ),
        (encode_frame(FrameKind.REQUEST, Request(9, 0, b"\xff"))[FRAME_HEADER_BYTES:], [9, 0, b"\xff"]),
        (log_fetch.encode(log_fetch.FetchLog(7, 500)), [1, 7, 500, [0, 0]]),
        (log_fetch.encode(log_fetch.SnapshotChunk(1, 2, 3, 0, b"ab")), [4, 1, 2, 3, 0, b"ab"]),
        (encode_changes([VoterDirectoryChanged(1, None, ONE)]), [[1, None, ONE.bytes]]),
        (Snapshot(42, 3, {1: ONE}, b"state").encode()[FILE_HEADER_BYTES:], [42, 3, {1: ONE.bytes}, b"state"]),
    ],
)
def test_another_messagepack_library_decodes_the_same_values(written, read):
    assert msgpack.unpackb(written, strict_map_key=False) == read
