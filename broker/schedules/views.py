"""Shows, lists, counts and exports the schedules of one coordinator.

Each answer begins with a confirmation that the coordinator was not replaced, because "there is no such schedule" is
final for a client and for a backup (S23).
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final
from uuid import UUID

from msgspec import Raw
from msgspec.structs import replace

from archive.schedule_pages import PAGE_SCHEDULES_MAX, page_of
from archive.schedules import Schedule, ScheduleExport
from broker.coordination.shard import not_coordinator
from broker.health.conditions import Condition, Finding
from broker.schedules.calls import (
    ExportSchedules,
    ExportStretch,
    GetSchedule,
    ListSchedules,
    ListSchedulesWithKey,
    ListStretches,
    ListTaskSchedules,
    Pending,
    ScheduleStretches,
    TopicSchedules,
)
from broker.schedules.local_times import by_own_rules
from broker.schedules.log_reading import RecordReader
from broker.schedules.records import ENTRY, NAME_AT, RECEIPTS, content_in, digest_of
from broker.schedules.shard import UNCERTAIN_TIME, ScheduleShard, present_at
from broker.schedules.stretches import stretches_of
from broker.schedules.timetable import Entry, Timetable
from broker.steps import Pace
from logstore.log_answers import DamagedRangeError
from metadata.integers import MAX_INT64
from metadata.topic_names import SCHEDULE_SHARDS
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

OVERDUE_MS: Final = 10_000
"""A schedule counts as overdue this long after its time. That is longer than a failover takes."""
EXPORT_BYTES: Final = 512 * 1024
NAMED_MAX: Final = 3
"""How many topics, and how many schedules of each, a node names in health."""


async def get(shard: ScheduleShard, call: GetSchedule) -> Pending | None:
    await shard.confirm()
    entry = shard.core.entry(call.topic_id, digest_of(call.schedule_id))
    return entry and _pending(shard, shard.core.timetable(call.topic_id), entry, RecordReader(shard.replica))


async def list_page(shard: ScheduleShard, call: ListSchedules) -> list[Pending]:
    await shard.confirm()
    page = list[Pending]()
    position = call.after
    reader = RecordReader(shard.replica)
    pace = Pace()
    listed = shard.core.task_schedules if isinstance(call, ListTaskSchedules) else shard.core.timetables
    while len(page) < call.count_max and (timetable := listed.get(call.topic_id)) is not None:
        # The next entry is looked up after each pause, because the timetable may have changed.
        if (entry := next(timetable.entries_after(position), None)) is None:
            break
        pending = _pending(shard, shard.core.timetable(call.topic_id), entry, reader)
        position = entry.position
        key = call.key if isinstance(call, ListSchedulesWithKey) and call.key == pending.schedule.key else None
        page.append(replace(pending, schedule=replace(pending.schedule, key=key, value=None, headers=())))
        await pace.pause_if_due()
    return page


def _pending(shard: ScheduleShard, timetable: Timetable, entry: Entry, reader: RecordReader) -> Pending:
    schedule = by_own_rules(reader.read(entry.offset, Schedule))
    obstacle = timetable.obstacle_of(entry.digest)
    if obstacle is None and schedule.due_ms <= shard.node.clock.wall_ms():
        obstacle = timetable.stall
    return Pending(schedule, schedule.size_bytes, obstacle, entry.position)


def summaries(shard: ScheduleShard, *, only_overdue: bool = False) -> Iterator[TopicSchedules]:
    """Yield a summary for each existing topic that has schedules at this coordinator."""
    present = present_at(shard.node)
    topics = shard.node.image.topics
    now_ms = shard.node.clock.wall_ms() if present is None else present.earliest_ms
    for topic_id, timetable in list(shard.core.timetables.items()):
        overdue = timetable.overdue(now_ms - OVERDUE_MS)
        if (only_overdue and overdue is None) or topic_id not in topics or not timetable:
            continue
        if overdue is None:
            yield TopicSchedules(topic_id, len(timetable), next(timetable.entries_after()).time_ms)
        else:
            reason = UNCERTAIN_TIME if present is None else overdue.reason
            yield TopicSchedules(topic_id, len(timetable), overdue.due_ms, overdue.schedules_count, reason)


def future_run_findings(shards: Iterable[ScheduleShard]) -> Iterator[Finding]:
    """Yield a finding for each topic with schedules that are silent because the clock has gone back (D2)."""
    found: defaultdict[str, list[tuple[ScheduleShard, Entry]]] = defaultdict(list)
    for shard in shards:
        if (present := present_at(shard.node)) is not None:
            for topic_id, entries in shard.core.runs_after(present.future_ms):
                if (topic := shard.node.image.topics.get(topic_id)) is not None:
                    for entry in islice(entries, NAMED_MAX + 1):
                        found[topic.name].append((shard, entry))
    for name in sorted(found)[:NAMED_MAX]:
        ids = []
        for shard, entry in found[name][:NAMED_MAX]:
            with suppress(RefusedError):  # other conditions report a damaged log
                ids.append(repr(RecordReader(shard.replica).read(entry.offset, Schedule).schedule_id[:60]))
        named = ", ".join(sorted(ids) + ["..."] * (len(found[name]) > len(ids)))
        yield Finding(
            Condition.SCHEDULES_AHEAD,
            f"schedules of topic {name} have their last run in the future, because a clock has gone back ({named}): "
            f"declare them again to start them from the present; see `kraft schedule list {name}`",
        )


async def stretches(shard: ScheduleShard, _: ListStretches) -> ScheduleStretches:
    await shard.confirm()
    cells = sorted(shard.core.census.cells.values())
    end_offset = shard.core.census.end_offset
    return ScheduleStretches(shard.coordinator_id, end_offset, await Pace().collect(stretches_of(cells, end_offset)))


async def export(shard: ScheduleShard, call: ExportSchedules) -> ScheduleExport:
    """Return the pending schedules in the next part of the log, also those that are being delivered (D5)."""
    await shard.confirm()
    if not shard.leads:
        raise not_coordinator()
    replica = shard.replica
    pace = Pace()
    offset = max(call.offset, replica.earliest_offset)
    next_shard = (call.shard + 1, 0) if call.shard + 1 < SCHEDULE_SHARDS else None
    end_offset = call.end_offset if isinstance(call, ExportStretch) else MAX_INT64
    if offset >= min(replica.high_watermark, end_offset):
        return ScheduleExport([], next_shard)
    try:
        found = replica.fetch_now(offset, max_bytes=EXPORT_BYTES).slice
    except DamagedRangeError as damaged:
        if not shard.has_lost_records:
            raise  # the damage is new, so it may have pending schedules, which another replica still has
        return ScheduleExport([], (call.shard, damaged.next_offset))
    pending: defaultdict[UUID, list[Raw]] = defaultdict(list)
    for batch in iterate_batches(found.data):
        for at, _, key, value, _ in batch.records():
            if offset <= at < end_offset and key is not None and value is not None and key.startswith(ENTRY):
                topic_id = UUID(bytes=key[1:NAME_AT])
                entry = None if topic_id == RECEIPTS else shard.core.entry(topic_id, key[NAME_AT:])
                if entry is not None and entry.offset == at:
                    pending[topic_id].append(content_in(value, Raw))
        await pace.pause_if_due()
    pages = await pace.collect(
        page_of(topic_id, schedules[at : at + PAGE_SCHEDULES_MAX])
        for topic_id, schedules in pending.items()
        for at in range(0, len(schedules), PAGE_SCHEDULES_MAX)
    )
    # A record that was passed over because a later one has replaced it is followed by that later record.
    is_at_end = found.next_offset >= min(replica.high_watermark, end_offset)
    return ScheduleExport(pages, next_shard if is_at_end else (call.shard, found.next_offset))


def merge_summaries(parts: Iterable[TopicSchedules]) -> list[TopicSchedules]:
    """Merge the summaries of several coordinators into one for each topic, with the obstacle of its oldest schedule."""
    merged: dict[UUID, TopicSchedules] = {}
    for part in sorted(parts, key=lambda part: part.next_ms):
        if (known := merged.setdefault(part.topic_id, part)) is not part:
            merged[part.topic_id] = replace(
                known,
                count=known.count + part.count,
                overdue_count=known.overdue_count + part.overdue_count,
                obstacle=known.obstacle or part.obstacle,
            )
    return list(merged.values())
