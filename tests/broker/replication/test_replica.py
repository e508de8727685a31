"""A replica acknowledges and shows records only when they are safe, and reports unknown outcomes as unknown."""

import asyncio
import contextlib
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from broker.async_purgatory import AsyncPurgatory
from broker.clock import SystemClock
from broker.errors import ExpectedOffsetError, IsolatedLeaderError, OutcomeUnknownError
from broker.record_deletion import delete_records
from broker.replication.leader import FOLLOWER_GONE_MS
from broker.replication.leader_sync_wait import wait_for_leader_syncs
from broker.replication.replica import ACKS_ALL, ACKS_LEADER, Replica
from broker.replication.replica_context import ReplicaContext
from logstore.flusher import Flusher
from logstore.log_answers import OffsetOutOfRangeError
from logstore.log_config import LogConfig
from logstore.log_directory import LogDirectory
from logstore.storage import PosixStorage
from metadata.image import Image
from metadata.image import Partition as PartitionState
from tests.logstore.harness.transaction_harness import end, send
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch, iterate_batches

BROKER = 1


class Disk:
    """A thread pool whose syncs are run by the test."""

    def __init__(self) -> None:
        self.waiting: list[Callable[[], object]] = []

    def submit(self, task: Callable[[], object]) -> "Disk":
        self.waiting.append(task)
        return self

    def result(self) -> None:
        self.sync()

    def sync(self) -> None:
        while self.waiting:
            self.waiting.pop(0)()


class FailingStorage(PosixStorage):
    """A disk whose writes or reads can fail."""

    def __init__(self) -> None:
        self.fails = self.fails_to_read = False

    def pwrite(self, handle: int, data: bytes, position: int, /) -> int:  # type: ignore[override] # a method here
        if self.fails:
            raise OSError(5, "Input/output error")
        return PosixStorage.pwrite(handle, data, position)

    def pread(self, handle: int, size_bytes: int, position: int, /) -> bytes:  # type: ignore[override] # a method here
        if self.fails_to_read:
            raise OSError(5, "Input/output error")
        return PosixStorage.pread(handle, size_bytes, position)

    @contextlib.contextmanager
    def unreadable(self) -> "Iterator[None]":
        self.fails_to_read = True
        yield
        self.fails_to_read = False


class PassingClock(SystemClock):
    """A clock that the test can advance."""

    passed_ms = 0

    def monotonic_ms(self) -> float:
        return super().monotonic_ms() + self.passed_ms


class Partition:
    """One replica in a real log directory with a disk that syncs on demand."""

    def __init__(self, directory: LogDirectory, disk: Disk, storage: FailingStorage, purgatory: AsyncPurgatory) -> None:
        self.disk = disk
        self.purgatory = purgatory
        self.storage = storage
        self.log = directory.create_log(uuid.uuid4(), "pay", 0, LogConfig())
        self.clock = PassingClock()
        self.is_up_to_date = self.has_live_session = True
        self.wanting: list[Replica] = []
        self.damaged: list[Replica] = []
        context = ReplicaContext(
            broker_id=BROKER,
            clock=self.clock,
            purgatory=purgatory,
            lag_time_max_ms=30_000,
            epoch_in_service={2: 20, 3: 30}.get,
            on_in_sync_change_wanted=self.wanting.append,
            on_follower_disconnected=lambda _: None,
            on_damage=self.damaged.append,
            is_up_to_date=lambda: self.is_up_to_date,
            has_live_session=lambda: self.has_live_session,
        )
        self.replica = Replica(self.log, context)

    def lead(self, leader_epoch: int = 1, **state: Any) -> Replica:
        self.replica.lead(led_by_us(leader_epoch=leader_epoch, **state), min_in_sync_replicas=2)
        return self.replica


def led_by_us(**state: Any) -> PartitionState:
    """A partition led by this broker, with no other replica unless `state` has some."""
    one = {"replicas": (BROKER,), "in_sync_replicas": (BROKER,), "leader": BROKER, "leader_broker_epoch": 10}
    return PartitionState(**(one | state))


