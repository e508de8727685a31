"""Reads the next records of some partitions of a topic, from positions that name their log as those of `read` do (S17).

Unlike in `read`, each partition has its own result, so one that is offline or has lost its position holds up no other.

Invariant (P10): the records of a `Page` are the next ones after its start, in the log that the start names.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from kraft_log.core.consuming.bookmark import LOSS_MARK
from kraft_log.core.consuming.columns import COLUMNS, partitions_in
from kraft_log.core.consuming.pager import PAGE_BYTES, PAGE_RECORDS
from kraft_log.core.consuming.read_positions import MAY_BE_RECREATED, TOPIC_ID
from kraft_log.core.inbox import stops
from kraft_log.core.protocol.error_codes import OFFSET_OUT_OF_RANGE, OTHER_HISTORY
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from kraft_log.api_types import ConsumeRequest, PartitionPosition, PositionCheck
    from kraft_log.core.consuming.columns import PartitionColumns
    from kraft_log.core.protocol.calls import Options
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Record

WAIT_MS: Final = 1000
IDLE_WAIT_MS_MAX: Final = 20_000
_IDLE_WAIT_MS_PER_PARTITION: Final = 20
UNCHECKED: Final = -1
_ONE_ROUND: Final[Options] = {"patient": False, "timeout_s": 10.0}
_ONE_TRY: Final[Options] = {**_ONE_ROUND, "retry": False}
"""An outage must not pass unseen, because the cluster may come back as an old copy of itself."""


class Position(NamedTuple):
    """Where a partition continues. What is None is taken from the log at the next read."""

    topic_id: str | None = None
    offset: int | None = None
    """The next offset. None means the oldest record."""
    leader_epoch: int | None = None
    last_offset: int | None = None
    last_timestamp: int | None = None

    def after(self, record: Record) -> Position:
        return Position(self.topic_id, record.offset + 1, self.leader_epoch, record.offset, record.timestamp)


class Cursor(NamedTuple):
    position: Position
    loss_mark: int = UNCHECKED
    """The topic's mark at which a node has last checked the position."""


class Page(NamedTuple):
    """The next records of a partition, which may be none. Its end is past the markers that follow them."""

    records: Sequence[Record]
    end: Cursor
    key_schema_ids: Collection[int] = ()
    """The schemas with which the node has decoded keys of these records."""
    is_at_end: bool = False
    """Whether the log has no further record at present."""


class Bounds(NamedTuple):
    """The earliest offset of each partition that is online, and the offset after its last committed record."""

    topic_id: str
    loss_mark: int
    starts: Mapping[int, int]
    ends: Mapping[int, int]
    errors: Mapping[int, KraftError]

    @property
    def partitions_count(self) -> int:
        return len(self.ends) + len(self.errors)

    def check(self) -> None:
        """Raise the error of a partition that is offline."""
        for error in self.errors.values():
            raise error


class LostPosition(NamedTuple):
    """To read on from the position would skip records."""

    reason: str


Result: TypeAlias = Page | LostPosition | KraftError


def next_wait_ms(idle_ms: int, partitions_count: int) -> int:
    """Return for how long a read waits for records, after the last one has waited for `idle_ms` in vain.

    A node's work for a read grows with its partitions. A longer wait delays no record, but hides a frozen node.
    """
    return max(WAIT_MS, min(4 * idle_ms, partitions_count * _IDLE_WAIT_MS_PER_PARTITION, IDLE_WAIT_MS_MAX))


async def read_pages(session: Session, topic: str, cursors: Mapping[int, Cursor], wait_ms: int) -> dict[int, Result]:
    """Wait for records, and return the results by partition. A partition without one should ask again."""
    read = _Read(session, topic, dict(cursors), wait_ms)
    try:
        await read.run()
    except KraftError as error:
        return dict.fromkeys(cursors, error) | read.results
    return read.results


