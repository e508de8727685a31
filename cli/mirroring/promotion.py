"""Promotes mirrors to ordinary, writable topics (M2).

A promotion checks that the source is no longer written to, copies the remaining records, and deletes the setting
`mirror.source`. Nothing is promoted unless every named topic ends at exactly the same offsets as at the source. Each
step can be repeated, and `kraft mirror` may keep running meanwhile.
"""

import asyncio
import contextlib
import re
import shlex
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from broker.errors import ExpectedOffsetError
from cli.backups.checkpoint_texts import lines_text, names_text
from cli.backups.group_requests import group_text
from cli.changes.configs import opening_changes
from cli.client.cluster_partitions import list_partitions
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.mirroring.feed import new_backoff
from cli.mirroring.mirror_run import MirrorRun
from cli.mirroring.mirror_source import mirrored_cluster_id
from cli.mirroring.source import LedPartition, Source
from cli.mirroring.target import Target, TargetPartition
from cli.mirroring.waiting_letters import stranded_letters
from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import AlteredConfigs, TopicData
from wire.messages.list_offsets import LATEST_TIMESTAMP

QUIET_S: Final = 2.0
"""For how long the source's partitions must not grow before the last records are copied."""
OPENING_S: Final = 3.0
"""The longest wait for this cluster's leaders to learn that a topic is promoted."""
PATTERN_SHOWN_MAX: Final = 400
NOT_PROMOTED: Final = "nothing was promoted"

Key = tuple[str, int]


class _Ends(NamedTuple):
    last_stable_offset: int
    high_watermark: int


async def find_topics(target: Target, names: Sequence[str]) -> dict[str, TopicData]:
    """Return this cluster's description of each named topic. Raises Failure if a topic is missing or being restored."""

    def read(client: HttpClient) -> dict[str, TopicData]:
        return dict(zip(names, ask_each(client, client.api.get_topic, names), strict=True))

    rows = await target.call(read)
    for name, row in rows.items():
        if "mirror_source" in row and mirrored_cluster_id(row["mirror_source"]) is None:
            message = f"topic {name} is not a mirror, but is being restored: run `kraft restore` again; {NOT_PROMOTED}"
            raise Failure(message, ExitCode.CONFLICT)
    return rows


async def catch_up(
    run: MirrorRun, rows: Mapping[str, TopicData], *, timeout_s: float, group_pattern: re.Pattern[str] | None
) -> None:
    """Check that the source is quiet, and copy the remaining records of these topics and the offsets of their groups.

    Raises Failure unless the copies are complete. `group_pattern` is the value of --groups, which is needed only for
    the advice about groups that can't be copied.
    """
    _check_sources(run, rows)
    first = await _read_ends(run.source, list(rows), timeout_s)
    await _check_writable(run.target, [name for name, row in rows.items() if "mirror_source" not in row], first)
    if not any("mirror_source" in row for row in rows.values()):
        return
    # Comparing the ends with themselves finds open transactions, without the wait.
    _check_quiet(first, first)
    await asyncio.sleep(QUIET_S)
    _check_quiet(first, await _read_ends(run.source, list(rows), timeout_s))
    await run.copy_once()
    run.troubles.show(is_last=True)
    if run.troubles.shown:
        advice = _advice_on_groups(run.groups.failed_groups, group_pattern)
        raise Failure(f"the copy is not complete: {NOT_PROMOTED}{advice}")
    if stranded := await stranded_letters(run, rows):
        heading = f"dead letters wait at the source that could not be retried here, and {NOT_PROMOTED}"
        lines = [f"queue {group_text(group_id)}: {reason}" for group_id, reason in stranded.items()]
        raise Failure(lines_text(heading + _advice_on_groups(list(stranded), group_pattern), lines), ExitCode.CONFLICT)
    _check_quiet(first, await _read_ends(run.source, list(rows), timeout_s))
    for key, ends in first.items():
        if key[0] in run.topics.mirrored and (
            (mirror := run.feeds[key].mirror) is None or mirror.end_offset != ends.high_watermark
        ):
            raise Failure(f"{key[0]}-{key[1]} has changed meanwhile, and {NOT_PROMOTED}: try again", ExitCode.CONFLICT)
    if running := sorted(group_text(name) for name, group in run.groups.groups.items() if not group.is_stopped):
        run.troubles.notice_once(
            f"These groups have members at the source, and will read again here what they read there from now on: "
            f"{names_text(running)}."
        )


def _advice_on_groups(group_ids: Sequence[str], given: re.Pattern[str] | None) -> str:
    """Return advice with a pattern for --groups that leaves out these groups, which can't be copied.

    The pattern also leaves out what `given`, the operator's own pattern, leaves out. Without groups the advice is
    empty.
    """
    if not group_ids:
        return ""
    selected = "(?s:.*)" if given is None else f"(?:{given.pattern})"
    pattern = f"(?!(?:{'|'.join(map(re.escape, group_ids))})$){selected}"
    has_flags = given is not None and given.flags != re.UNICODE  # such as (?i), which must stand at the start
    is_shown = len(pattern) <= PATTERN_SHOWN_MAX and pattern.isprintable() and not has_flags
    option = f"--groups {shlex.quote(pattern)}" if is_shown else "a pattern in --groups that does not match them"
    return f"; to leave out the groups that can't be copied, give {option}"