@pytest.fixture
async def partition(tmp_path: Path) -> "Iterator[Partition]":
    disk, storage = Disk(), FailingStorage()
    flusher = Flusher(submit=disk.submit, post=lambda task: task(), on_failure=lambda _: None)
    directory = LogDirectory(str(tmp_path / "data"), storage=storage, flusher=flusher, reserved_bytes=0)
    directory.open()
    purgatory = AsyncPurgatory(asyncio.get_running_loop())
    yield Partition(directory, disk, storage, purgatory)
    storage.fails = False
    disk.sync()
    purgatory.close()
    directory.close()


def batch(*values: bytes) -> bytearray:
    return build_batch([(None, value, (), 1_000) for value in values])


def values_of(data: bytes | memoryview) -> list[bytes | None]:
    return [record.value for batch in iterate_batches(data) for record in batch.records()]


async def test_s2_acks_all_is_answered_after_the_sync_and_not_before(partition: Partition) -> None:
    replica = partition.lead()
    sending = asyncio.create_task(replica.append(batch(b"a", b"b"), acks=ACKS_ALL, timeout_ms=10_000))
    await asyncio.sleep(0)
    assert not sending.done()
    assert replica.high_watermark == 0
    partition.disk.sync()
    assert (await sending).base_offset == 0
    assert replica.high_watermark == 2


async def test_s12_an_unsynced_record_is_acknowledged_at_acks_1_but_not_yet_readable(partition: Partition) -> None:
    replica = partition.lead()
    assert (await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)).base_offset == 0
    assert bytes((await replica.fetch(0, max_bytes=1000)).slice.data) == b""
    partition.disk.sync()
    assert values_of((await replica.fetch(0, max_bytes=1000)).slice.data) == [b"a"]


async def test_a_reader_of_the_log_end_waits_for_the_leaders_sync(partition: Partition) -> None:
    """S2, S12: the record is acknowledged and not readable yet, and the next request must find it."""
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    assert (replica.high_watermark, replica.end_once_synced) == (0, 1)
    asking = asyncio.create_task(wait_for_leader_syncs([replica], partition.purgatory))
    await asyncio.sleep(0)
    assert not asking.done()
    partition.disk.sync()
    await asking
    assert replica.high_watermark == 1
    await replica.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0)
    await wait_for_leader_syncs([replica], partition.purgatory, timeout_s=0.001)
    asking = asyncio.create_task(wait_for_leader_syncs([replica], partition.purgatory))
    await asyncio.sleep(0)
    replica.resign()
    await asyncio.wait_for(asking, 20)


async def test_s15_a_write_that_times_out_is_unknown_and_may_be_committed_later(partition: Partition) -> None:
    replica = partition.lead()
    with pytest.raises(OutcomeUnknownError, match="timeout=5 ms") as unknown:
        await replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=5)
    assert unknown.value.code == ErrorCode.REQUEST_TIMED_OUT
    partition.disk.sync()
    assert replica.high_watermark == 1


async def test_s15_a_leader_that_may_be_deposed_refuses_writes_with_a_retriable_error(partition: Partition) -> None:
    """Its successor may have the records that are missing here, so a sequence error or 409 would be wrong."""
    replica = partition.lead()
    sent = build_batch([(None, b"a", (), 1_000)], producer_id=5, producer_epoch=0, base_sequence=0)
    await replica.append(sent, acks=ACKS_LEADER, timeout_ms=0)
    after_a_gap = build_batch([(None, b"c", (), 1_000)], producer_id=5, producer_epoch=0, base_sequence=2)
    with pytest.raises(RefusedError) as refused:
        await replica.append(after_a_gap, acks=ACKS_ALL, timeout_ms=0)
    assert refused.value.code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    partition.is_up_to_date = False
    for refused_append in ({"buffer": after_a_gap}, {"buffer": batch(b"x"), "expected_offset": 7}):
        with pytest.raises(RefusedError, match="may not lead pay-0 any more") as refused:
            await replica.append(**refused_append, acks=ACKS_ALL, timeout_ms=0)
        assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert not isinstance(refused.value, ExpectedOffsetError)
    assert replica.log.log_end_offset == 1


