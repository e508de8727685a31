"""Chooses bits to flip in all replicas of a partition, so that each batch keeps an intact copy."""

import struct
from collections.abc import Hashable, Iterator, Mapping
from random import Random
from typing import NamedTuple, TypeVar

EPOCH_AT, MAGIC_AT, HEADER_BYTES = 12, 16, 61
File = TypeVar("File", bound=Hashable)


class Span(NamedTuple):
    offset: int
    position: int
    end: int


def batch_spans(content: bytes) -> Iterator[Span]:
    position = 0
    while position + HEADER_BYTES <= len(content):
        offset, length = struct.unpack_from(">qi", content, position)
        if not HEADER_BYTES <= EPOCH_AT + length <= len(content) - position:
            return
        yield Span(offset, position, position + EPOCH_AT + length)
        position += EPOCH_AT + length


def choose_bits(
    replicas: Mapping[int, Mapping[File, bytes]], offsets: range, chance: Random, *, is_compacted: bool
) -> list[tuple[File, int, int]]:
    """Return (file, position, mask) for one batch of each replica, and for no batch twice.

    One replica of a compacted log stays intact, because the others may have to copy it. No checksum covers a leader
    epoch, or a base offset that moves within a hole, so those stay as they are.
    """
    taken, bits = set(), []
    for node_id in chance.sample(sorted(replicas), len(replicas))[is_compacted:]:
        spans = [(file, span) for file, content in replicas[node_id].items() for span in batch_spans(content)]
        if spans := [(file, span) for file, span in spans if span.offset in offsets and span.offset not in taken]:
            file, span = chance.choice(spans)
            taken.add(span.offset)
            early = span.position + chance.randrange(8 if is_compacted else 0, EPOCH_AT)
            at = early if chance.random() < 0.3 else chance.randrange(span.position + MAGIC_AT, span.end)
            bits.append((file, at, 1 << chance.randrange(8)))
    return bits
