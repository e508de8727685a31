"""Another MessagePack library reads what nodes store and send, and finds the documented values."""

from uuid import UUID

import msgpack
import pytest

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
            ["kraft-peer", 1, 1, "c", 1, ONE.bytes, [1, 2, 3], None, []],
        ),
        (encode_frame(FrameKind.REQUEST, Request(9, 0, b"\xff"))[FRAME_HEADER_BYTES:], [9, 0, b"\xff"]),
        (encode_changes([VoterDirectoryChanged(1, None, ONE)]), [[1, None, ONE.bytes]]),
        (Snapshot(42, 3, {1: ONE}, b"state").encode()[FILE_HEADER_BYTES:], [42, 3, {1: ONE.bytes}, b"state"]),
    ],
)
def test_another_messagepack_library_decodes_the_same_values(written, read):
    assert msgpack.unpackb(written, strict_map_key=False) == read