def _check_sources(run: MirrorRun, rows: Mapping[str, TopicData]) -> None:
    """Raise Failure if one of the mirrors is not a copy of the topic that has its name at this source now."""
    for name, row in rows.items():
        there = run.source.topics.get(name)
        mirror_source = row.get("mirror_source")
        if mirror_source is None or (there is not None and mirror_source == run.topics.mirror_source_of(there)):
            continue
        code = ExitCode.CONFLICT
        if (cluster_id := mirrored_cluster_id(mirror_source)) != run.source.cluster_id:
            reason = f"mirrors cluster {cluster_id}, but --from is cluster {run.source.cluster_id}"
        elif there is None:
            reason = "is deleted at the source, or its user may not describe it"
            code = ExitCode.NOT_FOUND
        else:
            reason = "was deleted and recreated at the source"
        raise Failure(f"topic {name} {reason}: {NOT_PROMOTED}; --force promotes it as it is", code)


async def _check_writable(target: Target, names: Sequence[str], ends: Mapping[Key, _Ends]) -> None:
    """Raise Failure if one of these topics, which are not mirrors, ends earlier in this cluster than at the source.

    Otherwise such a topic counts as already promoted, so that the command can be repeated.
    """
    for name in names:
        rows = await target.call(partial(list_partitions, topic=name))
        here = {row["partition_id"]: row["high_watermark"] for row in rows}
        for (topic, index), there in ends.items():
            if topic == name and (end := here.get(index, 0)) is not None and end < there.high_watermark:
                raise Failure(
                    f"topic {name} is not a mirror, and {name}-{index} ends at offset {end}, at the source at "
                    f"{there.high_watermark}: it was created here, or written there since; {NOT_PROMOTED}",
                    ExitCode.CONFLICT,
                )


def _check_quiet(first: Mapping[Key, _Ends], now: Mapping[Key, _Ends]) -> None:
    """Raise Failure if the source's partitions have changed between two readings, or have an open transaction."""
    lines = []
    for (topic, index), ends in now.items():
        if (topic, index) not in first:
            lines.append(f"{topic}-{index} is new")
        elif (before := first[topic, index].high_watermark) != ends.high_watermark:
            lines.append(f"{topic}-{index} is being written: its end has moved from {before} to {ends.high_watermark}")
        elif ends.last_stable_offset < ends.high_watermark:
            lines.append(f"{topic}-{index} has an open transaction, from offset {ends.last_stable_offset} on")
    lines += [f"{topic}-{index} is gone" for topic, index in first.keys() - now.keys()]
    if lines:
        heading = f"the source is still in use, and {NOT_PROMOTED}: stop its producers, and try again"
        raise Failure(lines_text(heading, lines), ExitCode.CONFLICT)


async def _read_ends(source: Source, names: Sequence[str], timeout_s: float) -> dict[Key, _Ends]:
    """Return the source's end offsets of all partitions of these topics, waiting up to `timeout_s` for leaders."""
    deadline_s = time.monotonic() + timeout_s
    backoff = new_backoff()
    while True:
        try:
            await source.refresh()
            return await _ask_leaders(source, names)
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE or time.monotonic() > deadline_s:
                raise Failure(f"{failure.message}; {NOT_PROMOTED}", failure.exit_code) from None
        await backoff.pause()


async def _ask_leaders(source: Source, names: Sequence[str]) -> dict[Key, _Ends]:
    by_broker: dict[int, list[LedPartition]] = {}
    for topic in filter(None, map(source.topics.get, names)):
        for index, leader in enumerate(topic.leaders):
            by_broker.setdefault(leader.broker_id, []).append(LedPartition(topic.name, index, leader.epoch))
    found = {}
    for broker_id, led in by_broker.items():
        try:
            stable = await source.list_offsets(broker_id, led, LATEST_TIMESTAMP, committed_only=True)
            latest = await source.list_offsets(broker_id, led, LATEST_TIMESTAMP)
        except Failure as failure:
            stable = latest = dict.fromkeys(led, failure)
        for partition in led:
            for offset in (answers := (stable[partition], latest[partition])):
                if isinstance(offset, Failure):
                    raise Failure(f"{partition.topic}-{partition.partition}: {offset.message}", offset.exit_code)
            found[partition.topic, partition.partition] = _Ends(
                *(offset for offset in answers if isinstance(offset, int))
            )
    return dict(sorted(found.items()))


async def open_topic(target: Target, row: TopicData, *, is_protected: bool) -> None:
    """Make a mirror writable by deleting its `mirror.source`, and wait briefly until its leaders know that.

    The wait is needed because a leader that does not know yet refuses writes, and producers do not retry that error.
    """
    name = row["topic_name"]
    change: AlteredConfigs = {"data": opening_changes(is_protected=is_protected)}
    await target.call(lambda client: client.api.using(patient=True).update_topic_config_batch(name, change))
    with contextlib.suppress(Failure, TimeoutError):
        async with asyncio.timeout(OPENING_S):
            partitions = await target.call(lambda client: list_partitions(client, topic=name))
            led = {
                partition["leader_id"]: partition["partition_id"]
                for partition in partitions
                if partition["leader_id"] is not None
            }
            for leader_id, index in led.items():
                await _until_copies_are_refused(TargetPartition(target, name, str(row["topic_id"]), index, leader_id))


async def _until_copies_are_refused(partition: TargetPartition) -> None:
    """Wait until the partition's leader refuses the mirror's writes, which shows that it knows of the promotion."""
    with contextlib.suppress(Failure):
        while True:
            with contextlib.suppress(ExpectedOffsetError):
                async with partition.borrow_routes() as routes:
                    await routes.end_at(0, 0)  # writes nothing
            await asyncio.sleep(0.02)
