"""Moves an inbox's positions at an operator's request: `resume` continues stopped partitions, and `reset` rebuilds.

Invariant (P10): a reset is refused before it changes anything if the topics no longer have the records to apply again.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from kraft_log.core.inbox.beginnings import overruling, waits_for_start
from kraft_log.core.inbox.facts import Commit, Facts
from kraft_log.core.inbox.group_reads import read_commits
from kraft_log.core.inbox.pages import Position, check_positions, read_bounds
from kraft_log.core.inbox.stops import Stop, with_advice
from kraft_log.core.inbox.store import Change
from kraft_log.core.protocol.error_codes import TOPIC_NOT_FOUND
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.inbox.pages import Bounds
    from kraft_log.core.inbox.store import PositionRow, Store
    from kraft_log.core.requests.session import Session

Key = tuple[str, int]
At = Literal["stored", "oldest", "group"] | int

_LOSSES_NAMED_MAX: Final = 3


class Resumption(NamedTuple):
    at: At
    topic: str | None
    partition: int | None
    commits: Mapping[Key, Commit]
    """The group's commits, if `at` needs them."""

    def is_for(self, row: PositionRow) -> bool:
        if self.topic not in (None, row.topic) or self.partition not in (None, row.partition):
            return False
        if row.stop_reason is None:
            return isinstance(self.at, int)
        return self.at != "group" or Stop.of(row.stop_reason).is_about_commit


def resume(store: Store, execute: Execute, wanted: Resumption) -> int:
    """Let positions continue in the present log, and return their number. Only an offset moves a running one."""
    now_ms = store.facts.lock(execute)
    rows = [row for row in store.lock_rows(execute, wanted.topic, wanted.partition) if wanted.is_for(row)]
    if isinstance(wanted.at, int) and not rows:
        raise LookupError(
            f"the inbox has no position in {wanted.topic}-{wanted.partition}. If the topic is new to it, give the "
            "handler a `start`."
        )
    all_facts = store.facts_of(execute, rows)
    changes = [_resumed(row, all_facts[row.id], wanted, now_ms) for row in rows]
    for row, change in zip(rows, changes, strict=True):
        store.save(execute, row, change)
    return len(rows)


def _resumed(row: PositionRow, former: Facts, wanted: Resumption, now_ms: int) -> Change:
    stop = None if row.stop_reason is None else Stop.of(row.stop_reason)
    offset = _resumed_offset(row, stop, wanted)
    # Without a mark, the group has the commit that has stopped the partition, or one of an earlier release's instance.
    seen_offset = stop.offset if stop is not None and stop.is_about_commit else None
    overruled_offset = max(seen_offset or 0, row.position.offset or 0, former.overruled_offset or 0)
    facts = overruling(former.without_repeats(), Commit(overruled_offset, None), now_ms)
    if stop is None or stop.kind == "consumer":
        facts = facts._replace(first_offset=min(facts.first_offset, offset or 0))
    elif stop.kind == "start" and wanted.at != "oldest":  # the consumer's records belong to a rebuild
        facts = facts._replace(first_offset=0, adopted_offset=offset or 0)
    elif stop.kind == "recreated" and wanted.at == "stored":  # the new log has the same records
        facts = facts._replace(first_topic_id=None)
    elif stop.kind == "recreated" or stop.has_lost_read_records:
        first_offset = min(facts.first_offset, offset or 0)
        facts = facts._replace(first_topic_id=None, first_offset=first_offset, has_lost_records=True)
        facts = facts._replace(adopted_offset=min(facts.adopted_offset, offset or 0))
    return Change(Position(offset=offset), trial=row.trial, facts=facts)


def _resumed_offset(row: PositionRow, stop: Stop | None, wanted: Resumption) -> int | None:
    if isinstance(wanted.at, int):
        return wanted.at
    assert stop is not None
    assert row.stop_reason is not None
    if wanted.at == "oldest":
        return None
    if wanted.at == "group":
        commit = wanted.commits.get((row.topic, row.partition))
        return stop.offset if commit is None else commit.offset  # it may have expired since
    if stop.has_lost_read_records or stop.kind == "start":
        why = with_advice(row.stop_reason, row.topic, row.partition)
        raise RuntimeError(f"{row.topic}-{row.partition} can't continue at a stored offset, because {why}")
    return row.position.offset


