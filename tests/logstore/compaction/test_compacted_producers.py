"""A producer whose last batch compaction has removed may skip ahead at a new replica, and no other may (S1, S13)."""

import pytest

from logstore.log_config import LogConfig
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit, read_batches
from tests.logstore.harness.idempotent_writes import code_of, idempotent, send
from tests.logstore.harness.owner import TOPIC_ID, Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import ErrorCode
from wire.record_batch import RecordBatch, build_batch

OUT_OF_ORDER = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def keyed(sequence, key=b"k", *, producer_id=7, epoch=0):
    return build_batch([(key, b"v", (), 1000)], producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)


def new_log(config=COMPACT):
    storage = SimulatedStorage()
    owner = Owner(storage).open(config)
    return storage, owner, owner.log(config=config)


def restarted(storage, owner, log, how, config=COMPACT):
    if how == "no restart":
        return log
    if how == "snapshot":
        log.producers.take_snapshot(log.segments, log.log_end_offset)
    owner.settle()
    if how != "scan":
        commit(owner, log)
    storage.kill()
    return Owner(storage).open(config).directory.logs[TOPIC_ID, 0]


def compacted_leader():
    """Return a log that has forgotten producer 7, and has only the first of its three batches left."""
    storage, owner, log = new_log()
    send(log, keyed(0, b"stays"))
    send(log, keyed(1))
    send(log, keyed(2))
    assert log.known_producers().expire(2**60) == 1
    append_keyed(log, [(b"k", b"newer")])
    log.roll()
    commit(owner, log)
    clean(log)
    assert [batch.base_offset for batch in read_batches(log)] == [0, 3]
    return storage, owner, log


def copy_of(leader, how="no restart"):
    storage, owner, log = new_log()
    buffer = b"".join(batch.buffer for batch in read_batches(leader))
    log.append_replicated(buffer, now_ms=0, leader_high_watermark=leader.log_end_offset, leader_epoch=1)
    return restarted(storage, owner, log, how)


@pytest.mark.parametrize("how", ["no restart", "scan", "replay", "snapshot"])
@pytest.mark.parametrize("epoch", [0, 2])
def test_forgotten_producer_skips_ahead_once_at_a_new_replica(how, epoch):
    log = copy_of(compacted_leader()[2], how)
    assert send(log, keyed(0, b"stays")).is_duplicate
    assert code_of(log, keyed(3, epoch=epoch), keyed(5, epoch=epoch)) == OUT_OF_ORDER
    assert send(log, keyed(3, epoch=epoch)).base_offset == 4
    assert send(log, keyed(3, epoch=epoch)).is_duplicate
    assert [code_of(log, keyed(sequence, epoch=epoch)) for sequence in (2, 5)] == [OUT_OF_ORDER] * 2


def test_s1_skipping_producer_overtakes_no_refused_batch():
    log = copy_of(compacted_leader()[2])
    log.known_producers().note_refused(RecordBatch(keyed(3), 0))
    assert code_of(log, keyed(4)) == ErrorCode.NOT_ENOUGH_REPLICAS
    assert [send(log, keyed(sequence)).base_offset for sequence in (3, 4)] == [4, 5]


@pytest.mark.parametrize("how", ["no restart", "scan", "replay"])
def test_s1_producer_that_has_written_after_the_last_hole_skips_nothing(how):
    leader = compacted_leader()[2]
    send(leader, keyed(0, producer_id=8))
    assert code_of(copy_of(leader, how), keyed(2, producer_id=8)) == OUT_OF_ORDER


@pytest.mark.parametrize("how", ["no restart", "snapshot"])
def test_s1_producer_skips_nothing_at_a_replica_that_has_seen_every_batch(how):
    storage, owner, log = compacted_leader()
    send(log, keyed(0, producer_id=6))
    assert code_of(restarted(storage, owner, log, how), keyed(2, producer_id=6)) == OUT_OF_ORDER


def test_s1_producer_skips_nothing_in_a_log_that_only_lacks_its_beginning():
    storage, owner, log = new_log(LogConfig())
    log.truncate_fully_and_start_at(500)
    send(log, idempotent(77))
    assert code_of(restarted(storage, owner, log, "snapshot", LogConfig()), idempotent(79)) == OUT_OF_ORDER
