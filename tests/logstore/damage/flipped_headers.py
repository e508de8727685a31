"""Flip one bit in a header or a marker of a small log, and compare what the log then does with the intact log (S18).

Each operation gets a log of its own, because an operation that finds the damage would protect the next one. It asks
its questions backwards where it can, so that it meets the damage as late as possible.
"""

import pickle
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from typing import NamedTuple

from broker.replication.fetched import Fetched, visible_batches
from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import complete, note_damage_found, replace_segments
from logstore.compaction.segment_scan import DamagedSegmentError
from logstore.log_config import DAY_MS, LogConfig, Retention
from logstore.shortening import find_expired_point
from tests.logstore.damage.repairs import give_up, patch_gaps, scrub_log
from tests.logstore.harness.cleaning_harness import begin, clean, commit
from tests.logstore.harness.owner import TOPIC_ID, Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError
from wire.markers import Marker
from wire.record_batch import HEADER_BYTES, RecordBatch, build_batch, check_batches, iterate_batches

START_MS, STEP_MS = 1_798_000_000_000, 60_000
PLAIN = LogConfig(index_interval_bytes=200, retention_ms=DAY_MS)
CONFIGS = {"plain": PLAIN, "compacted": replace(PLAIN, cleanup_policy="compact,delete")}
STARTS = ("running", "clean stop", "crash", "no indexes")
FIELDS = {
    "base_offset": 8, "length": 4, "leader_epoch": 4, "magic": 1, "crc": 4, "attributes": 2, "last_delta": 4,
    "base_time": 8, "max_time": 8, "producer_id": 8, "producer_epoch": 2, "sequence": 4, "count": 4,
}  # fmt: skip
FIELD_AT = [name for name, size in FIELDS.items() for _ in range(size)]
MARKER_TYPE_AT = HEADER_BYTES + 8
"""The byte of a marker's key that says whether it commits."""
REFUSED = "refused"
HISTORY = """
    plain -1 ab, plain -1 c, idempotent 1 d, transaction 2 e, plain -1 c, transaction 3 f, abort 3, commit 2, roll,
    idempotent 1 a, transaction 3 g, clean, checkpoint, transaction 2 h, ahead -1 i, abort 2, plain -1 jk, roll,
    commit 3, transaction 4 l, idempotent 5 m, abort 4, transaction 2 n, transaction 6 o, commit 2, idempotent 1 pq,
    plain -1 r
"""
"""Each step has a kind, a producer id, and a letter for each key. The batch `ahead` is the newest of its segment."""
UNCOMMITTED_KEYS = {b"f", b"h", b"l", b"o"}


class Flip(NamedTuple):
    path: str
    batch: RecordBatch
    at: int
    bit: int

    def __repr__(self) -> str:
        field = FIELD_AT[self.at] if self.at < HEADER_BYTES else "record"
        return f"bit {self.bit} of byte {self.at} ({field}) at offset {self.batch.base_offset}"


def write_history(config: LogConfig, *, ends_checkpointed: bool):
    """Return a running owner, its log, and the batches that its producers have sent or would send next."""
    storage = SimulatedStorage()
    owner = Owner(storage).open(config)
    log, sequences, sent = owner.log(config=config), Counter(), []
    for number, step in enumerate(HISTORY.split(",")):
        kind, producer, keys = [*step.split(), "", ""][:3]
        now_ms, epoch = START_MS + STEP_MS * (number + 2 * (kind == "ahead")) + (kind == "ahead"), 1 + number // 12
        storage.now_ms = max(storage.now_ms, now_ms)
        if keys:
            buffer = _batch(kind, int(producer), keys, sequences[producer], now_ms)
            sequences[producer] += len(keys)
            sent += [bytes(buffer)] * (producer != "-1")
            log.append(buffer, _checked(buffer), leader_epoch=epoch, now_ms=now_ms)
        elif producer:
            log.append_marker(Marker(int(producer), 0, kind == "commit", 0), leader_epoch=epoch, now_ms=now_ms)
        elif kind == "roll":
            log.roll()
        elif kind == "checkpoint" or config.compacts:
            commit(owner, log)
            assert kind == "checkpoint" or clean(log, now_ms=now_ms)
    owner.settle()
    log.advance_high_watermark(log.log_end_offset)
    if ends_checkpointed:
        commit(owner, log)
    return owner, log, [*sent, *(bytes(_batch("idempotent", one, "z", sequences[str(one)], now_ms)) for one in (1, 5))]


def _batch(kind: str, producer_id: int, keys: str, sequence: int, now_ms: int) -> bytearray:
    records = [(key.encode(), b"v", (), now_ms + index) for index, key in enumerate(keys)]
    if producer_id < 0:
        return build_batch(records)
    numbers = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
    return build_batch(records, is_transactional=kind == "transaction", **numbers)


