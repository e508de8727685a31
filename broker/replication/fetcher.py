"""Copies the partitions that this broker follows from one leader broker: fetch, append, sync, fetch again.

One Fetch request for all these partitions is in flight at a time. The fetcher appends the answer's records in time
slices, and waits until all changed logs are synced. The next Fetch then acknowledges the records. The pure core in
`follower.py` decides what to do with each partition's answer, and `due_partitions.py` when it is due. Invariants:

- S2: the fetch offset is always a synced end of the log. A partition with unsynced records is not fetched.
- S11: only the answer to the request in flight is used. `follow`, `unfollow` and a new connection make that answer
  stale.
- S31: consumers may read a partition here only while it is in sync and is being copied (`_is_copying`).
- A partition that has an error, is fenced or is throttled does not delay the other partitions. Nor does a partition
  with a new folder or segment, whose sync takes several fsyncs: it is left out of fetches until that sync has ended.

After an empty answer, the next fetch is a long poll of several seconds, because each pair of brokers repeats that fetch
for as long as the cluster is idle. The leader ends the poll when something changes on its side, and this fetcher ends
it when something changes on this broker.

A new high watermark usually comes with the next records, or at the end of the poll. For a partition that consumers read
here, the fetch asks the leader to send it at once (KIP-1166), which can cost a further round for each write.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from uuid import UUID

from broker.event_log import logger
from broker.replication.divergence import EpochEnd
from broker.replication.due_partitions import DuePartitions
from broker.replication.fetch_session import FetchSession, Key, SessionRequest
from broker.replication.fetch_settings import IDLE_WAIT_MS, FetchSettings
from broker.replication.follower import (
    Append,
    BackOff,
    FetchAnswer,
    FetchPosition,
    PartitionFollower,
    StartAt,
    Step,
    TruncateTo,
)
from broker.replication.leader_connection import PACKET_BYTES, LeaderConnection, open_connection
from broker.replication.replica import Replica
from broker.replication.replica_role import ReplicaRole
from broker.replication.round_size import GATHER_MS, RoundSize
from broker.steps import STEP_BYTES
from logstore.last_space import Rank
from logstore.stored_times import adopt_stored_ms, prepare_copy
from metadata.image import Endpoint
from runtime.background.backoff import pause_after_s
from runtime.background.timer import Timer
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.fetch import (
    UNKNOWN_HIGH_WATERMARK,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
    ReplicaState,
)

FETCH_VERSION: Final = 17
HIGH_WATERMARK_VERSION: Final = 18
"""The version that carries a follower's high watermark. The oldest nodes lack it, so only follower reads turn it on."""
SLICE_S: Final = 0.005
"""How long the fetcher works on an answer before it lets the other tasks of the loop run, also below `STEP_BYTES`."""
RECONNECT_S_MAX: Final = 1.0
PRODUCERS_POLL_S: Final = 0.05
SHORT_POLL_MS: Final = 10
"""How long a fetch may wait at the leader if further partitions are likely to join the next fetch.

A longer poll would have to be ended, which costs a request.
"""
STALE_POLL_S: Final = 0.05
"""A fetch that has been in flight for longer is taken for a long poll that has found no new records."""
OVERDUE_S: Final = 0.5
"""A fetch whose answer is this much later than its poll allows casts doubt on the way to the leader."""
SYNC_OVERDUE_S: Final = 2.0
"""After a round has waited this long for an fsync, consumers go to the leader, because no high watermark arrives."""
SESSION_ERRORS: Final = frozenset(
    (
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    )
)


@dataclass(slots=True, eq=False)
class FollowedPartition:
    """A partition that this broker follows in one leader epoch."""

    replica: Replica
    core: PartitionFollower
    is_throttled: bool
    is_in_sync: bool
    rank: Callable[[], Rank]
    """Returns how much of a full disk's last space the partition's records may take now."""
    takes_records: bool = True
    """False if the partition's disk was full at the last fetch. The next request then asks for 0 bytes (S19)."""
    storing_start_offset: int = 0
    """The leader's log start that is being stored, or 0. Each response repeats it until the log has adopted it."""
    asked: FetchPosition | None = field(default=None, repr=False)
    """The position of the latest fetch, or None if no position could be fetched."""

    @property
    def key(self) -> Key:
        return _key_of(self.replica)