class Survey(NamedTuple):
    """What the cluster has said before a reset."""

    bounds: Mapping[str, Bounds | None]
    """Those of each topic that the inbox has begun, or begins behind a consumer. None stands for a deleted topic."""
    valid_ends: Mapping[Key, int | None]
    """Up to where the log has the records that were read, if the position no longer applies. None is unknown."""
    commits: Mapping[Key, Commit]


def topics_to_survey(rows: Sequence[PositionRow], handlers: Mapping[str, Handler]) -> set[str]:
    """Return the topics about which a reset must ask the cluster. One whose handler was removed needs no records."""
    begun = {row.topic for row in rows}
    if not handlers:  # a script may make an inbox only to reset it
        return begun
    return {topic for topic, handler in handlers.items() if topic in begun or handler.start == "group"}


async def survey(session: Session, name: str, topics: set[str], rows: Sequence[PositionRow]) -> Survey:
    """Raises KraftError, also if a partition is offline."""
    all_bounds: dict[str, Bounds | None] = {}
    valid_ends: dict[Key, int | None] = {}
    positions: dict[str, dict[int, Position]] = defaultdict(dict)
    for row in rows:
        positions[row.topic][row.partition] = row.position
    for topic in topics:
        try:
            all_bounds[topic] = bounds = await read_bounds(session, topic)
        except Refused as error:
            if error.code != TOPIC_NOT_FOUND:
                raise
            all_bounds[topic] = None
            continue
        bounds.check()
        present = {number: position for number, position in positions[topic].items() if number in bounds.ends}
        for number, lost in (await check_positions(session, topic, present)).items():
            stop = Stop.of(lost.reason)
            valid_ends[topic, number] = stop.offset if stop.kind == "lost" else None
    return Survey(all_bounds, valid_ends, await read_commits(session, name))


class Reset(NamedTuple):
    survey: Survey
    accepts_loss: bool
    resends: bool


def reset(store: Store, execute: Execute, wanted: Reset) -> None:
    """Return to the first offsets, and delete the parked records. It waits for the running transactions."""
    now_ms = store.facts.lock(execute)
    rows = store.lock_rows(execute, None, None)
    all_facts = store.facts_of(execute, rows)
    for row in filter(waits_for_start, rows):  # the consumer's records belong to the rebuild
        all_facts[row.id] = all_facts[row.id]._replace(first_offset=0)
    begun_topics = {row.topic for row in rows}
    unbegun = {
        topic: bounds
        for topic, bounds in wanted.survey.bounds.items()
        if bounds is not None and topic not in begun_topics
    }
    losses = [_loss_of((row.topic, row.partition), row.position, all_facts[row.id], wanted) for row in rows]
    for topic, bounds in unbegun.items():
        losses += [_loss_of((topic, partition), Position(), Facts(), wanted) for partition in bounds.ends]
    _check_losses(list(dict.fromkeys(filter(None, losses))), wanted)
    for row in rows:
        parked_offsets = {record.offset for record in store.take_parked(execute, row)}
        key = row.topic, row.partition
        change = _rebuilding(key, row, all_facts[row.id], parked_offsets, wanted, now_ms)
        store.save(execute, row._replace(parked_count=0), change)
    for topic, bounds in unbegun.items():
        changes = {number: _rebuilding((topic, number), None, Facts(), set(), wanted, now_ms) for number in bounds.ends}
        store.add_positions(execute, topic, changes)