async def test_a_leader_that_may_be_deposed_does_not_refuse_a_copy_by_its_own_end(partition: Partition) -> None:
    """Before metadata version 5 nothing confirms a leader, so its session must count."""
    replica = partition.lead()
    replica.log.config = LogConfig(mirror_source="elsewhere")
    with pytest.raises(ExpectedOffsetError):
        await replica.append_copied(bytearray(), [], expected_offset=7, timeout_ms=0)
    partition.is_up_to_date = False
    with pytest.raises(RefusedError, match="may not lead pay-0 any more"):
        await replica.append_copied(bytearray(), [], expected_offset=7, timeout_ms=0)


async def test_an_empty_copy_reports_the_end_only_if_the_leader_is_confirmed(partition: Partition, monkeypatch) -> None:
    replica = partition.lead()
    replica.log.config = LogConfig(mirror_source="elsewhere")
    assert await replica.append_copied(bytearray(), [], expected_offset=0, timeout_ms=0) == 0
    deposed = RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "deposed")
    monkeypatch.setattr(Replica, "confirm", AsyncMock(side_effect=deposed))
    with pytest.raises(RefusedError, match="deposed"):
        await replica.append_copied(bytearray(), [], expected_offset=0, timeout_ms=0)


async def test_t1_a_damaged_log_reports_aborts_only_if_no_other_replica_is_in_sync(partition: Partition) -> None:
    """It counts a transaction as aborted whose commit may lie in the damaged part."""
    send(partition.log, 5, b"a")
    end(partition.log, 5, commits=False)
    partition.disk.sync()
    replica = partition.lead()
    partition.log.stopped_from = 2
    assert replica.fetch_now(0, max_bytes=1000, committed_only=True).aborted
    partition.lead(2, replicas=(1, 2), in_sync_replicas=(1, 2))
    with pytest.raises(RefusedError, match="ask its next leader"):
        replica.fetch_now(0, max_bytes=1000, committed_only=True)


@pytest.mark.parametrize("trouble", ["no leader yet", "too few replicas", "full disk"])
async def test_s1_no_batch_overtakes_a_refused_one_of_a_producer_that_the_log_may_have_forgotten(
    partition: Partition, trouble: str
) -> None:
    """librdkafka takes the success of the second batch for that of both."""
    replica, log = partition.replica, partition.log
    log.known_producers().accept_unknown_producers()  # as after compaction

    def append(sequence: int) -> int:
        sent = build_batch([(None, b"a", (), 1_000)], producer_id=5, producer_epoch=0, base_sequence=sequence)
        return replica.append_now(sent, acks=ACKS_ALL).base_offset

    if trouble != "no leader yet":
        partition.lead(replicas=(BROKER, 2) if trouble == "too few replicas" else (BROKER,))
    log.disk.reserved_bytes = 2**62 if trouble == "full disk" else 0
    with pytest.raises(RefusedError):
        append(7)
    log.disk.reserved_bytes = 0
    partition.lead(2)
    with pytest.raises(RefusedError, match="base_sequence 7 was refused before it"):
        append(8)
    assert [append(7), append(8)] == [0, 1]
    log.known_producers().expire(2**62)
    assert append(9) == 2


@pytest.mark.parametrize(("epoch", "first"), [(0, 1), (1, 0)], ids=["same epoch", "new epoch"])
async def test_s13_the_batches_in_flight_behind_a_refused_one_get_an_error_that_clients_simply_retry(
    partition: Partition, monkeypatch: pytest.MonkeyPatch, epoch: int, first: int
) -> None:
    """After OUT_OF_ORDER_SEQUENCE_NUMBER librdkafka renumbers its unanswered batches, and so writes some twice."""
    replica = partition.lead()

    def send(sequence: int, epoch: int = epoch) -> ErrorCode:
        sent = build_batch([(None, b"a", (), 1_000)], producer_id=5, producer_epoch=epoch, base_sequence=sequence)
        try:
            replica.append_now(sent, acks=ACKS_ALL)
        except RefusedError as refused:
            return refused.code
        return ErrorCode.NONE

    monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)  # every write looks at the free space
    assert send(0, epoch=0) == ErrorCode.NONE
    in_flight = range(first, first + 5)
    partition.log.disk.reserved_bytes = 2**62
    for _ in range(3):
        codes = [send(sequence) for sequence in in_flight]
        assert codes == [ErrorCode.KAFKA_STORAGE_ERROR, *[ErrorCode.NOT_ENOUGH_REPLICAS] * 4]
    partition.log.disk.reserved_bytes = 0
    # A producer that has given the first batch up must learn of the gap.
    assert send(first + 1) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert [send(sequence) for sequence in in_flight] == [ErrorCode.NONE] * 5
    assert send(first + 6) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


