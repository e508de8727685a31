"""Followers copy their leader's log through errors and restarts, and acknowledge only synced records."""

import asyncio
import errno
import threading
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec import structs

from broker.errors import OutcomeUnknownError
from broker.replication.divergence import ReplicaLog
from broker.replication.fetch_session import FetchSession
from broker.replication.fetcher import (
    FETCH_VERSION,
    SHORT_POLL_MS,
    STALE_POLL_S,
    LeaderFetcher,
)
from broker.replication.follower import FetchPosition, PartitionFollower
from broker.replication.leader_connection import open_connection
from broker.replication.replica import ACKS_ALL, ACKS_LEADER
from broker.replication.round_size import GATHER_MS, GATHERED_BYTES_MAX
from broker.steps import STEP_BYTES
from metadata.delta import Delta
from metadata.image import Endpoint, Image
from tests.broker.replication.brokers import (
    CLUSTER_ID,
    SYNC_THREADS,
    TOPIC_ID,
    batch,
    brokers,
    flip_a_bit,
    state_of,
    values_of,
)
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.fetch import FetchRequest, FetchResponse

LONG_POLL: Final[dict[str, Any]] = {"max_wait_ms": 60_000, "reconnect_ms": 60_000}


@pytest.mark.ci
async def test_s2_acks_all_is_answered_when_every_in_sync_replica_has_synced_the_record(tmp_path: Path) -> None:
    async with brokers(tmp_path) as (one, two, three):
        state = state_of((1, 2, 3))
        leader = one.lead(state)
        followers = [broker.follow(one, state) for broker in (two, three)]
        appended = await leader.append(batch(b"a", b"b"), acks=ACKS_ALL, timeout_ms=20_000)
        assert appended.base_offset == 0
        assert leader.high_watermark == 2
        for follower in followers:
            assert follower.log.synced_end_offset == 2, "S2: synced before it was acknowledged"
            assert values_of(follower) == [b"a", b"b"]
        await leader.append(batch(b"c"), acks=ACKS_ALL, timeout_ms=20_000)
        await until(lambda: all(follower.high_watermark == 3 for follower in followers))