async def check_positions(session: Session, topic: str, positions: Mapping[int, Position]) -> dict[int, LostPosition]:
    """Return the positions whose records the log no longer has as they were read. Raises KraftError."""
    read = _Read(session, topic, {partition: Cursor(position) for partition, position in positions.items()}, 0)
    await read.check(list(positions))
    for result in read.results.values():
        if isinstance(result, KraftError):
            raise result
    return {partition: result for partition, result in read.results.items() if isinstance(result, LostPosition)}


async def read_bounds(session: Session, topic: str, *, is_brief: bool = False) -> Bounds:
    """Ask for all partitions in one request. Raises KraftError, and with `is_brief` after one round of the nodes."""
    call = CALLS.consume_records(topic, "-", {"max_poll_records": 1, "fetch_max_bytes": 1}, timeout=0)
    options: Options = _ONE_ROUND if is_brief else {}
    answer = await session.request(call._replace(is_write=False, accept=COLUMNS), **options)
    parts = partitions_in(answer)
    online = [part for part in parts if part.error_code is None]
    return Bounds(
        answer.headers[TOPIC_ID],
        int(answer.headers.get(LOSS_MARK, 0)),
        {part.partition_id: part.log_start_offset for part in online},
        {part.partition_id: part.last_stable_offset for part in online},
        {part.partition_id: part.error() for part in parts if part.error_code is not None},
    )


