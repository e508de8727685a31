"""Batches of idempotent producers, and their appends to a log."""

import pytest

from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch, check_batches

DAY_MS = 86_400_000


def idempotent(sequence: int, count: int = 1, *, producer_id: int = 7, epoch: int = 0) -> bytearray:
    records = [(None, b"%d" % (sequence + index), (), 1000 + sequence + index) for index in range(count)]
    return build_batch(records, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)


def send(log, *buffers: bytearray, leader_epoch: int = 1, now_ms: int = 0):
    buffer = bytearray().join(buffers)
    return log.append(buffer, check_batches(buffer, max_batch_bytes=1 << 20), leader_epoch=leader_epoch, now_ms=now_ms)


def code_of(log, *buffers: bytearray) -> ErrorCode:
    with pytest.raises(RefusedError) as refusal:
        send(log, *buffers)
    return refusal.value.code


def snapshots(storage) -> list[int]:
    return [int(path[-29:-9]) for path in storage.paths(".snapshot")]