class LeaderFetcher:
    """Fetches all partitions that this broker follows from one leader broker. Start `run` as a task."""

    def __init__(self, leader_id: int, settings: FetchSettings) -> None:
        self.leader_id = leader_id
        self._answers_count = self._packets_count = 0
        self._settings = settings
        self._endpoint: Endpoint | None = None
        self._followed: dict[Key, FollowedPartition] = {}
        self._session = FetchSession()
        self._round_size = RoundSize()
        self._partitions = DuePartitions()
        self._refused_starts: list[tuple[FollowedPartition, Exception]] = []
        """The trims that have failed. They wait for the end of the round, because a retry changes the fetch session."""
        self._loop = asyncio.get_running_loop()
        self._all_synced: asyncio.Future[None] | None = None
        self._answered_s = 0.0
        self._soon = asyncio.Event()
        self._connection: LeaderConnection | None = None
        self._failures = 0
        self._reconnects_at_once = False
        self._poll_check = Timer(self._loop)
        self._poll_s = 0.0
        self._is_poll_long = False
        """Whether the request in flight is a fetch that may wait for longer than `SHORT_POLL_MS`."""
        self._has_newcomers = False
        """Whether `fetch_soon` was called since the last fetch was sent. A new topic's partitions come one by one."""
        self._was_answer_empty = False
        self._idle_poll_end: asyncio.TimerHandle | None = None
        self._is_known = False
        self._version = FETCH_VERSION
        self._log = logger(leader_id=leader_id)

    # ---- what to follow

    @property
    def is_idle(self) -> bool:
        return not self._followed

    @property
    def is_unanswered(self) -> bool:
        """Whether there is something to fetch, and the last attempt has failed or the answer is overdue."""
        is_overdue = self._connection is not None and self._connection.waiting_s > self._poll_s + OVERDUE_S
        return bool(self._followed) and (self._failures > 0 or is_overdue)

    @property
    def progress(self) -> tuple[int, int]:
        """How many answers have arrived, and how many full packets, including those of an unfinished answer."""
        connection = self._connection
        arriving_bytes = connection.answer_bytes if connection is not None and connection.is_waiting else 0
        return self._answers_count, self._packets_count + arriving_bytes // PACKET_BYTES

    def set_endpoint(self, endpoint: Endpoint | None) -> None:
        """Set the address at which the leader has registered, and connect to it without waiting for a backoff."""
        if endpoint != self._endpoint and self._connection is not None:
            self._connection.close()
        self._endpoint = endpoint
        self._failures = 0
        self._soon.set()

    def follow(self, followed: FollowedPartition) -> None:
        """Start copying this partition; answers to earlier requests for it are ignored."""
        self._followed[followed.key] = followed
        followed.replica.on_durable = self._on_synced
        followed.replica.on_start_moved = partial(self.fetch_soon, followed.key)
        followed.replica.is_copying = partial(self._is_copying, followed)
        self.fetch_soon(followed.key)

    def _is_copying(self, followed: FollowedPartition) -> bool:
        """Whether the partition is in sync, has agreed with the leader's log in this epoch, and still gets records."""
        return (
            followed.is_in_sync
            and followed.core.leader_high_watermark >= 0
            and followed.takes_records
            and (followed.key in self._session.wanted or followed.key in self._partitions.left_out)
            and not self.is_unanswered
            and not (self._partitions.unsynced and self._loop.time() > self._answered_s + SYNC_OVERDUE_S)
        )

    def fetch_soon(self, key: Key) -> None:
        """Include this partition in the next request, and end a long poll that would delay that request."""
        self._partitions.due[key] = None
        self._has_newcomers = True
        self._soon.set()
        self._end_long_poll()

    def unfollow(self, followed: FollowedPartition) -> None:
        """Stop copying this partition."""
        key = followed.key
        if self._followed.get(key) is followed:
            del self._followed[key]
            followed.replica.on_durable = followed.replica.is_copying = None
            followed.replica.on_start_moved = None
            followed.replica.wake_follower_readers()
            self._session.drop(key)
            self._partitions.due.pop(key, None)
            self._partitions.left_out.pop(key, None)
            self._mark_synced(key)
            is_polling = self._connection is not None and self._connection.is_waiting
            if is_polling and self._was_answer_empty and self._idle_poll_end is None:
                # A leader that has lost contact with the controller learns that it was replaced only from the next
                # request (S7), so the idle poll must not run to its end. Any other leader ends the poll by itself, and
                # gets the time of a usual poll to do so.
                self._idle_poll_end = self._loop.call_later(self._settings.bounds.max_wait_ms / 1000, self._reconnect)

    # ---- fetching

    async def run(self) -> None:
        """Fetch until cancelled."""
        while True:
            if self._endpoint is None or not self._followed:
                await self._wake(None)
                continue
            try:
                await self._fetch_from(self._endpoint)
            except OSError as error:
                # `_reconnect` closes the connection on purpose, which is no reason to back off.
                if self._reconnects_at_once:
                    self._reconnects_at_once = False
                else:
                    self._end_waits()
                    await self._back_off(self._endpoint, error)

    async def _fetch_from(self, endpoint: Endpoint) -> None:
        """Connect and fetch until no partition is left or the leader's endpoint changes; raises OSError."""
        settings = self._settings
        name = f"broker-{settings.broker_id}-fetcher"
        connection = await open_connection(
            endpoint, client_id=name, leader_id=self.leader_id, tls=settings.tls(), buffers=settings.buffers
        )
        self._connection = connection
        self._reconnects_at_once = self._is_poll_long = False
        self._session.reset()
        self._partitions.due.update(dict.fromkeys(self._followed))
        try:
            while self._followed and endpoint == self._endpoint:
                while self._partitions.left_out and (synced := self._take_back_synced()):
                    await self._commit_all(synced)
                while self._refused_starts:
                    self._retry_start(*self._refused_starts.pop())
                self._request_due()
                if not self._session.wanted:
                    await self._wake(self._partitions.next_pause_end_s())
                    continue
                # This is called in each round, because the secret may become known after the connection opened.
                await connection.log_in(settings.broker_id, settings.secret())
                await self._round(connection)
        finally:
            self._connection = None
            self._end_idling()
            connection.close()

    async def _round(self, connection: LeaderConnection) -> None:
        """Send one fetch and make its records durable; raises OSError."""
        self._soon.clear()
        self._poll_s = self._poll_ms() / 1000
        request = self._request(self._session.next_request())
        self._is_poll_long = request.max_wait_ms > SHORT_POLL_MS
        self._has_newcomers = False
        answer = await connection.ask(
            ApiKey.FETCH,
            self._version,
            request,
            timeout_s=self._poll_s + self._settings.bounds.answer_timeout_ms / 1000,
        )
        assert isinstance(answer, FetchResponse), answer
        self._is_poll_long = False
        self._answers_count += 1
        self._packets_count += connection.answer_bytes // PACKET_BYTES
        self._end_idling()
        if answer.error_code in SESSION_ERRORS:
            self._session.reset()
            return
        if answer.error_code != ErrorCode.NONE:
            raise ConnectionRefusedError(f"fetch refused: {_name(answer.error_code)}")
        if self._failures or not self._is_known:
            self._is_known = True
            self._log.info("following leader", partitions=len(self._followed))
        self._failures = 0
        self._session.on_answer(answer.session_id)
        self._was_answer_empty = not answer.responses
        await self._apply(answer)

    async def _apply(self, answer: FetchResponse) -> None:
        """Carry out the answer for each partition, wait until the new records are synced, and `_commit` them."""
        loop = self._loop
        self._answered_s = loop.time()
        until_s = self._answered_s + SLICE_S
        step_bytes = 0
        touched: list[tuple[FollowedPartition, Append]] = []
        for topic in answer.responses:
            for data in topic.partitions:
                if step_bytes >= STEP_BYTES or loop.time() > until_s:
                    await asyncio.sleep(0)
                    until_s = loop.time() + SLICE_S
                    step_bytes = 0
                followed = self._followed.get((topic.topic_id.int, data.partition_index))
                if followed is None or followed.asked is None:
                    continue
                if not self._take_high_watermark(followed, data):
                    step = self._take(followed, data)
                    if isinstance(step, Append):
                        step_bytes += len(step.records)
                        has_new_files = followed.replica.log.has_unsynced_names
                        if not (has_new_files and self._partitions.leave_out(followed.key, step.log_start_offset)):
                            touched.append((followed, step))
        if self._partitions.unsynced:
            self._all_synced = loop.create_future()
            await self._all_synced
        await self._commit_all(touched)

    def _take_back_synced(self) -> list[tuple[FollowedPartition, Append]]:
        """Return the partitions that need not be left out of fetches any longer, for `_commit`.

        The leader may never repeat the high watermark and the log start that came with their records.
        """
        return [(self._followed[key], Append(b"", start)) for key, start in self._partitions.take_back(self._is_synced)]

    def _is_synced(self, key: Key) -> bool:
        log = self._followed[key].replica.log
        return log.durable_end_offset >= log.log_end_offset

    async def _commit_all(self, touched: list[tuple[FollowedPartition, Append]]) -> None:
        trimmed: list[tuple[FollowedPartition, Append]] = []
        for followed, step in touched:
            self._commit(followed, step, trimmed)
        if trimmed:
            await self._adopt_starts(trimmed)

    def _commit(
        self, followed: FollowedPartition, step: Append, trimmed: list[tuple[FollowedPartition, Append]]
    ) -> None:
        """Adopt the leader's high watermark once the records are synced. Note in `trimmed` if the start must move."""
        if self._followed.get(followed.key) is not followed:
            return
        log = followed.replica.log
        followed.replica.advance_high_watermark(followed.core.high_watermark(log))
        if step.log_start_offset > log.log_start_offset:
            trimmed.append((followed, step))
        self._partitions.due[followed.key] = None

    async def _adopt_starts(self, trimmed: list[tuple[FollowedPartition, Append]]) -> None:
        """Begin to adopt the leader's log start offsets. No round waits until they are stored.

        The leader's retention moves the starts of many partitions at the same moment, and each may close a segment.
        """
        until_s = self._loop.time() + SLICE_S
        for followed, step in trimmed:
            if self._loop.time() > until_s:
                await asyncio.sleep(0)
                until_s = self._loop.time() + SLICE_S
            log = followed.replica.log
            offset = followed.core.log_start_offset(step, log)
            is_new = offset > max(log.log_start_offset, followed.storing_start_offset)
            if not is_new:
                continue
            is_still_followed = self._followed.get(followed.key) is followed
            if not is_still_followed:
                continue
            followed.storing_start_offset = offset
            try:
                log.begin_trim(offset, partial(self._on_trim_ended, followed, offset))
            except (RefusedError, OSError) as error:
                self._on_trim_ended(followed, offset, error)

    def _on_trim_ended(self, followed: FollowedPartition, offset: int, error: Exception | None) -> None:
        if followed.storing_start_offset == offset:
            followed.storing_start_offset = 0
        if followed.replica.is_leader:
            followed.replica.announce_start()
        elif error is not None and followed.key in self._followed:
            self._refused_starts.append((followed, error))
            self.fetch_soon(followed.key)

    def _retry_start(self, followed: FollowedPartition, error: Exception) -> None:
        if self._followed.get(followed.key) is not followed:
            return
        self._log.warning("log start offset not advanced", log=followed.replica.log.name, reason=str(error))
        # The leader sends each log start offset only once in a session. A new session makes it send the offset again,
        # so that the deletion is tried again.
        self._session.drop(followed.key)
        self._session.reset()
        self._partitions.due.pop(followed.key, None)
        self._wait(followed.key, self._loop.time() + RECONNECT_S_MAX)

    # ---- one partition's answer

    def _take_high_watermark(self, followed: FollowedPartition, data: PartitionData) -> bool:
        """Handle an answer that changes only the high watermark. For any other answer, do nothing and return False.

        This shortcut pays because such an answer follows each answer with records. The fetch position stays the same,
        so the next request need not name the partition.
        """
        log = followed.replica.log
        asked = followed.asked
        if (
            asked is None
            or len(_single(data.records))
            or data.error_code
            or data.diverging_epoch.end_offset >= 0
            or not data.log_start_offset <= asked.log_start_offset == log.log_start_offset < log.log_end_offset
            or followed.is_throttled
            or not followed.core.on_high_watermark(asked, data.high_watermark)
        ):
            return False
        followed.replica.advance_high_watermark(followed.core.high_watermark(log))
        return True

    def _take(self, followed: FollowedPartition, data: PartitionData) -> Step:
        """Pass one partition's answer to the core and carry out its decision."""
        log = followed.replica.log
        asked = followed.asked
        assert asked is not None
        diverging = data.diverging_epoch
        answer = FetchAnswer(
            error_code=data.error_code,
            high_watermark=data.high_watermark,
            log_start_offset=data.log_start_offset,
            diverging=None if diverging.end_offset < 0 else EpochEnd(diverging.epoch, diverging.end_offset),
            records=_single(data.records),
        )
        step = followed.core.on_answer(asked, answer, log)
        try:
            if data.stored_ms and isinstance(step, Append):
                self._append_stored(followed, step.records, data.stored_ms)
                return step
            return self._carry_out(followed, step)
        except RefusedError as refused:
            self._log.warning("replica fetch failed", log=log.name, reason=refused.message)
            if self._followed.get(followed.key) is not followed:
                return step  # damaged, and unfollowed before the damage was reported (S18)
            if refused.code == ErrorCode.KAFKA_STORAGE_ERROR:
                followed.takes_records = False
                self._partitions.full[followed.key] = None
        except OSError as error:
            self._log.error("replica fetch failed", log=log.name, reason=str(error))
        return self._carry_out(followed, followed.core.on_failure(asked))

    def _carry_out(self, followed: FollowedPartition, step: Step) -> Step:
        if isinstance(step, Append):  # the usual step, for which compiled code would be slow to match a pattern
            self._append(followed, step.records)
            return step
        log = followed.replica.log
        key = followed.key
        match step:
            case TruncateTo(offset, committed_lost, leader_start_offset):
                level = self._log.error if committed_lost else self._log.info
                level(
                    "truncating log", log=log.name, offset=offset, log_end=log.log_end_offset, committed=committed_lost
                )
                followed.replica.truncate_to(offset, leader_start_offset=leader_start_offset)
                self._partitions.due[key] = None
            case StartAt(offset):
                self._log.info("log truncated fully", log=log.name, offset=offset, log_end=log.log_end_offset)
                has_agreed = followed.core.leader_high_watermark >= 0
                followed.replica.skip_to_leaders_start(offset, has_agreed=has_agreed)
                self._partitions.due[key] = None
            case BackOff(delay_ms, error_code):
                self._log.info("retrying fetch", log=log.name, error=_name(error_code), delay_ms=delay_ms)
                self._wait(key, self._loop.time() + delay_ms / 1000)
            case _:
                self._session.drop(key)
        return step

    def _append(self, followed: FollowedPartition, records: bytes | bytearray | memoryview) -> None:
        if not len(records):
            return
        log = followed.replica.log
        core = followed.core
        log.append_replicated(
            records,
            now_ms=self._settings.clock.wall_ms(),
            leader_high_watermark=core.leader_high_watermark,
            leader_epoch=core.leader_epoch,
            is_in_sync=followed.is_in_sync,
            rank=followed.rank(),
        )
        self._round_size.on_records(records)
        if followed.is_throttled:
            self._settings.throttle.spend(len(records))
        if log.durable_end_offset < log.log_end_offset:
            self._partitions.unsynced[followed.key] = log.log_end_offset

    def _append_stored(
        self, followed: FollowedPartition, records: bytes | bytearray | memoryview, stored_ms: int
    ) -> None:
        """Append records that the leader had stored at `stored_ms`, and let them keep that age (S37)."""
        log = followed.replica.log
        end_offset = log.log_end_offset
        stored_ms = prepare_copy(log, min(stored_ms, self._settings.clock.wall_ms()))
        self._append(followed, records)
        if log.log_end_offset > end_offset:
            adopt_stored_ms(log, stored_ms)

    def _try_resume(self, key: Key) -> bool:
        """Let a partition take records again if its disk has space. Return False if it must still wait for space."""
        if (followed := self._followed.get(key)) is None:
            return True
        try:
            size_bytes = self._settings.bounds.partition_max_bytes
            followed.replica.log.admit_append(size_bytes, self._settings.clock.wall_ms(), followed.rank())
        except (RefusedError, OSError):
            return False
        followed.takes_records = True
        return True

    def _on_synced(self, replica: ReplicaRole) -> None:
        log = replica.log
        key = _key_of(replica)
        if (wanted := self._partitions.unsynced.get(key)) is not None:
            if log.durable_end_offset >= wanted:
                self._mark_synced(key)
        elif key in self._partitions.left_out:
            self._soon.set()  # a poll that is in flight is short, and need not be ended
        elif key not in self._session.wanted:
            self.fetch_soon(key)  # it was not fetched before, since its end was not durable

    def _mark_synced(self, key: Key) -> None:
        self._partitions.unsynced.pop(key, None)
        if not self._partitions.unsynced and self._all_synced is not None and not self._all_synced.done():
            self._all_synced.set_result(None)

    # ---- the next request

    def _request_due(self) -> None:
        now_s = self._loop.time()
        due = self._partitions.take(now_s, self._try_resume)
        throttled_s = self._settings.throttle.wait_s(now_s)
        for key in due:
            followed = self._followed.get(key)
            if followed is None:
                continue
            if followed.is_throttled and throttled_s:
                self._wait(key, now_s + throttled_s)
                continue
            try:
                if self._awaits_producers(followed):
                    self._wait(key, now_s + PRODUCERS_POLL_S)
                    continue
                followed.asked = followed.core.fetch_position(followed.replica.log)
            except RefusedError as refused:
                # The log can't be read, maybe only for lack of file descriptors. This partition is tried again later,
                # and the other partitions go on (S19).
                followed.asked = None
                self._log.warning("replica fetch failed", log=followed.replica.log.name, reason=refused.message)
                self._wait(key, now_s + RECONNECT_S_MAX)
                continue
            if followed.asked is None:
                self._session.drop(key)
            else:
                self._session.want(key, followed.asked)

    def _awaits_producers(self, followed: FollowedPartition) -> bool:
        """Whether an empty replica must first get the producers' state from the leader (S13)."""
        replica = followed.replica
        log = followed.replica.log
        is_empty = 0 < log.log_start_offset == log.log_end_offset
        if not is_empty or self._settings.has_producers(replica, self.leader_id):
            return False
        followed.asked = None
        return True

    def _request(self, asked: SessionRequest) -> FetchRequest:
        settings = self._settings
        topics: defaultdict[int, list[FetchPartition]] = defaultdict(list)
        throttled = self._throttled()
        bite_bytes = min(settings.throttle.partition_bytes_max(len(throttled)), settings.bounds.partition_max_bytes)
        for key, position in asked.changed.items():
            topic_id, partition = key
            followed = self._followed[key]
            until_ms = followed.replica.read_until_ms
            has_consumers = until_ms > 0 and settings.clock.monotonic_ms() < until_ms
            if has_consumers:
                self._version = HIGH_WATERMARK_VERSION
            max_bytes = bite_bytes if key in throttled else settings.bounds.partition_max_bytes
            fetch_partition = FetchPartition(
                partition=partition,
                current_leader_epoch=position.leader_epoch,
                fetch_offset=position.fetch_offset,
                last_fetched_epoch=position.last_fetched_epoch,
                log_start_offset=position.log_start_offset,
                # A limit of 0 bytes shows the leader that this replica's disk is full (S19).
                partition_max_bytes=max_bytes if followed.takes_records else 0,
                high_watermark=followed.core.leader_high_watermark if has_consumers else UNKNOWN_HIGH_WATERMARK,
            )
            topics[topic_id].append(fetch_partition)
        forgotten: defaultdict[int, list[int]] = defaultdict(list)
        for topic_id, partition in asked.forgotten:
            forgotten[topic_id].append(partition)
        broker_epoch = settings.broker_epoch()
        gathered_bytes = self._round_size.begin_round()
        gathers = gathered_bytes > 0 and settings.bounds.min_bytes == 1  # another number is the operator's choice
        return FetchRequest(
            cluster_id=settings.cluster_id,
            replica_state=ReplicaState(
                replica_id=settings.broker_id, replica_epoch=-1 if broker_epoch is None else broker_epoch
            ),
            max_wait_ms=GATHER_MS if gathers else self._max_wait_ms(),
            min_bytes=gathered_bytes if gathers else settings.bounds.min_bytes,
            max_bytes=settings.bounds.response_max_bytes,
            session_id=asked.session_id,
            session_epoch=asked.session_epoch,
            topics=[
                FetchTopic("", self._followed[topic_id, named[0].partition].replica.log.topic_id, named)
                for topic_id, named in topics.items()
            ],
            forgotten_topics_data=[
                ForgottenTopic("", UUID(int=topic_id), named) for topic_id, named in forgotten.items()
            ],
        )

    def _throttled(self) -> frozenset[Key]:
        """Return the fetched partitions to which the throttle applies; none while it has no limit."""
        if not self._settings.throttle.is_limited:
            return frozenset()
        return frozenset(key for key in self._session.wanted if self._followed[key].is_throttled)

    def _max_wait_ms(self) -> int:
        """Return how long the leader may delay its answer: the poll's time, or less if a pause ends sooner."""
        if self._partitions.left_out or self._has_newcomers or self._partitions.due:
            return min(self._settings.bounds.max_wait_ms, SHORT_POLL_MS)
        next_s = self._partitions.next_pause_end_s()
        if next_s is None:
            return self._poll_ms()
        left_ms = int((next_s - self._loop.time()) * 1000) + 1
        if left_ms >= self._poll_ms():
            return self._poll_ms()
        # The leader treats only a wait of `IDLE_WAIT_MS` as idle, and ends any shorter wait only for records. So a
        # shorter wait must not exceed the usual poll (S7).
        return min(self._settings.bounds.max_wait_ms, max(1, left_ms))

    def _poll_ms(self) -> int:
        """Return how long a fetch may wait for records: `IDLE_WAIT_MS` if the fetcher is idle, else the usual time.

        The long wait is not used in these cases:

        - The last answer was not empty. A new high watermark follows records, and comes only at the end of the next
          wait.
        - A disk is full, because its free space is checked only once in each round.
        - `replica.fetch.min.bytes` is above 1, because fewer bytes than that would not end the wait.
        """
        bounds = self._settings.bounds
        if self._was_answer_empty and not self._partitions.full and bounds.min_bytes == 1:
            return max(bounds.max_wait_ms, IDLE_WAIT_MS)
        return bounds.max_wait_ms

    # ---- waiting

    def _end_long_poll(self) -> None:
        """End the long poll in flight if a partition must be fetched, whose writers would otherwise wait for it.

        If the leader can't be asked to answer, the connection is closed, which delays all partitions by four round
        trips. So a request that is younger than `STALE_POLL_S` is then left alone, and checked again later.
        """
        connection = self._connection
        if connection is None or not self._is_poll_long or not self._partitions.due or self._poll_check.is_set:
            return
        if connection.end_poll():
            self._is_poll_long = False
            return
        young_s = STALE_POLL_S - connection.waiting_s
        if young_s > 0:
            self._poll_check.set_after(young_s, self._end_long_poll)
        else:
            self._reconnect()

    def _reconnect(self) -> None:
        """End the request in flight by closing the connection, and have `run` connect again at once.

        The leader does not take this follower for dead, because the next request arrives long before the leader gives
        up on the follower.
        """
        if self._connection is not None and self._connection.is_waiting:
            self._reconnects_at_once = True
            self._connection.close()

    def _end_idling(self) -> None:
        self._was_answer_empty = False
        if self._idle_poll_end is not None:
            self._idle_poll_end.cancel()
            self._idle_poll_end = None

    def _wait(self, key: Key, until_s: float) -> None:
        """Leave this partition out of the fetches until `until_s`."""
        self._session.drop(key)
        self._partitions.pause(key, until_s)

    async def _wake(self, until_s: float | None) -> None:
        """Wait until the followed partitions change, or until `until_s`."""
        try:
            async with asyncio.timeout_at(until_s):
                await self._soon.wait()
        except TimeoutError:
            return
        self._soon.clear()

    def _end_waits(self) -> None:
        """End the waits of consumers and writers, because the leader can't be reached (L6).

        Writers may still wait from this broker's own leadership. They get an unknown outcome, because only the new
        leader could say what has become of their records.
        """
        for followed in self._followed.values():
            followed.replica.wake_follower_readers()
            if followed.replica.log.high_watermark < followed.replica.log.log_end_offset:
                followed.replica.fail_writers()

    async def _back_off(self, endpoint: Endpoint, error: OSError) -> None:
        """Wait before the next attempt, or until the leader registers again."""
        if self._endpoint != endpoint:
            return
        delay_s = pause_after_s(self._failures, self._settings.bounds.reconnect_ms / 1000, RECONNECT_S_MAX)
        if self._failures == 0:
            self._log.info("connection to leader closed", at=f"{endpoint.host}:{endpoint.port}", reason=str(error))
        self._failures += 1
        self._soon.clear()
        await self._wake(self._loop.time() + delay_s)


def _key_of(replica: ReplicaRole) -> Key:
    return replica.log.topic_id.int, replica.log.partition


def _single(records: object) -> bytes | bytearray | memoryview:
    """Return the records of a decoded answer as one buffer, which is empty if there are none."""
    assert records is None or isinstance(records, (memoryview, bytes, bytearray)), type(records)
    return b"" if records is None else records


def _name(code: int) -> str:
    return next((known.name for known in ErrorCode if known == code), str(code))