def _checked(buffer):
    return check_batches(buffer, max_batch_bytes=1 << 20)


class Subject:
    """One kind of log after one kind of start."""

    def __init__(self, kind: str, start: str) -> None:
        self.config, self.start = CONFIGS[kind], start
        _, self.intact, self.sent = write_history(self.config, ends_checkpointed=True)
        self.end = self.intact.log_end_offset
        self.files = {one.file.path: one.read_at(one.size_bytes, 0) for one in self.intact.segments}
        self.batches = [(path, batch) for path, data in self.files.items() for batch in iterate_batches(data)]
        self.times = sorted({batch.max_timestamp for _, batch in self.batches})
        owner, _, _ = write_history(self.config, ends_checkpointed=start != "crash")
        storage = owner.directory.storage
        if start != "crash":
            owner.close()
        for path in storage.paths("index") if start == "no indexes" else ():
            storage.unlink(path)
        storage.kill()
        _sync_all(storage.root)
        storage.calls.clear()
        self._disk = pickle.dumps(storage)
        self.expected = cache(lambda operation: dict(operation(self, *self.opened(None))))

    def opened(self, flip: Flip | None):
        running = write_history(self.config, ends_checkpointed=True)[:2] if self.start == "running" else None
        storage = pickle.loads(self._disk) if running is None else running[0].directory.storage
        if flip is not None:
            storage.file(flip.path).live[flip.batch.position + flip.at] ^= 1 << flip.bit
            storage.file(flip.path).sync()
        return running or self.reopened(storage)

    def reopened(self, storage):
        owner = Owner(storage).open(self.config)
        log = owner.directory.logs[TOPIC_ID, 0]
        log.advance_high_watermark(log.log_end_offset)
        return owner, log

    def flips(self) -> list[Flip]:
        """Return the telling bits of each field, raised and lowered, except those that no log can notice by itself."""
        found = (Flip(path, batch, *bit) for path, batch in self.batches for bit in _telling_bits(batch))
        return [flip for flip in found if not self._is_known_limit(flip)]

    def _is_known_limit(self, flip: Flip) -> bool:
        batches, field = [one for _, one in self.batches], FIELD_AT[min(flip.at, HEADER_BYTES - 1)]
        if self.start == "crash" and (field == "leader_epoch" or flip.batch is batches[-1]):
            return True  # an epoch beyond the recovery point, and a last batch, which is taken for a torn write
        if not (self.config.compacts and field == "base_offset"):
            return False
        moved = flip.batch.base_offset ^ (1 << (8 * (7 - flip.at) + flip.bit))
        offsets = range(moved, moved + flip.batch.next_offset - flip.batch.base_offset)
        others = {at for one in batches if one is not flip.batch for at in range(one.base_offset, one.next_offset)}
        return offsets.stop <= self.end and others.isdisjoint(offsets)  # the batch moves within a hole


subject_of = cache(Subject)


def _sync_all(node) -> None:
    node.sync()
    for child in node.live.values() if isinstance(node.live, dict) else ():
        _sync_all(child)


def _telling_bits(batch: RecordBatch) -> Iterator[tuple[int, int]]:
    last_bytes = {name: at for at, name in enumerate(FIELD_AT)}
    for name, at in [*last_bytes.items(), ("max_time", last_bytes["max_time"] - 3)]:
        value = batch.buffer[at]
        lowest = {next((bit for bit in range(8) if value >> bit & 1 == state), 0) for state in (0, 1)}
        bits = {"attributes": (4, 5), "crc": (0,), "base_time": (0,), "count": (0,)}.get(name, sorted(lowest))
        yield from ((at, bit) for bit in bits)
    if batch.is_control:
        yield from ((at, 0) for at in (HEADER_BYTES, MARKER_TYPE_AT, batch.size_bytes - 2))


def _ask(question, *arguments):
    try:
        return question(*arguments)
    except RefusedError:
        return REFUSED


# ---- the operations, which yield their questions and results


def _one_batch(log, offset: int) -> bytes:
    return bytes(log.read(offset, max_bytes=1, upper_offset=log.log_end_offset).data)


def read(subject, owner, log):
    return ((("read", offset), _ask(_one_batch, log, offset)) for offset in reversed(range(subject.end)))


def follow(subject, owner, log):
    return ((("read", offset), _ask(_one_batch, log, offset)) for offset in range(subject.end))


def _visible_keys(log, offset: int):
    """Return the keys of the batch at `offset` that a reader of committed records gets, as `Replica` decides."""
    end = log.readable_end_offset(committed_only=True)
    if offset >= end:
        return REFUSED if log.damaged_from is not None else ()
    got = log.read(offset, max_bytes=1, upper_offset=end)
    aborted = log.aborted_transactions(offset, got.next_offset)
    if aborted and log.may_have_guessed_abort(offset, got.next_offset):
        return REFUSED
    batches = visible_batches(Fetched(got, -1, -1, -1, aborted=aborted))
    keys = tuple(record.key for batch in batches if batch.base_offset <= offset for record in batch.records())
    assert UNCOMMITTED_KEYS.isdisjoint(keys), f"offset {offset} reveals {keys}"
    return keys