def _loss_of(key: Key, position: Position, facts: Facts, wanted: Reset) -> str | None:
    """Return what a rebuild of this partition would lack, or None."""
    topic, partition = key
    if topic not in wanted.survey.bounds:
        return None
    if (bounds := wanted.survey.bounds[topic]) is None:
        return f"the topic {topic} is deleted"
    if (facts.first_topic_id or position.topic_id) not in (None, bounds.topic_id):
        return f"the topic {topic} was recreated or restored"
    if facts.has_lost_records or key in wanted.survey.valid_ends:
        return f"{topic}-{partition} has lost records that were applied"
    if (earliest := bounds.starts.get(partition, 0)) > facts.first_offset:
        return f"{topic}-{partition} no longer has the offsets {facts.first_offset} to {earliest - 1}"
    return None


def _check_losses(losses: Sequence[str], wanted: Reset) -> None:
    if losses and not wanted.accepts_loss:
        others_count = len(losses) - _LOSSES_NAMED_MAX
        listed = "; ".join(losses[:_LOSSES_NAMED_MAX]) + (f"; and {others_count} more" if others_count > 0 else "")
        raise RuntimeError(
            f"the inbox was not reset, because a rebuild would be incomplete: {listed}. To rebuild from the records "
            "that are left, pass accept_loss=True or --accept-loss."
        )


def _rebuilding(  # noqa: PLR0917 - they are the steps of one decision
    key: Key, row: PositionRow | None, former: Facts, parked_offsets: set[int], wanted: Reset, now_ms: int
) -> Change:
    """Return the change that makes a partition begin again. Without a row, only a consumer has read it."""
    topic, partition = key
    position = Position() if row is None else row.position
    bounds = wanted.survey.bounds.get(topic)
    commit = wanted.survey.commits.get(key)
    topic_id = position.topic_id if bounds is None else bounds.topic_id
    is_same_log = (former.first_topic_id or position.topic_id) in (None, topic_id)
    first_offset = former.first_offset if is_same_log else 0
    if bounds is not None and wanted.accepts_loss:
        first_offset = min(max(first_offset, bounds.starts.get(partition, 0)), bounds.ends.get(partition, 0))
    facts = overruling(former if is_same_log else former._replace(adopted_offset=0), commit, now_ms)
    facts = facts._replace(first_topic_id=topic_id, first_offset=first_offset, has_lost_records=False)
    if wanted.resends:
        return Change(Position(topic_id, first_offset), facts=facts.without_repeats())
    applied_end = position.offset or 0
    follows_consumer = row is None or (row.stop_reason is not None and Stop.of(row.stop_reason).is_about_commit)
    if commit is not None and (follows_consumer or former.is_overtaken_by(commit, position)):
        applied_end = max(applied_end, commit.offset)
    known = facts.in_log(position.topic_id or topic_id)
    valid_end = wanted.survey.valid_ends.get(key, max(applied_end, known.repeat_end))
    facts = _after_repeats(known, applied_end, valid_end, parked_offsets, 0 if bounds is None else bounds.loss_mark)
    if former.has_lost_records and parked_offsets:  # their offsets may belong to applied records of the present log
        facts = facts._replace(restored_end=facts.repeat_end)
    return Change(Position(topic_id, first_offset), facts=facts._replace(repeat_topic_id=topic_id))


def _after_repeats(
    known: Facts, applied_end: int, valid_end: int | None, parked_offsets: set[int], loss_mark: int
) -> Facts:
    """Return the facts with the records whose outbox rows a rebuild leaves out, and those whose rows are in doubt."""
    if valid_end is None:  # the log may have the applied records, or others
        return known.without_repeats()._replace(reset_end=0, restored_end=max(applied_end, known.repeat_end))
    known = known.at_loss_mark(loss_mark, applied_end)
    former_end = known.reset_end or 0
    still_unapplied = {
        offset for offset in known.unapplied_offsets if offset >= applied_end or offset in parked_offsets
    }
    return known._replace(
        reset_end=min(max(applied_end, former_end), valid_end),
        reset_loss_mark=loss_mark,
        unapplied_offsets=frozenset(still_unapplied | {offset for offset in parked_offsets if offset >= former_end}),
    )
