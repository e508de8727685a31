"""Reduces a range of a log to a digest, which is equal on all replicas that give their readers the same records.

Replicas compact their logs independently, so compacted parts differ byte for byte. There the digest covers the last
committed value of each key. In the rest of the log it covers every batch. The work pauses often, so that the
node's loop serves its clients meanwhile.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from broker.replication.fetched import Fetched, visible_batches
from broker.steps import Pace
from logstore.log_answers import LogSlice
from logstore.partition_log import PartitionLog
from wire.compression import TooLargeError
from wire.record_batch import RecordBatch, iterate_batches
from wire.record_walk import RecordWalk

READ_BYTES: Final = 256 << 10
KEYS_MAX: Final = 500_000
"""How many keys are in memory at a time, which take about 50 MB. A log with more keys is read several times."""
HASH_BYTES: Final = 8
HASH_MASK: Final = 2 ** (8 * HASH_BYTES) - 1

RunRead = Callable[[Callable[..., LogSlice]], Awaitable[LogSlice]]
"""Runs a read of the log, as `Replica.read_when_cached` does."""


class OffsetRange(Struct, frozen=True):
    """The offsets that a digest covers. Those below `compacted_end_offset` count by key, and the rest by batch."""

    start_offset: int
    compacted_end_offset: int
    end_offset: int


class Digest(Struct, frozen=True):
    """A summary of a range of a log. `checksum` is the sum of the hashes of all that counts."""

    keys_count: int
    """How many keys have a value in the compacted part."""
    records_count: int
    """How many records the rest has, without the markers of transactions."""
    checksum: int


async def digest_of(log: PartitionLog, offsets: OffsetRange, run_read: RunRead) -> Digest:
    """Return the digest of these offsets, which must be below the last stable offset. Raise as `log.read` does."""
    keys_count = records_count = checksum = 0
    pace = Pace()
    shares = [(0, 0)] if offsets.start_offset < offsets.compacted_end_offset else []
    while shares:
        values = await _last_values(log, offsets, shares, run_read, pace)
        keys_count += len(values)
        checksum += sum(values.values())
    async for fetched in _slices(log, offsets.compacted_end_offset, offsets.end_offset, run_read):
        for batch in iterate_batches(fetched.slice.data):
            records_count += 0 if batch.is_control else batch.record_count
            checksum += _hash(_identity_of(batch))
        await pace.pause_if_due()
    return Digest(keys_count, records_count, checksum & HASH_MASK)


async def _last_values(
    log: PartitionLog, offsets: OffsetRange, shares: list[tuple[int, int]], run_read: RunRead, pace: Pace
) -> dict[int, int]:
    """Take the last entry off `shares`, and return the hash of the last record of each key in that share of the keys.

    A share is (mask, bits), and has the keys whose hash has these bits under the mask. A share with more than
    `KEYS_MAX` keys is halved, and its other half is added to `shares`.
    """
    mask, bits = shares.pop()
    values = dict[int, int]()
    async for fetched in _slices(log, offsets.start_offset, offsets.compacted_end_offset, run_read):
        for batch in visible_batches(fetched):
            for key_hash, record_hash in _hashed_records(batch, offsets):
                if record_hash is None:
                    values.pop(key_hash, None)
                elif key_hash & mask == bits:
                    values[key_hash] = record_hash
            if len(values) > KEYS_MAX:
                next_bit = mask + 1
                mask |= next_bit
                shares.append((mask, bits | next_bit))
                values = {key_hash: value for key_hash, value in values.items() if not key_hash & next_bit}
            await pace.pause_if_due()
        await pace.pause_if_due()
    return values


def _hashed_records(batch: RecordBatch, offsets: OffsetRange) -> Iterator[tuple[int, int | None]]:
    """Yield (hash of the key, hash of the record) for each record with a key. A tombstone has None as its hash."""
    try:
        data = batch.plain_records()
    except TooLargeError:  # the cleaner leaves such a batch whole, so it counts like one more key
        yield _hash(_identity_of(batch)), _hash(_identity_of(batch))
        return
    base_offset = batch.base_offset
    record = RecordWalk(batch, data)
    while record.advance():
        offset = base_offset + record.offset_delta
        if record.has_key and offsets.start_offset <= offset < offsets.compacted_end_offset:
            # The hash leaves out the timestamp, because the cleaner may encode it differently on each replica.
            content = None if record.is_tombstone else b"%d %b" % (offset, data[record.rest_at : record.end])
            yield _hash(record.key()), None if content is None else _hash(content)


async def _slices(log: PartitionLog, offset: int, end_offset: int, run_read: RunRead) -> AsyncIterator[Fetched]:
    while offset < end_offset:
        found = await run_read(partial(log.read, offset, max_bytes=READ_BYTES, upper_offset=end_offset))
        if found.next_offset <= offset:
            return
        aborted = log.aborted_transactions(offset, found.next_offset)
        yield Fetched(found, log.high_watermark, log.log_start_offset, log.log_end_offset, aborted=aborted)
        offset = found.next_offset


def _identity_of(batch: RecordBatch) -> bytes:
    return b"%d %d %d" % (batch.base_offset, batch.partition_leader_epoch, batch.crc)


def _hash(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=HASH_BYTES).digest())
