"""A shard with a log in memory: when it answers, how it loads, and what a lost leadership changes."""

import asyncio
import itertools
from types import SimpleNamespace
from unittest.mock import patch
from uuid import UUID

import pytest

from broker.async_purgatory import AsyncPurgatory
from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Call
from broker.groups import prepared_offsets
from broker.groups.classic.member import Joining
from broker.groups.host import GroupHost
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.records import offset_record
from broker.groups.shard import FORGETTING_AT_ONCE, GroupShard
from logstore.log_answers import AppendResult, LogSlice
from logstore.log_config import LogConfig
from tests.broker.groups.conversation import image_with
from tests.broker.stand_in_node import stand_in_node
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker, build_marker, read_marker
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.record_batch import build_batch, iterate_batches, stamp

T0 = TopicPartition("t", 0)


class LogInMemory:
    """The part of a replica that a shard uses; `commit` moves the high watermark."""

    name = "__consumer_offsets-0"
    key = (UUID(int=1), 0)
    safe_key = "safe"
    high_watermark_key = "high watermark"
    earliest_offset = 0

    def __init__(self, purgatory: AsyncPurgatory) -> None:
        self.purgatory = purgatory
        self.leader_epoch = 7
        self.high_watermark = 0
        self.batches: list[bytearray] = []
        self.refuses: ErrorCode | None = None
        self.log = SimpleNamespace(log_end_offset=0, config=LogConfig())

    def append_now(self, buffer: bytearray, *, acks: int, **_: object) -> AppendResult:
        assert acks == -1
        if self.refuses is not None:
            raise RefusedError(self.refuses, "refused")
        base_offset = self.log.log_end_offset
        for batch in list(iterate_batches(buffer)):
            stamp(buffer, batch.position, base_offset=self.log.log_end_offset, leader_epoch=7)
            self.log.log_end_offset += batch.record_count
        self.batches.append(buffer)
        return AppendResult(base_offset, self.log.log_end_offset - 1, len(buffer), -1)

    def commit(self) -> None:
        self.high_watermark = self.log.log_end_offset
        for key in (self.safe_key, self.high_watermark_key):
            self.purgatory.advance(key, self.high_watermark)

    def fetch_now(self, offset: int, *, max_bytes: int, cached_only: bool) -> SimpleNamespace:
        for buffer in self.batches:
            batches = list(iterate_batches(buffer))
            if batches[-1].next_offset > offset:
                return SimpleNamespace(slice=LogSlice(bytes(buffer), offset, batches[-1].next_offset), loading=None)
        raise AssertionError(offset)

    def note_uncommitted(self, last_offset: int, *, waited_ms: float) -> None:
        """A real replica remembers this for the health of its node."""


class Driven:
    """A shard and its log."""

    def __init__(self, **settings: int) -> None:
        loop = asyncio.get_running_loop()
        self.purgatory = AsyncPurgatory(loop)
        self.log = LogInMemory(self.purgatory)
        self.settings = GroupSettings(**({"initial_rebalance_delay_ms": 0} | settings))
        self.context = stand_in_node(purgatory=self.purgatory, image=image_with(t=1))
        self.load_lock = asyncio.Lock()
        self.shard = self.new_shard()
        self._ids = itertools.count(1)

    def new_shard(self) -> GroupShard:
        return GroupShard(self.log, self.context, self.settings)

    async def load(self) -> "Driven":
        await self.shard.load(self.load_lock)
        return self

    def commit(self, offset: int, *, group_id: str = "g"):
        asked = OffsetsToCommit(group_id, "", None, -1, {T0: CommittedOffset(offset)})
        return self.shard.ask(group_id, call := Call(), lambda core, now: core.offsets.commit(call, asked, now))

    def join(self, session_timeout_ms: int = 10_000):
        protocols = [JoinGroupRequestProtocol("range", b"")]
        request = JoinGroupRequest("g", session_timeout_ms, 10_000, "", None, "consumer", protocols)
        joining = Joining(request, "c", "/h", f"c-{next(self._ids)}", requires_member_id=False)
        return self.shard.ask("g", call := Call(), lambda core, now: core.join(call, joining, now))

    @property
    def offset(self) -> int | None:
        found = self.shard.core.offsets.committed("g").get(T0)
        return None if found is None else found.offset


@pytest.fixture
async def driven():
    made = await Driven().load()
    yield made
    made.shard.resign()
    made.purgatory.close()


async def test_a_commit_is_answered_when_it_is_below_the_high_watermark(driven):
    answer = driven.commit(5)
    await asyncio.sleep(0)
    assert not answer.done()
    assert driven.offset is None
    driven.log.commit()
    assert (await answer, driven.offset) == ({T0: ErrorCode.NONE}, 5)