@pytest.mark.ci
async def test_one_request_fetches_many_partitions(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        for partition in range(20):
            one.lead(state, partition)
            two.follow(one, state, partition)
        await until(lambda: any(len(asked.topics[0].partitions) == 20 for asked in one.listener.asked))
        sends = [
            one.replica(partition).append(batch(b"x%d" % partition), acks=ACKS_ALL, timeout_ms=20_000)
            for partition in range(20)
        ]
        await asyncio.gather(*sends)
        assert [values_of(two.replica(p)) for p in range(20)] == [[b"x%d" % p] for p in range(20)]


async def test_a_partition_is_not_named_again_for_a_new_high_watermark(tmp_path: Path, monkeypatch) -> None:
    named, want = [], FetchSession.want
    monkeypatch.setattr(FetchSession, "want", lambda *given: (named.append(given), want(*given)))
    async with brokers(tmp_path, max_wait_ms=20) as (one, two, three):
        state = state_of((1, 2, 3))
        leader, follower = one.lead(state), two.follow(one, state)
        await leader.append(batch(b"a"), acks=ACKS_LEADER, timeout_ms=20_000)

        def offsets_named() -> list[int]:
            return [position.fetch_offset for session, _, position in named if session is named[0][0]]

        await until(lambda: 1 in offsets_named())
        three.follow(one, state)
        await until(lambda: follower.high_watermark == 1)
        await leader.append(batch(b"b"), acks=ACKS_ALL, timeout_ms=20_000)
        assert values_of(follower) == [b"a", b"b"], "S11: the position that was not named again is still in flight"
        assert offsets_named().count(1) == 1


@pytest.mark.parametrize(
    ("batches", "value_bytes", "gathers"), [(1, 10, False), (3, 10, True), (2, GATHERED_BYTES_MAX // 2, False)]
)
async def test_only_the_fetch_after_a_small_backlog_waits_for_as_many_bytes(
    tmp_path: Path, batches: int, value_bytes: int, *, gathers: bool
) -> None:
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        state = state_of((1, 2))
        leader = one.lead(state)
        for _ in range(batches):
            leader.append_now(batch(bytes(value_bytes)), acks=ACKS_LEADER)
        two.follow(one, state)

        def waits() -> list[tuple[int, int]]:
            later = [asked for asked in one.listener.asked if asked.topics[0].partitions[0].fetch_offset]
            return [(asked.min_bytes, asked.max_wait_ms) for asked in later]

        await until(lambda: (1, 60_000) in waits())
        assert waits() == [(leader.log.size_bytes, GATHER_MS)] * gathers + [(1, 60_000)]


@pytest.mark.parametrize("first_timeout_s", [100, 1000])
async def test_each_request_has_its_own_time_and_closes_the_connection_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_timeout_s: float
) -> None:
    async with brokers(tmp_path, 1) as (one,):
        loop = asyncio.get_running_loop()
        time = loop.time

        async def skip_to(seconds: float) -> None:
            monkeypatch.setattr(loop, "time", lambda: time() + seconds)
            for _ in range(5):
                await asyncio.sleep(0)

        connection = await open_connection(one.listener.listeners["PLAINTEXT"], client_id="c", leader_id=1, tls=None)
        ask = partial(connection.ask, ApiKey.FETCH, FETCH_VERSION, FetchRequest())
        await ask(timeout_s=first_timeout_s)
        one.listener.may_answer.clear()
        await skip_to(60)
        second = asyncio.ensure_future(ask(timeout_s=100))
        await until(lambda: len(one.listener.asked) == 2)
        await skip_to(101)
        assert not second.done()
        await skip_to(161)
        with pytest.raises(TimeoutError, match="no response within 100 s"):
            second.result()
        with pytest.raises(ConnectionResetError):
            await ask(timeout_s=100)


async def test_a_follower_connects_again_when_its_leader_returns(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        leader, follower = one.lead(state), two.follow(one, state)
        await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        await one.listener.close()
        await leader.append(batch(b"b"), acks=ACKS_LEADER, timeout_ms=0)
        await one.listener.open()
        await leader.append(batch(b"c"), acks=ACKS_ALL, timeout_ms=20_000)
        assert values_of(follower) == [b"a", b"b", b"c"]


async def test_s5_an_old_leader_truncates_records_that_the_new_one_never_had(tmp_path: Path) -> None:
    async with brokers(tmp_path) as (one, two, three):
        first = state_of((1, 2, 3))
        one.lead(first)
        for broker in (two, three):
            broker.follow(one, first)
        await one.replica().append(batch(b"kept"), acks=ACKS_ALL, timeout_ms=20_000)
        for broker in (two, three):
            broker.fetchers.unfollow((TOPIC_ID, 0))
        await one.replica().append(batch(b"lost"), acks=ACKS_LEADER, timeout_ms=0)
        second = state_of((1, 2, 3), leader=2, leader_epoch=2, in_sync_replicas=(2, 3), partition_epoch=1)
        leader = two.lead(second)
        three.follow(two, second)
        await leader.append(batch(b"new"), acks=ACKS_ALL, timeout_ms=20_000)
        one.follow(two, second)
        await until(lambda: values_of(one.replica()) == [b"kept", b"new"])
        assert values_of(leader) == values_of(three.replica()) == [b"kept", b"new"]


async def test_l6_a_write_does_not_wait_at_a_former_leader_that_does_not_reach_the_next_one(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        leader = one.lead(state_of((1, 2)))
        writing = asyncio.ensure_future(leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=600_000))
        await until(lambda: leader.log.synced_end_offset == 1)
        await two.listener.close()
        one.follow(two, state_of((1, 2), leader=2, leader_epoch=2, partition_epoch=1))
        with pytest.raises(OutcomeUnknownError, match="no longer leads"):
            await asyncio.wait_for(writing, 20)


@pytest.mark.ci
async def test_s8_the_leader_asks_to_add_a_replica_that_has_caught_up(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2), in_sync_replicas=(1,))
        leader = one.lead(state, min_in_sync_replicas=1)
        for n in range(100):
            await leader.append(batch(b"%d" % n), acks=ACKS_ALL, timeout_ms=20_000)
        two.follow(one, state)
        await until(lambda: one.wanting)
        change = leader.wanted_in_sync_change()
        assert change is not None
        assert change.in_sync_replicas == ((1, 10), (2, 20))
        assert two.replica().log.synced_end_offset == 100


async def test_without_enough_in_sync_replicas_a_write_is_refused_and_not_appended(tmp_path: Path) -> None:
    async with brokers(tmp_path, 1) as (one,):
        leader = one.lead(state_of((1, 2, 3), in_sync_replicas=(1,)))
        with pytest.raises(RefusedError) as refused:
            await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        assert refused.value.code == ErrorCode.NOT_ENOUGH_REPLICAS
        assert leader.log.log_end_offset == 0


async def test_a_wiped_follower_starts_at_the_leaders_log_start(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2), in_sync_replicas=(1,))
        leader = one.lead(state, min_in_sync_replicas=1)
        for n in range(10):
            await leader.append(batch(b"%d" % n), acks=ACKS_ALL, timeout_ms=20_000)
        leader.log.delete_records_before(7)
        follower = two.follow(one, state)
        await until(lambda: follower.log.log_end_offset == 10)
        await until(lambda: follower.log.log_start_offset == 7)
        assert values_of(follower) == [b"7", b"8", b"9"]


@pytest.mark.ci
async def test_a_follower_copies_records_while_its_new_starts_are_stored(tmp_path: Path, monkeypatch) -> None:
    async with brokers(tmp_path, 2, max_wait_ms=20) as (one, two):
        state = state_of((1, 2))
        leaders = [one.lead(state, partition) for partition in range(12)]
        logs = [two.follow(one, state, partition).log for partition in range(12)]
        for each in leaders:  # one by one, so that the partitions return to the fetch session in this order
            await each.append(batch(b"a", b"b"), acks=ACKS_ALL, timeout_ms=20_000)
        await until(lambda: all(log.high_watermark == 2 for log in logs))
        held, request = [], logs[0].disk.request_checkpoint
        monkeypatch.setattr(logs[0].disk, "request_checkpoint", held.append)
        for leader in leaders:
            leader.log.delete_records_before(1)
            leader.announce_start()
        for leader in leaders * 2:
            await leader.append(batch(b"c"), acks=ACKS_ALL, timeout_ms=20_000)
        assert (len(held), {log.log_start_offset for log in logs}) == (12, {0})
        monkeypatch.undo()
        held.pop()(OSError(errno.ENOSPC, "this start must be tried again"))
        for waiter in held:
            request(waiter)
        await until(lambda: all(log.log_start_offset == 1 for log in logs))


@pytest.mark.parametrize("poll_age_s", [0, 2 * STALE_POLL_S], ids=["sent just now", "long under way"])
async def test_a_new_partition_does_not_wait_for_the_end_of_a_long_poll(tmp_path: Path, poll_age_s: float) -> None:
    """Otherwise the first acks=all writes to a new topic take as long as replica.fetch.wait.max.ms."""
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        state = state_of((1, 2))
        for partition in (0, 1):
            one.lead(state, partition)
        two.follow(one, state, 0)
        await until(lambda: one.listener.asked)
        await asyncio.sleep(poll_age_s)  # sleeps: the poll must be a long one
        two.follow(one, state, 1)
        await one.replica(1).append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)