async def test_s15_a_batch_that_was_written_is_not_refused_when_it_is_sent_again(partition: Partition) -> None:
    """Even if the topic's settings or the clock have changed and would now refuse it."""
    replica = partition.lead()
    sent = build_batch([(None, b"a", (), 1_000)], producer_id=5, producer_epoch=0, base_sequence=0)
    await replica.append(bytearray(sent), acks=ACKS_LEADER, timeout_ms=0)
    replica.log.config = LogConfig(message_timestamp_before_max_ms=0)
    again = await replica.append(bytearray(sent), acks=ACKS_LEADER, timeout_ms=0)
    assert (again.is_duplicate, again.base_offset) == (True, 0)
    with pytest.raises(RefusedError) as refused:
        await replica.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0)
    assert refused.value.code == ErrorCode.INVALID_TIMESTAMP


async def test_s12_a_leader_that_may_be_deposed_does_not_answer_offset_out_of_range(partition: Partition) -> None:
    """The consumer may have read the longer log of its successor, and would reset its offset."""
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    with pytest.raises(OffsetOutOfRangeError):
        await replica.fetch(5, max_bytes=1000)
    partition.is_up_to_date = False
    with pytest.raises(RefusedError, match="may not lead pay-0 any more") as refused:
        await replica.fetch(5, max_bytes=1000)
    assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert bytes((await replica.fetch(0, max_bytes=1000)).slice.data) == b"", "its records stay readable"


async def test_s7_a_leader_that_may_be_deposed_refuses_writes_and_fails_waiting_ones(partition: Partition) -> None:
    """It reaches neither the controller nor its follower."""
    replica = partition.lead(replicas=(BROKER, 2), in_sync_replicas=(BROKER, 2))
    waiting = asyncio.create_task(replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=60_000))
    reading = asyncio.create_task(replica.fetch(0, max_bytes=1000, timeout_ms=600_000))
    await asyncio.sleep(0)
    partition.has_live_session = False
    assert not replica.is_isolated, "its follower fetched recently"
    partition.clock.passed_ms += 7_000
    assert replica.is_isolated
    for acks in (ACKS_ALL, ACKS_LEADER):
        with pytest.raises(RefusedError, match="does not reach the controller") as refused:
            replica.append_now(batch(b"b"), acks=acks)
        assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert replica.log.log_end_offset == 1
    with pytest.raises(RefusedError, match="nothing was deleted") as refused:
        await delete_records(replica, 0, image=Image, purgatory=partition.purgatory, timeout_s=0)
    assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    replica.end_waits()
    with pytest.raises(OutcomeUnknownError) as unknown:
        await waiting
    assert unknown.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    for read in (reading, replica.fetch(0, max_bytes=1000)):
        with pytest.raises(IsolatedLeaderError):  # L6: the next leader may have more
            await read
    partition.has_live_session = True
    assert replica.append_now(batch(b"b"), acks=ACKS_LEADER).base_offset == 1


async def test_a_leader_without_other_in_sync_replicas_accepts_writes_without_the_controller(
    partition: Partition,
) -> None:
    """No other broker can be elected."""
    partition.has_live_session = False
    replica = partition.lead(replicas=(BROKER, 2))
    partition.clock.passed_ms += 60_000
    assert replica.append_now(batch(b"a"), acks=ACKS_LEADER).base_offset == 0