@pytest.mark.parametrize(
    ("refused", "code"),
    [
        (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_COMMIT_OFFSET_SIZE),
    ],
)
async def test_a_commit_that_the_log_refuses_is_answered_with_a_code_of_the_group_protocol(driven, refused, code):
    driven.log.refuses = refused
    assert driven.commit(5) == {T0: code}
    assert None is driven.offset


async def test_a_commit_that_times_out_takes_effect_when_the_log_commits_it():
    driven = await Driven(offsets_commit_timeout_ms=20).load()
    answer = driven.commit(5)
    assert await asyncio.wait_for(answer, 30) == {T0: ErrorCode.COORDINATOR_NOT_AVAILABLE}
    assert None is driven.offset
    driven.log.commit()
    assert driven.offset == 5
    driven.shard.resign()
    driven.purgatory.close()


async def test_a_shard_that_resigns_refuses_all_waiting_calls(driven):
    committed = driven.commit(5)
    driven.log.commit()
    assert await committed == {T0: ErrorCode.NONE}
    waiting = [driven.commit(6)]
    driven.join()
    waiting.append(driven.join())
    driven.shard.resign()
    assert await asyncio.gather(*waiting) == [ErrorCode.NOT_COORDINATOR] * 2
    assert not driven.shard.leads
    driven.log.commit()
    assert driven.offset == 5, "a shard that resigned changes nothing"


async def test_l1_waiting_calls_are_refused_when_the_log_has_failed():
    """If the only replica's disk has failed, no new leader is elected, so no metadata change ends the shard."""
    driven = await Driven(initial_rebalance_delay_ms=50).load()
    joining = driven.join()
    driven.log.leader_epoch = -1
    assert ErrorCode.NOT_COORDINATOR is await asyncio.wait_for(joining, 30)
    assert driven.shard.is_over


async def test_a_member_that_disconnects_while_it_joins_is_removed(driven):
    driven.join()
    waiting = driven.join()
    assert len(driven.shard.core.groups["g"].members) == 2
    waiting.cancel()
    await asyncio.sleep(0)
    assert len(driven.shard.core.groups["g"].members) == 1


async def test_a_new_leader_loads_the_whole_log_before_it_answers():
    driven = Driven()
    driven.log.append_now(build_batch([(*offset_record("g", T0, CommittedOffset(5)), (), 0)]), acks=-1)
    loading = asyncio.create_task(driven.shard.load(driven.load_lock))
    await asyncio.sleep(0.01)  # sleeps: nothing may happen
    assert not driven.shard.is_loaded
    driven.log.commit()
    await asyncio.wait_for(loading, 30)
    assert (driven.shard.is_loaded, driven.offset) == (True, 5)
    driven.shard.resign()
    driven.purgatory.close()


@pytest.mark.parametrize("commits", [True, False])
async def test_t5_loading_parses_only_the_markers_that_end_a_transaction(commits):
    def offset_batch(offset, **producer):
        return build_batch([(*offset_record("g", T0, CommittedOffset(offset)), (), 0)], **producer)

    def marker(producer_id, *, commits=True):
        return build_marker(Marker(producer_id, 0, commits, 0), timestamp_ms=0)

    driven, old = Driven(), marker(1) * 20
    pending = offset_batch(6, producer_id=2, producer_epoch=0, is_transactional=True)
    driven.log.append_now(old + marker(2) + offset_batch(5) + old + pending, acks=-1)
    driven.log.append_now(old + marker(2, commits=commits) + old + marker(2), acks=-1)
    driven.log.commit()
    with patch("broker.groups.shard.read_marker", wraps=read_marker) as parse:
        await driven.load()
    assert driven.offset == (6 if commits else 5)
    assert sum(call.args[0].is_control for call in parse.call_args_list) == 1
    driven.shard.resign()
    driven.purgatory.close()


async def test_records_of_other_types_are_skipped():
    driven = Driven()
    key, value = offset_record("g", T0, CommittedOffset(5))
    for records in ([(b"junk", b"junk", (), 0), (key, value, (), 0)], [(None, b"x", (), 0), (b"\0\1", b"x", (), 0)]):
        driven.log.append_now(build_batch(records), acks=-1)
    driven.log.commit()
    await driven.load()
    assert driven.offset == 5
    driven.shard.resign()
    driven.purgatory.close()


async def test_a_commit_that_is_too_large_for_one_batch_is_written_as_several_batches_at_once(driven):
    offsets = {TopicPartition("t", partition): CommittedOffset(1, metadata="x" * 4000) for partition in range(400)}
    asked = OffsetsToCommit("g", "", None, -1, offsets)
    answer = driven.shard.ask("g", call := Call(), lambda core, now: core.offsets.commit(call, asked, now))
    (buffer,) = driven.log.batches
    assert len(list(iterate_batches(buffer))) == 4
    driven.log.commit()
    assert set((await answer).values()) == {ErrorCode.NONE}
    again = driven.new_shard()
    await again.load(driven.load_lock)
    assert len(again.core.offsets.committed("g")) == 400
    again.resign()