async def test_a_partition_whose_log_end_becomes_durable_does_not_wait_for_a_long_poll(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        first, second = state_of((2, 1)), state_of((1, 2), leader_epoch=2)
        disk_answers = threading.Event()
        try:
            for _ in range(SYNC_THREADS):
                two._pool.submit(disk_answers.wait)
            await two.lead(first, 1).append(batch(b"lost"), acks=ACKS_LEADER, timeout_ms=0)
            for partition in (0, 1):
                one.lead(second, partition)
                two.follow(one, second, partition)
            await until(lambda: one.listener.asked)
            await asyncio.sleep(2 * STALE_POLL_S)  # sleeps: the poll must be a long one
            assert {p.partition for asked in one.listener.asked for t in asked.topics for p in t.partitions} == {0}
        finally:
            disk_answers.set()
        await one.replica(1).append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        assert values_of(two.replica(1)) == [b"a"]


async def test_a_partition_whose_new_files_are_being_synced_does_not_delay_the_others(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        state, may_sync = state_of((1, 2)), threading.Event()
        old, new = one.lead(state, 0), one.lead(state, 1)
        two.follow(one, state, 0)
        follower, storage = two.follow(one, state, 1), two.directory.storage
        await old.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        sync = storage.fsync_directory
        storage.fsync_directory = lambda path: (path != follower.log.folder or may_sync.wait(60)) and sync(path)
        try:
            first = asyncio.ensure_future(new.append(batch(b"first"), acks=ACKS_ALL, timeout_ms=20_000))
            await until(lambda: follower.log.log_end_offset == new.log.durable_end_offset == 1)
            for _ in range(3):
                await old.append(batch(b"b"), acks=ACKS_ALL, timeout_ms=5_000)
            assert new.high_watermark == 0  # S2
            assert not first.done()
        finally:
            may_sync.set()
        await first


async def test_a_partition_that_sat_out_adopts_the_offsets_that_came_with_its_records(tmp_path, monkeypatch) -> None:
    """A leader with a fetch session sends each high watermark and log start only once."""
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        state = state_of((1, 2), in_sync_replicas=(1,))
        leader = one.lead(state, min_in_sync_replicas=1)
        await leader.append(batch(b"a", b"b", b"c"), acks=ACKS_ALL, timeout_ms=20_000)
        take = LeaderFetcher._take

        def take_last_answer(fetcher, followed, data):
            one.listener.may_answer.clear()
            return take(fetcher, followed, structs.replace(data, log_start_offset=2))

        monkeypatch.setattr(LeaderFetcher, "_take", take_last_answer)
        log = two.follow(one, state).log
        await until(lambda: (log.log_start_offset, log.high_watermark) == (2, 3))


async def test_only_the_fetch_after_a_new_partition_is_a_short_poll(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        state = state_of((1, 2))
        one.lead(state, 0)
        two.follow(one, state, 0)
        await until(lambda: len(one.listener.asked) >= 2)
        assert [asked.max_wait_ms for asked in one.listener.asked if asked.max_wait_ms < 500] == [SHORT_POLL_MS]


async def test_a_lifted_throttle_does_not_wait_for_the_end_of_a_long_poll(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2, **LONG_POLL) as (one, two):
        adding = state_of((1, 2), in_sync_replicas=(1,), adding_replicas=(2,))
        one.lead(state_of((1, 2)), 0)
        await one.lead(adding, 1, min_in_sync_replicas=1).append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        two.throttle.limit(1, now_s=asyncio.get_running_loop().time())
        two.throttle.spend(1_000_000)
        two.follow(one, state_of((1, 2)), 0)
        follower = two.follow(one, adding, 1)
        await until(lambda: one.listener.asked)
        two.fetchers.on_image_change(Image.empty(CLUSTER_ID), Delta())
        await until(lambda: follower.log.log_end_offset == 1)


async def test_an_error_of_one_partition_does_not_delay_the_others(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        one.lead(state, 0)
        two.follow(one, state, 1)  # the leader does not know of it yet
        two.follow(one, state, 0)
        for n in range(20):
            await one.replica(0).append(batch(b"%d" % n), acks=ACKS_ALL, timeout_ms=20_000)
        one.lead(state, 1)
        await one.replica(1).append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)


async def test_s7_a_follower_of_another_leader_epoch_gets_no_records(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        leader = one.lead(state_of((1, 2), leader_epoch=2, in_sync_replicas=(1,)), min_in_sync_replicas=1)
        await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        follower = two.follow(one, state_of((1, 2), leader_epoch=1))
        await until(lambda: one.listener.asked)
        await asyncio.sleep(0.1)  # sleeps: long enough for a fetch, which must bring no records
        assert follower.log.log_end_offset == 0
        two.follow(one, state_of((1, 2), leader_epoch=2))
        await until(lambda: follower.log.log_end_offset == 1)


@pytest.mark.ci
async def test_a_throttled_replica_keeps_its_rate_and_delays_no_other(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2, partition_max_bytes=1024) as (one, two):
        adding = state_of((1, 2), in_sync_replicas=(1,), adding_replicas=(2,))
        for partition, state in enumerate((adding, state_of((1, 2)))):
            one.lead(state, partition, min_in_sync_replicas=1)
        for _ in range(30):
            await one.replica(0).append(batch(b"x" * 1000), acks=ACKS_LEADER, timeout_ms=0)
        began_s = asyncio.get_running_loop().time()
        two.throttle.limit(20_000, now_s=began_s)
        follower = two.follow(one, adding, 0)
        two.follow(one, state_of((1, 2)), 1)
        for n in range(20):
            await one.replica(1).append(batch(b"%d" % n), acks=ACKS_ALL, timeout_ms=20_000)
        await until(lambda: follower.log.log_end_offset == 30)
        assert asyncio.get_running_loop().time() - began_s > 1.0, "30 KB at 20 KB/s"


@pytest.mark.ci
async def test_a_throttled_replica_fetches_small_amounts(tmp_path: Path) -> None:
    """A fetch of 1 MiB would be followed by a pause of many seconds."""
    async with brokers(tmp_path, 2) as (one, two):
        two.throttle.limit(20_000, now_s=asyncio.get_running_loop().time())
        adding = state_of((1, 2), in_sync_replicas=(1,), adding_replicas=(2,))
        leader = one.lead(adding, min_in_sync_replicas=1)
        for _ in range(500):
            await leader.append(batch(b"x" * 1000), acks=ACKS_LEADER, timeout_ms=0)
        follower = two.follow(one, adding)
        await until(lambda: follower.log.log_end_offset)
        assert {p.partition_max_bytes for ask in one.listener.asked for t in ask.topics for p in t.partitions} == {
            20_000
        }
        two.throttle.limit(None, now_s=asyncio.get_running_loop().time())
        two.fetchers.unfollow(follower.key)
        two.follow(one, adding)
        await until(lambda: follower.log.log_end_offset == 500)


async def test_the_fetcher_of_a_removed_broker_ends_with_its_last_partition(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        for partition in (0, 1):
            one.lead(state, partition)
            two.follow(one, state, partition)
        await until(lambda: one.listener.asked)
        image = Image.empty(CLUSTER_ID)
        two.fetchers.on_image_change(image, Delta(changed_brokers=frozenset((1,))))
        assert list(two.fetchers._fetchers) == [1], "the partitions get their new leaders later"
        (task,) = two.fetchers._fetching.values()
        two.fetchers.unfollow((TOPIC_ID, 0))
        assert two.fetchers._fetchers
        two.fetchers.unfollow((TOPIC_ID, 1))
        assert not two.fetchers._fetchers
        await until(task.done)
        two.follow(one, state, 0)  # the broker returns with the same id
        await until(lambda: two.fetchers._fetchers)


async def test_s18_a_leader_finds_a_damaged_record_when_a_follower_fetches_it(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2), in_sync_replicas=(1,))
        leader = one.lead(state, min_in_sync_replicas=1)
        for n in range(5):
            await leader.append(batch(b"%d" % n * 100), acks=ACKS_ALL, timeout_ms=20_000)
        flip_a_bit(leader, at=500)
        follower = two.follow(one, state)
        await until(lambda: leader.log.damaged_from is not None)
        assert values_of(follower) == [b"%d" % n * 100 for n in range(follower.log.log_end_offset)], "no damaged record"


async def test_s19_a_follower_with_a_full_disk_leaves_at_once_and_resumes_when_there_is_space(tmp_path: Path) -> None:
    """The leader asks for its removal at once, so writers do not wait for `replica.lag.time.max.ms`."""
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        leader, other = (one.lead(state, partition) for partition in (0, 1))
        follower = two.follow(one, state, 0)
        await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        one.wanting.clear()
        disk = follower.log.disk
        disk.reserved_bytes, disk._budget_bytes = 1 << 60, -1  # the disk reads its free space only at intervals
        writing = asyncio.ensure_future(leader.append(batch(b"b"), acks=ACKS_ALL, timeout_ms=20_000))
        await until(lambda: leader in one.wanting)
        wanted = leader.wanted_in_sync_change()
        assert wanted is not None
        assert wanted.in_sync_replicas == ((1, 10),)
        assert leader.high_watermark == 1, "S2: it counts until its removal is committed"
        assert {p.partition_max_bytes for t in one.listener.asked[-1].topics for p in t.partitions} == {0}
        two.follow(one, state, 1)
        await asyncio.wait_for(other.append(batch(b"x"), acks=ACKS_LEADER, timeout_ms=0), 20)
        disk.reserved_bytes = 0
        await until(lambda: follower.log.log_end_offset == 2)
        await writing


async def test_s19_a_follower_without_the_space_to_truncate_leaves_at_once(tmp_path: Path) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        old = one.lead(state_of((1, 2)))
        await old.append(batch(b"lost"), acks=ACKS_LEADER, timeout_ms=0)
        await until(lambda: old.log.synced_end_offset == 1)

        def no_space() -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

        disk = old.log.disk
        disk.checkpoint, disk.reserved_bytes, disk._budget_bytes = no_space, 1 << 60, -1
        second = state_of((1, 2), leader=2, leader_epoch=2, partition_epoch=1)
        leader = two.lead(second, min_in_sync_replicas=1)
        await leader.append(batch(b"new"), acks=ACKS_LEADER, timeout_ms=0)
        one.follow(two, second)
        await until(lambda: leader in two.wanting)
        assert leader.wanted_in_sync_change().in_sync_replicas == ((2, 20),)


async def test_l1_a_follower_with_space_again_continues_without_an_answer_for_its_partition(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A fetch session leaves out unchanged partitions, and without a fetch this one does not change."""
    apply = LeaderFetcher._apply

    async def apply_news(fetcher: LeaderFetcher, answer: FetchResponse) -> None:
        for topic in answer.responses:
            topic.partitions[:] = [data for data in topic.partitions if data.records]
        await apply(fetcher, answer)

    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        leader = one.lead(state, 0)
        follower = two.follow(one, state, 0)
        await leader.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        disk = follower.log.disk
        disk.reserved_bytes, disk._budget_bytes = 1 << 60, -1  # the disk reads its free space only at intervals
        writing = asyncio.ensure_future(leader.append(batch(b"b"), acks=ACKS_ALL, timeout_ms=20_000))
        await until(lambda: {0} == {p.partition_max_bytes for t in one.listener.asked[-1].topics for p in t.partitions})
        monkeypatch.setattr(LeaderFetcher, "_apply", apply_news)
        disk.reserved_bytes = 0
        await until(lambda: follower.log.log_end_offset == 2)
        await writing


@pytest.mark.ci
async def test_s19_a_replica_that_cannot_be_read_does_not_stop_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        leaders = [one.lead(state, partition) for partition in (0, 1)]
        refused = RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "no file descriptor is free")
        asked = PartitionFollower.fetch_position

        def fetch_position(core: PartitionFollower, log: ReplicaLog) -> FetchPosition | None:
            if log is two.replica(0).log and not is_mended:
                raise refused
            return asked(core, log)

        monkeypatch.setattr(PartitionFollower, "fetch_position", fetch_position)
        is_mended = False
        for partition in (0, 1):
            two.follow(one, state, partition)
        await leaders[1].append(batch(b"b"), acks=ACKS_ALL, timeout_ms=20_000)
        is_mended = True
        await leaders[0].append(batch(b"a"), acks=ACKS_ALL, timeout_ms=20_000)
        assert [values_of(two.replica(partition)) for partition in (0, 1)] == [[b"a"], [b"b"]]


@pytest.mark.parametrize("host", ["a..b", "x" * 64 + ".example"])
async def test_an_invalid_host_name_of_a_leader_is_a_connection_error(host: str) -> None:
    with pytest.raises(OSError, match="no host name"):
        await open_connection(Endpoint(host, 1), client_id="test", leader_id=1, tls=None)


async def test_a_follower_appends_a_large_answer_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    iteration_appends, append = [0], LeaderFetcher._append

    def count(*arguments: Any) -> None:
        if not iteration_appends[-1]:
            asyncio.get_running_loop().call_soon(iteration_appends.append, 0)
        iteration_appends[-1] += len(arguments[-1]) > 0
        append(*arguments)

    monkeypatch.setattr(LeaderFetcher, "_append", count)
    monkeypatch.setattr("broker.replication.fetcher.SLICE_S", 60)
    async with brokers(tmp_path, 2) as (one, two):
        state = state_of((1, 2))
        for partition in range(4):
            one.lead(state, partition).append_now(batch(bytes(STEP_BYTES)), acks=ACKS_LEADER)
        followers = [two.follow(one, state, partition) for partition in range(4)]
        await until(lambda: all(follower.log.log_end_offset for follower in followers))
    assert max(iteration_appends) == 1