async def test_s7_a_write_whose_replica_is_lost_before_the_sync_is_unknown(partition: Partition) -> None:
    replica = partition.lead()
    sending = asyncio.create_task(replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=10_000))
    await asyncio.sleep(0)
    replica.abandon()
    with pytest.raises(OutcomeUnknownError, match="may or may not"):
        await sending
    partition.disk.sync()
    assert replica.high_watermark == 0, "only a leader commits"


async def test_s7_a_write_succeeds_when_the_next_leader_has_committed_it(partition: Partition) -> None:
    replica = partition.lead()
    sending = asyncio.create_task(replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=10_000))
    await asyncio.sleep(0)
    replica.resign()
    partition.disk.sync()
    await asyncio.sleep(0)
    assert not sending.done()
    replica.advance_high_watermark(1)
    assert (await sending).base_offset == 0


async def test_s7_a_write_that_the_next_leader_lacks_is_truncated_and_unknown(partition: Partition) -> None:
    replica = partition.lead()
    sending = asyncio.create_task(replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=10_000))
    await asyncio.sleep(0)
    replica.resign()
    replica.truncate_to(0)
    with pytest.raises(OutcomeUnknownError, match="may or may not"):
        await sending


async def test_s4_records_have_the_leader_epoch_in_which_they_were_appended(partition: Partition) -> None:
    replica = partition.lead(3)
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    partition.lead(4)
    await replica.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    data = (await replica.fetch(0, max_bytes=1000)).slice.data
    assert [(b.base_offset, b.partition_leader_epoch) for b in iterate_batches(data)] == [(0, 3), (1, 4)]
    assert replica.leader_epoch == 4


async def test_a_replica_that_does_not_lead_refuses_and_names_the_partition(partition: Partition) -> None:
    for attempt in (
        partition.replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=0),
        partition.replica.fetch(0, max_bytes=1),
    ):
        with pytest.raises(RefusedError, match="pay-0") as refused:
            await attempt
        assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_a_conditional_append_at_another_offset_writes_nothing(partition: Partition) -> None:
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0, expected_offset=0)
    with pytest.raises(ExpectedOffsetError) as refused:
        await replica.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0, expected_offset=0)
    assert refused.value.log_end_offset == 1
    assert partition.log.log_end_offset == 1


async def test_a_repeated_conditional_append_gets_its_first_answer(partition: Partition) -> None:
    """S13: the condition held for the first append."""
    replica = partition.lead()
    for is_duplicate in (False, True):
        sent = build_batch([(None, b"a", (), 1_000)], producer_id=5, producer_epoch=0, base_sequence=0)
        appended = await replica.append(sent, acks=ACKS_LEADER, timeout_ms=0, expected_offset=0)
        assert (appended.base_offset, appended.last_offset, appended.is_duplicate) == (0, 0, is_duplicate)
    assert partition.log.log_end_offset == 1


async def test_a_corrupt_batch_is_refused_and_writes_nothing(partition: Partition) -> None:
    replica = partition.lead()
    damaged = batch(b"a")
    damaged[-1] ^= 1
    with pytest.raises(RefusedError) as refused:
        await replica.append(damaged, acks=ACKS_LEADER, timeout_ms=0)
    assert refused.value.code == ErrorCode.CORRUPT_MESSAGE
    assert partition.log.log_end_offset == 0


async def test_s18_a_leader_reports_damage_that_any_reader_found(partition: Partition) -> None:
    """Here a search by timestamp. Without the report the partition would keep a leader that refuses writes."""
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    with partition.storage.unreadable(), pytest.raises(RefusedError):
        replica.offset_for_timestamp(1_000)
    with pytest.raises(RefusedError) as refused:
        await replica.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0)
    assert refused.value.code == ErrorCode.KAFKA_STORAGE_ERROR
    assert partition.damaged == [replica]


async def test_a_long_poll_ends_with_the_first_new_record(partition: Partition) -> None:
    replica = partition.lead()
    polling = asyncio.create_task(replica.fetch(0, max_bytes=1000, timeout_ms=10_000))
    await asyncio.sleep(0)
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    assert not polling.done()
    partition.disk.sync()
    assert values_of((await polling).slice.data) == [b"a"]