def read_committed(subject, owner, log):
    return ((("visible", offset), _ask(_visible_keys, log, offset)) for offset in reversed(range(subject.end)))


def _offset_at(log, time_ms: int):
    found = log.offset_for_timestamp(time_ms, upper_offset=log.high_watermark)
    return found and found.offset


def search(subject, owner, log):
    return ((("search", time_ms), _ask(_offset_at, log, time_ms)) for time_ms in reversed(subject.times))


def find_newest(subject, owner, log):
    yield ("newest", 0), _ask(log.newest_timestamp_ms)


def expire(subject, owner, log):
    for segment in subject.intact.segments:
        for now_ms in (segment.max_timestamp_ms + DAY_MS, segment.max_timestamp_ms + DAY_MS + 1):
            owner.expire(now_ms)
            yield ("start", now_ms), log.log_start_offset


def shorten(subject, owner, log):
    for time_ms in subject.times[:8]:
        point = _ask(partial(find_expired_point, log, Retention(0, -1), time_ms, upper_offset=subject.end))
        yield ("start", time_ms), 0 if point in (None, REFUSED) else point.offset


def retry(subject, owner, log):
    for number, buffer in enumerate(subject.sent):
        try:
            found = log.duplicate_of(_checked(bytearray(buffer)))
            result = found and found.base_offset
        except RefusedError as refused:
            is_final = "SEQUENCE" in refused.code.name or refused.code.name.startswith("INVALID")
            result = refused.code.name if is_final else REFUSED
        yield ("retry", number), result


def compact(subject, owner, log):
    commit(owner, log)
    if (cleaning := _ask(partial(begin, log, now_ms=subject.times[-1]))) in (None, REFUSED):
        return
    try:
        while (done := cleaning.step()) is not None:
            if isinstance(done, CleanedSegment):
                replace_segments(log, cleaning.plan, done)
    except DamagedSegmentError as damaged:
        note_damage_found(log, cleaning.plan, damaged)
    if log.damaged_from is None:
        complete(log, cleaning)
        yield from follow(subject, owner, log)
        yield from read_committed(subject, owner, log)


def _store_all_that_is_derived(owner, log) -> None:
    for derive in (log.newest_timestamp_ms, log.known_producers, log.roll):
        _ask(derive)
    commit(owner, log)
    scrub_log(log)


def repair(subject, owner, log):
    """Repair the log as a follower does. Then everything must be as in the intact log, also after a restart."""
    _store_all_that_is_derived(owner, log)
    if log.stopped_from is not None:
        log.truncate_to(log.stopped_from)
    patch_gaps(log, subject.files)
    with suppress(RefusedError):
        while log.log_end_offset < subject.end:
            log.append_replicated(_one_batch(subject.intact, log.log_end_offset), now_ms=0)
    commit(owner, log)
    for stage in ("repaired", "restarted"):
        for operation in (search, find_newest, read_committed, retry, follow):
            yield from (((stage, *question), result) for question, result in operation(subject, owner, log))
        owner.close()
        owner, log = subject.reopened(owner.directory.storage)


def accept_loss(subject, owner, log):
    """Give the damaged batch up, and abort the open transaction. `_visible_keys` checks that nothing is revealed."""
    _store_all_that_is_derived(owner, log)
    if log.stopped_from is None:
        while log.gaps:
            give_up(owner, log)
        log.append_marker(Marker(6, 0, commits=False, coordinator_epoch=0), leader_epoch=3, now_ms=subject.times[-1])
        for _ in range(2):
            commit(owner, log)
            assert log.last_stable_offset == subject.end + 1
            assert REFUSED not in dict(read_committed(subject, owner, log)).values()
            owner.close()
            owner, log = subject.reopened(owner.directory.storage)
    yield from ()


OPERATIONS = (read, follow, read_committed, search, find_newest, expire, shorten, retry, compact, repair, accept_loss)


def check(subject: Subject, operation, flip: Flip) -> None:
    """Fail unless each result is that of the intact log, or the log has recorded the damage and holds back."""
    expected = subject.expected(operation)
    assert REFUSED not in expected.values()
    owner, log = subject.opened(flip)
    for question, result in operation(subject, owner, log):
        if operation is not repair and log.damaged_from is not None:
            if result == REFUSED or (question[0] == "start" and result < expected[question]):
                continue
            # A gap may hide the start of the open transaction, so that the records of others are read early.
            if question[0] == "visible" and question[1] > subject.intact.last_stable_offset:
                continue
        assert result == expected[question], f"{operation.__name__} {question} after {flip}"
