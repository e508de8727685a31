"""Frames out of a stream: whatever buffers they are received into, they are what was sent, and stay what they are."""

import tracemalloc
from random import Random
from struct import pack

import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st

from wire.decoding import DecodeError
from wire.frames import KEPT_BYTES_MIN, SHARED_BYTES, Frames, ReceiveBuffers

MIB = 1 << 20


def framed(body: bytes) -> bytes:
    return pack(">i", len(body)) + body


def put(frames: Frames, data: bytes, *, at_once: int = MIB) -> list[memoryview]:
    """Receive bytes as a transport does, at most `at_once` at a time."""
    found = []
    while data:
        space = frames.space()
        count = min(len(space), len(data), at_once)
        space[:count] = data[:count]
        data = data[count:]
        found += frames.received(count)
    return found


@pytest.mark.ci
@given(seed=st.integers(0, (1 << 64) - 1))
@settings(max_examples=40, deadline=None)
def test_frames_are_as_sent_and_do_not_change_while_a_view_exists(seed: int) -> None:
    """Three connections that share their buffers, frames of all sizes in pieces of all sizes, some of them held."""
    note(f"seed={seed}")
    chance = Random(seed)
    buffers = ReceiveBuffers(chance.choice((0, MIB, 8 * MIB)))
    streams = [Frames(4 * MIB, buffers) for _ in range(3)]
    sent: list[list[bytes]] = [[], [], []]
    queued = [b"", b"", b""]
    for number in range(12):
        body = bytes([number]) * chance.choice((0, 1, 100, KEPT_BYTES_MIN, KEPT_BYTES_MIN + 100, 300_000))
        sent[number % 3].append(body)
        queued[number % 3] += framed(body)
    held: list[list[memoryview]] = [[], [], []]
    checked = [0, 0, 0]
    while any(queued):
        at = chance.choice([number for number in range(3) if queued[number]])
        size = chance.choice((1, 3, 4, 5000, 70_000, 400_000))
        held[at] += put(streams[at], queued[at][:size], at_once=chance.choice((7000, MIB)))
        queued[at] = queued[at][size:]
        if chance.random() < 0.5:  # look at all that is there, then at nothing any more
            assert [bytes(frame) for frame in held[at]] == sent[at][checked[at] :][: len(held[at])]
            checked[at] += len(held[at])
            held[at].clear()
    for at in range(3):
        assert [bytes(frame) for frame in held[at]] == sent[at][checked[at] :]
        assert streams[at].pending_bytes == 0


def test_a_large_frame_reuses_the_last_ones_buffer_without_views():
    frames = Frames(MIB, ReceiveBuffers(MIB))
    (first,) = put(frames, framed(bytes(300_000)))
    where = first.obj
    (second,) = put(frames, framed(bytes(299_000)))
    assert second.obj is not where, "a view of the first still exists"
    del first, second
    for size in (300_000, 250_000, 70_000):
        (frame,) = put(frames, framed(bytes(size)))
        assert where is frame.obj
        del frame


def test_what_is_small_keeps_no_large_buffer():
    """A client that has sent the start of a small frame has only a small buffer."""
    buffers = ReceiveBuffers(MIB)
    put(Frames(MIB, buffers), framed(bytes(300_000)))
    streams = [Frames(MIB, buffers) for _ in range(3)]
    for frames in streams:
        (space,) = {len(frames.space())}
        assert space > 300_000
        put(frames, framed(bytes(100))[:50])
        assert frames.pending_bytes == 50


@pytest.mark.ci
def test_lengths_that_are_only_announced_take_no_memory():
    """Also not where every client in turn finds a buffer that another one has filled: only a few are ever kept."""
    buffers = ReceiveBuffers(4 * MIB)
    stalled = [Frames(4 * MIB, buffers) for _ in range(200)]
    body = framed(bytes(MIB))
    tracemalloc.start()
    try:
        for frames in stalled:
            put(Frames(4 * MIB, buffers), body)
            put(frames, pack(">i", MIB) + b"x")
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < 5 * MIB
    for frames in stalled:
        frames.close()


def test_a_connection_that_ends_gives_back_what_it_was_lent():
    buffers = ReceiveBuffers(MIB)
    (frame,) = put(Frames(MIB, buffers), framed(bytes(300_000)))
    where = frame.obj
    del frame
    for _ in range(3):
        frames = Frames(MIB, buffers)
        put(frames, framed(bytes(300_000))[:100_000])
        assert len(frames.space()) != SHARED_BYTES
        frames.close()
    (frame,) = put(Frames(MIB, buffers), framed(bytes(200_000)))
    assert where is frame.obj


@pytest.mark.parametrize("size", [-1, -(1 << 31), MIB + 1, (1 << 31) - 1])
def test_a_length_that_was_not_agreed_is_refused(size: int) -> None:
    for has_buffer in (False, True):
        buffers = ReceiveBuffers(MIB)
        if has_buffer:
            put(Frames(MIB, buffers), framed(bytes(300_000)))
        with pytest.raises(DecodeError, match=f"{size} bytes, the limit is {MIB}"):
            put(Frames(MIB, buffers), pack(">i", size) + b"x")