async def test_a_long_poll_waits_for_min_bytes_but_not_beyond_its_timeout(partition: Partition) -> None:
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    fetched = await replica.fetch(0, max_bytes=10_000, min_bytes=5_000, timeout_ms=5)
    assert values_of(fetched.slice.data) == [b"a"]
    polling = asyncio.create_task(replica.fetch(0, max_bytes=10_000, min_bytes=5_000, timeout_ms=10_000))
    await asyncio.sleep(0)
    await replica.append(batch(b"b" * 6_000), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    assert values_of((await polling).slice.data) == [b"a", b"b" * 6_000]


async def test_a_fetch_with_min_bytes_above_max_bytes_does_not_wait(partition: Partition) -> None:
    replica = partition.lead()
    for _ in range(3):
        await replica.append(batch(b"x" * 400), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    for min_bytes in (1_000, 50_000):
        fetched = await asyncio.wait_for(replica.fetch(0, max_bytes=1_000, min_bytes=min_bytes, timeout_ms=60_000), 20)
        assert len(values_of(fetched.slice.data)) == 2, "the third batch does not fit"


async def test_a_fetch_does_not_wait_at_the_end_of_a_segment(partition: Partition) -> None:
    replica = partition.lead()
    for _ in range(3):
        await replica.append(batch(b"x" * 400), acks=ACKS_LEADER, timeout_ms=0)
        partition.log.roll()
    partition.disk.sync()
    fetched = await asyncio.wait_for(replica.fetch(0, max_bytes=5_000, min_bytes=5_000, timeout_ms=60_000), 20)
    assert len(values_of(fetched.slice.data)) == 1


async def test_a_long_poll_is_refused_when_the_leader_changes(partition: Partition) -> None:
    replica = partition.lead()
    polling = asyncio.create_task(replica.fetch(0, max_bytes=1000, timeout_ms=10_000))
    await asyncio.sleep(0)
    replica.resign()
    with pytest.raises(RefusedError) as refused:
        await polling
    assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.parametrize("offset", [-1, 2])
async def test_an_offset_out_of_range_is_answered_with_both_bounds(partition: Partition, offset: int) -> None:
    replica = partition.lead()
    await replica.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=0)
    partition.disk.sync()
    with pytest.raises(OffsetOutOfRangeError) as refused:
        await replica.fetch(offset, max_bytes=1000)
    assert (refused.value.earliest, refused.value.latest) == (0, 1)


async def test_s19_a_write_with_a_disk_error_is_unknown_and_not_refused(partition: Partition) -> None:
    replica = partition.lead()
    partition.storage.fails = True
    with pytest.raises(OutcomeUnknownError) as unknown:
        await replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=100)
    assert unknown.value.code == ErrorCode.KAFKA_STORAGE_ERROR


async def test_l1_a_second_disconnected_follower_leaves_right_after_the_first(partition: Partition) -> None:
    """Otherwise writers would wait for it for up to half the lag time, for example when a rack loses power."""
    members = {"replicas": (BROKER, 2, 3), "in_sync_replicas": (BROKER, 2, 3)}
    replica = partition.lead(**members)
    replica.on_follower_left(2, is_disconnected=True)
    partition.clock.passed_ms += 100
    replica.on_follower_left(3, is_disconnected=True)
    partition.clock.passed_ms += FOLLOWER_GONE_MS - 50
    first = replica.wanted_in_sync_change()
    assert first is not None
    assert [broker_id for broker_id, _ in first.in_sync_replicas] == [BROKER, 3]
    partition.clock.passed_ms += 50
    assert replica.wanted_in_sync_change() is None, "one change at a time"
    partition.wanting.clear()
    partition.lead(**members | {"in_sync_replicas": (BROKER, 3), "partition_epoch": 1})
    assert partition.wanting == [replica]
    second = replica.wanted_in_sync_change()
    assert second is not None
    assert [broker_id for broker_id, _ in second.in_sync_replicas] == [BROKER]