async def test_the_timer_expires_sessions():
    driven = await Driven(session_timeout_ms_min=1).load()
    driven.join(session_timeout_ms=30)
    async with asyncio.timeout(30):
        while driven.shard.core.groups:  # noqa: ASYNC110 - the shard's timer removes the group
            await asyncio.sleep(0.005)  # sleeps: a timer sets no event
    driven.shard.resign()
    driven.purgatory.close()


async def test_s17_a_topic_that_is_deleted_and_created_while_groups_load_has_no_offsets(driven):
    answer = driven.commit(5)
    driven.log.commit()
    assert await answer == {T0: ErrorCode.NONE}
    driven.shard = driven.new_shard()
    loading = asyncio.ensure_future(driven.load())
    await asyncio.sleep(0)
    driven.shard.forget_topics(["t"])
    assert not driven.shard.is_loaded
    await loading
    assert driven.offset is None


async def test_s17_the_offsets_of_a_deleted_topic_leave_a_log_that_has_refused_writes(driven):
    driven.commit(5)
    driven.log.commit()
    driven.log.refuses = ErrorCode.NOT_ENOUGH_REPLICAS
    driven.shard.forget_topics(["t"])
    host = SimpleNamespace(_shards={0: driven.shard}, _topics_deleted=asyncio.Event())
    host._topics_deleted.set()
    with patch("broker.groups.host.TOMBSTONES_RETRY_S", 0.001):
        cleaning = asyncio.create_task(GroupHost._clean_after_deletions(host))
        await until(lambda: not driven.shard.groups)
        driven.log.refuses = None
        await until(lambda: len(driven.log.batches) > 1)
        cleaning.cancel()
    driven.log.commit()
    driven.shard = driven.new_shard()
    assert (await driven.load()).offset is None


async def test_offsets_of_a_deleted_topic_are_deleted_a_few_groups_at_a_time(driven):
    """Each batch of groups waits for the one before: thousands of commits at once would block the event loop."""
    for number in range(FORGETTING_AT_ONCE + 1):
        driven.commit(5, group_id=f"g{number}")
    driven.log.commit()
    commits = len(driven.log.batches)
    driven.shard.forget_topics(["t"])
    forgetting = asyncio.ensure_future(driven.shard.forget_deleted())
    for _ in range(10):
        await asyncio.sleep(0)
    assert len(driven.log.batches) == commits + 1
    while not forgetting.done():
        driven.log.commit()
        await asyncio.sleep(0)
    assert (len(driven.log.batches), driven.shard.core.groups) == (commits + 2, {})


async def test_shards_read_their_logs_in_turns(driven):
    """One shard loads at a time, and other tasks run between slices, however many partitions a broker takes over."""
    for offset in range(3):
        driven.commit(offset)
    driven.log.commit()
    readers = []
    fetch_now = driven.log.fetch_now

    async def load(name):
        shard = driven.new_shard()
        shard.replica = SimpleNamespace(**vars(driven.log), earliest_offset=0, name=name)
        shard.replica.fetch_now = lambda *wanted, **how: (readers.append(name), fetch_now(*wanted, **how))[1]
        await shard.load(driven.load_lock)
        assert shard.is_loaded

    await asyncio.gather(load("a"), load("b"))
    assert readers == [*"aaabbb"]


@pytest.mark.parametrize("is_committed_before_upgrade", [False, True])
async def test_s17_the_next_coordinator_drops_the_offsets_of_a_topic_that_was_created_again(
    driven, is_committed_before_upgrade
):
    stamp_of = prepared_offsets.Stamp
    with pytest.MonkeyPatch.context() as earlier:
        if is_committed_before_upgrade:  # offsets were stored without their topics' ids
            earlier.setattr(prepared_offsets, "Stamp", lambda *fields: stamp_of(*fields[:2], None, 0))
        driven.commit(5)
    driven.log.commit()
    if is_committed_before_upgrade:
        driven.shard.execute(lambda core, now: core.offsets.expire(["g"], now))
        driven.log.commit()
    driven.shard = driven.new_shard()
    assert (await driven.load()).offset == 5

    old_image, driven.context.image = driven.context.image, image_with(T=1)
    driven.shard = driven.new_shard()
    assert (await driven.load()).offset is None
    forgetting = asyncio.ensure_future(driven.shard.forget_deleted())
    await until(lambda: driven.log.high_watermark < driven.log.log.log_end_offset)
    driven.log.commit()
    await forgetting
    driven.context.image, driven.shard = old_image, driven.new_shard()
    assert (await driven.load()).offset is None, "the log has a tombstone"