class _Read:
    def __init__(self, session: Session, topic: str, cursors: dict[int, Cursor], wait_ms: int) -> None:
        self.results: dict[int, Result] = {}
        self._session = session
        self._topic = topic
        self._wait_ms = wait_ms
        self._cursors = cursors
        """The partitions that have no result yet."""

    async def run(self) -> None:
        await self.check([partition for partition, cursor in self._cursors.items() if cursor.loss_mark == UNCHECKED])
        if any(cursor.position.offset is None for cursor in self._cursors.values()):
            await self._find_oldest()
        if not self._cursors:
            return
        try:
            await self._fetch()
        except Refused as error:
            if error.code in MAY_BE_RECREATED:
                self._compare_topic_id(await self._topic_id())
            partition = error.details.get("partition_id")
            if partition in self._cursors and error.code == OFFSET_OUT_OF_RANGE:
                await self.check([partition])  # a loss of records is the more exact reason
            if partition in self._cursors:
                self._end(partition, self._result_of_refusal(self._cursors[partition], error))
            elif self._cursors and partition is None:
                raise

    def _end(self, partition: int, result: Result) -> None:
        self.results[partition] = result
        del self._cursors[partition]

    async def _topic_id(self) -> str:
        topic_id = (await self._session.ask(CALLS.get_topic(self._topic), **_ONE_ROUND))["topic_id"]
        assert topic_id is not None
        return topic_id

    def _compare_topic_id(self, topic_id: str) -> None:
        for partition, cursor in list(self._cursors.items()):
            if cursor.position.topic_id not in (None, topic_id):
                self._end(partition, LostPosition(stops.RECREATED))

    async def check(self, partitions: list[int], loss_mark: int = 0) -> None:
        """Have a node check these positions, and end the partitions whose position does not pass."""
        if not partitions:
            return
        topic_id = await self._topic_id()
        self._compare_topic_id(topic_id)
        groups = [[partition for partition in partitions if partition in self._cursors]]
        while groups:
            group = groups.pop()
            try:
                await self._check_together(group, topic_id, loss_mark)
            except KraftError as error:
                if len(group) > 1 and error.status is not None:  # a node names only the first failure
                    groups += [group[: len(group) // 2], group[len(group) // 2 :]]
                    continue
                is_lost = error.code == OTHER_HISTORY
                for partition in group:
                    self._end(partition, LostPosition(error.details["reason"]) if is_lost else error)

    async def _check_together(self, partitions: list[int], topic_id: str, loss_mark: int) -> None:
        entries = [_entry_of(partition, self._cursors[partition].position) for partition in partitions]
        request: PositionCheck = {"topic_id": topic_id, "loss_mark": loss_mark, "partitions": entries}
        call = CALLS.check_position(self._topic, request)._replace(is_write=False)
        checked = await self._session.ask(call, **_ONE_TRY)
        for partition in partitions:
            leader_epoch = checked["leader_epochs"][partition]
            position = self._cursors[partition].position._replace(topic_id=topic_id, leader_epoch=leader_epoch)
            self._cursors[partition] = Cursor(position, checked["loss_mark"])

    async def _find_oldest(self) -> None:
        """Give each position without an offset an empty page that ends at its oldest record."""
        bounds = await read_bounds(self._session, self._topic, is_brief=True)
        self._compare_topic_id(bounds.topic_id)
        for partition, (position, loss_mark) in list(self._cursors.items()):
            if position.offset is None and partition in bounds.starts:
                self._end(partition, Page((), Cursor(position._replace(offset=bounds.starts[partition]), loss_mark)))
            elif position.offset is None and partition in bounds.errors:
                self._end(partition, bounds.errors[partition])

    async def _fetch(self) -> None:
        positions = {partition: cursor.position for partition, cursor in self._cursors.items()}
        request: ConsumeRequest = {
            "offsets": [{"partition_id": partition, "offset": at.offset or 0} for partition, at in positions.items()],
            "max_poll_records": PAGE_RECORDS,
            "fetch_max_bytes": PAGE_BYTES,
        }
        wait_ms = 0 if self.results else self._wait_ms
        call = CALLS.consume_records(self._topic, "-", request, timeout=wait_ms, format="schema")
        answer = await self._session.request(call._replace(is_write=False, accept=COLUMNS), **_ONE_ROUND)
        self._compare_topic_id(answer.headers[TOPIC_ID])
        loss_mark = int(answer.headers.get(LOSS_MARK, 0))
        if outdated := [partition for partition, cursor in self._cursors.items() if cursor.loss_mark < loss_mark]:
            await self.check(outdated, loss_mark)
            # These records may be from before the loss, so the next read gets them again.
            self.results |= {partition: Page((), cursor) for partition, cursor in self._cursors.items()}
            return
        for part in partitions_in(answer):
            if part.partition_id in self._cursors:
                self._end(part.partition_id, self._result_of(part))

    def _result_of(self, part: PartitionColumns) -> Result:
        if part.error_code is not None:
            return part.error()
        cursor = self._cursors[part.partition_id]
        position, loss_mark = cursor
        is_at_end = part.next_offset >= part.last_stable_offset
        if not part.records.values and part.next_offset == position.offset:  # most partitions of a large topic are idle
            return Page((), cursor, (), is_at_end)
        if records := part.records.records(self._topic, part.partition_id):
            position = position.after(records[-1])
        end = Cursor(position._replace(offset=max(position.offset or 0, part.next_offset)), loss_mark)
        decodings = [part.records.decodings[index] for index in set(part.records.key_decodings) if index is not None]
        key_schema_ids = {used.schema_id or 0 for used in decodings if used.error is None}
        return Page(records, end, key_schema_ids, is_at_end)

    @staticmethod
    def _result_of_refusal(cursor: Cursor, error: Refused) -> Result:
        if error.code != OFFSET_OUT_OF_RANGE:
            return error
        offset = cursor.position.offset or 0
        oldest_offset = error.details["earliest_offset"]
        return LostPosition(stops.deleted(offset, oldest_offset) if offset < oldest_offset else stops.shortened(offset))


def _entry_of(partition: int, position: Position) -> PartitionPosition:
    if position.leader_epoch is None:  # the position has no past, so it only learns the epoch
        return {"partition_id": partition, "offset": 0}
    entry: PartitionPosition = {
        "partition_id": partition,
        "offset": position.offset or 0,
        "leader_epoch": position.leader_epoch,
    }
    if position.last_offset is not None and position.last_timestamp is not None:
        entry["last_record"] = {"offset": position.last_offset, "timestamp": position.last_timestamp}
    return entry
