"""Copies the offsets of the source's groups, for the partitions that are mirrored.

M4: an offset is capped at the end of the copy, so it passes no record that the group has not read, and the coordinator
takes it only if it is ahead and the group has no members here. M3: it has no leader epoch; with the source's, a Java
consumer would read nothing.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from broker.steps import runs
from cli.client.http_client import RequestFailure
from cli.copying.group_requests import COMMIT, QUEUE_RESTORE, offsets_at_once
from cli.mirroring.feed import PartitionFeed
from cli.mirroring.source import Source, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from wire.messages import ApiKey
from wire.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest, RequestGroup
from wire.messages.list_groups import ListedGroup, ListGroupsRequest
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup

GROUPS_AT_ONCE: Final = 100
REFUSED_PAUSE_S: Final = 5.0
MANY_GROUPS_SINCE: Final = 8
GROUP_NOT_EMPTY: Final = 40905
OFFSETS_TOPIC: Final = "__consumer_offsets"
ALL_GROUPS: Final = "the groups"
_NEEDS: Final = "Describe on the group"

Key = tuple[str, int]
_Entry = tuple[str, int, int, int, str]
"""Topic, partition, error code, offset and metadata."""


class SourceOffset(NamedTuple):
    offset: int
    metadata: str


class SourceGroup(NamedTuple):
    group_id: str
    is_stopped: bool
    is_share: bool
    """Its offsets are then the first unfinished ones."""
    offsets: dict[Key, SourceOffset]


class GroupCopier:
    def __init__(
        self,
        source: Source,
        target: Target,
        troubles: Troubles,
        feeds: Mapping[Key, PartitionFeed],
        is_selected: Callable[[str], object],
    ) -> None:
        self.groups: dict[str, SourceGroup] = {}
        """Those with an offset in a mirrored partition, as of the last round."""
        self._source = source
        self._target = target
        self._troubles = troubles
        self._feeds = feeds
        self._is_selected = is_selected
        self._reached: dict[str, dict[Key, int]] = {}
        """By group, the offsets that it is known to have reached here."""
        self._due_s: dict[str, float] = {}
        self._failures: dict[str, Failure] = {}
        """Of this round, by subject."""

    def forget(self, topic: str) -> None:
        """Call it when a topic is not mirrored any more: it may be deleted here, with its offsets."""
        for reached in self._reached.values():
            for key in [key for key in reached if key[0] == topic]:
                del reached[key]

    async def copy(self, *, is_last: bool = False) -> bool:
        """One round; returns whether something has failed for a reason that may pass.

        `is_last`: wait for the offsets that stopped groups have in open transactions.
        """
        earlier, self._failures = self._failures, {}
        found = await asyncio.gather(*(self._read(one, is_last=is_last) for one in self._source.broker_ids))
        self.groups = {group.group_id: group for some in found for group in some if group.offsets}
        if not self._failures:
            self._reached = {name: reached for name, reached in self._reached.items() if name in self.groups}
        self._check_coordinators()
        now_s = time.monotonic()
        self._due_s = {} if is_last else {name: due_s for name, due_s in self._due_s.items() if due_s > now_s}
        self._failures |= {subject: earlier[subject] for name in self._due_s if (subject := f"group {name}") in earlier}
        try:
            await self._commit_all([group for name, group in self.groups.items() if name not in self._due_s])
        except Failure as failure:
            self._failures[ALL_GROUPS] = failure
        for subject in earlier.keys() - self._failures.keys():
            self._troubles.clear(subject)
        for subject, found_failure in sorted(self._failures.items()):
            self._troubles.note(subject, found_failure)
        return any(one.exit_code is ExitCode.UNAVAILABLE for one in self._failures.values())

    def capped_groups(self) -> list[str]:
        """The stopped groups that have read records which are not copied yet."""
        return sorted(
            name
            for name, group in self.groups.items()
            if group.is_stopped
            and any(
                (feed := self._feeds.get(key)) is not None and feed.mirror and one.offset > feed.mirror.position
                for key, one in group.offsets.items()
            )
        )

    # ---- the source

    def _check_coordinators(self) -> None:
        """No broker lists the groups of a partition without a leader. Only some users may see that."""
        topic = self._source.topics.get(OFFSETS_TOPIC)
        if topic is not None and any(one.broker_id not in self._source.broker_ids for one in topic.leaders):
            self._failures[ALL_GROUPS] = Failure("some have no coordinator at the source", ExitCode.UNAVAILABLE)

    async def _read(self, broker_id: int, *, is_last: bool) -> list[SourceGroup]:
        """The groups that a broker coordinates."""
        found: list[SourceGroup] = []
        try:
            answer = await self._source.connection(broker_id).ask(ApiKey.LIST_GROUPS, ListGroupsRequest())
            if answer.error_code:
                raise refusal(answer.error_code, needs=_NEEDS)
            listed = [one for one in answer.groups if self._is_selected(one.group_id)]
            found += await self._read_share_offsets(broker_id, list(filter(_is_share, listed)))
            for is_stopped in (True, False):
                some = [one for one in listed if _is_stopped(one) is is_stopped and not _is_share(one)]
                found += await self._read_offsets(broker_id, some, are_stable=is_last and is_stopped)
        except Failure as failure:
            self._failures[ALL_GROUPS] = failure
        return found

    async def _read_offsets(
        self, broker_id: int, listed: Sequence[ListedGroup], *, are_stable: bool
    ) -> list[SourceGroup]:
        connection, found = self._source.connection(broker_id), []
        has_many = connection.version(ApiKey.OFFSET_FETCH) >= MANY_GROUPS_SINCE
        for some in runs(listed, GROUPS_AT_ONCE if has_many else 1):
            by_id = {one.group_id: one for one in some}
            groups = [OffsetFetchRequestGroup(group_id, topics=None) for group_id in by_id]
            request = OffsetFetchRequest(some[0].group_id, None, groups, require_stable=are_stable)
            answer = await connection.ask(ApiKey.OFFSET_FETCH, request)
            for one in answer.groups if has_many else [answer]:
                group = by_id[one.group_id] if has_many else some[0]
                entries = (
                    (topic.name, at.partition_index, at.error_code, at.committed_offset, at.metadata or "")
                    for topic in one.topics
                    for at in topic.partitions
                )
                found.append(self._group_of(group, one.error_code, entries))
        return found

    async def _read_share_offsets(self, broker_id: int, listed: Sequence[ListedGroup]) -> list[SourceGroup]:
        found = []
        for some in runs(listed, GROUPS_AT_ONCE):
            by_id = {one.group_id: one for one in some}
            request = DescribeShareGroupOffsetsRequest([RequestGroup(group_id, None) for group_id in by_id])
            answer = await self._source.connection(broker_id).ask(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, request)
            for one in answer.groups:
                entries = (
                    (topic.topic_name, at.partition_index, at.error_code, at.start_offset, "")
                    for topic in one.topics
                    for at in topic.partitions
                )
                found.append(self._group_of(by_id[one.group_id], one.error_code, entries))
        return found

    def _group_of(self, listed: ListedGroup, error_code: int, entries: Iterable[_Entry]) -> SourceGroup:
        offsets = {}
        for topic, partition, code, offset, metadata in entries:
            if (topic, partition) in self._feeds:
                error_code = error_code or code
                if not code and offset >= 0:
                    offsets[topic, partition] = SourceOffset(offset, metadata)
        if error_code:
            self._failures[f"group {listed.group_id}"] = refusal(error_code, needs=_NEEDS)
        return SourceGroup(listed.group_id, _is_stopped(listed), _is_share(listed), offsets)

    # ---- this cluster

    async def _commit_all(self, groups: Iterable[SourceGroup]) -> None:
        moves = {group.group_id: ahead for group in groups if (ahead := self._ahead(group))}
        if not moves:
            return
        feeds = {key: self._feeds[key] for ahead in moves.values() for key in ahead}
        ids = await self._source.topic_ids({topic for topic, _ in feeds})  # offsets name their topics
        same = {
            key for key, feed in feeds.items() if ids.get(feed.topic) == feed.topic_id and self._feeds.get(key) is feed
        }
        await asyncio.gather(
            *(
                self._commit(name, {key: one for key, one in ahead.items() if key in same})
                for name, ahead in moves.items()
            )
        )

    def _ahead(self, group: SourceGroup) -> dict[Key, SourceOffset]:
        """The capped offsets that the group may not have reached here."""
        reached, ahead = self._reached.get(group.group_id, {}), {}
        for key, one in group.offsets.items():
            if one.offset > reached.get(key, -1) and (feed := self._feeds.get(key)) is not None:
                offset = None if feed.mirror is None else feed.mirror.capped(one.offset)
                if offset is not None and offset > reached.get(key, -1):
                    ahead[key] = SourceOffset(offset, one.metadata)
        return ahead

    async def _commit(self, group_id: str, offsets: Mapping[Key, SourceOffset]) -> None:
        try:
            for some in runs(offsets.items(), offsets_at_once(group_id)):
                await self._target.send("POST", *_commit_request(self.groups[group_id], some))
                self._reached.setdefault(group_id, {}).update((key, one.offset) for key, one in some)
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                self._due_s[group_id] = time.monotonic() + REFUSED_PAUSE_S
            if isinstance(failure, RequestFailure) and failure.error_code == GROUP_NOT_EMPTY:
                self._troubles.notice_once(f"Group {group_id} has members here, so it keeps its own offsets.")
            else:
                self._failures[f"group {group_id}"] = failure


def _is_stopped(group: ListedGroup) -> bool:
    return group.group_state.lower() == "empty"


def _is_share(group: ListedGroup) -> bool:
    return group.group_type.lower() == "share"


def _commit_request(group: SourceGroup, offsets: Iterable[tuple[Key, SourceOffset]]) -> tuple[str, Mapping[str, Any]]:
    """The path and the body."""
    if group.is_share:
        rows = [{"topic_name": key[0], "partition_id": key[1], "next_offset": one.offset} for key, one in offsets]
        return QUEUE_RESTORE.request(group.group_id, {"partitions": rows, "only_forward": True})
    rows = [{"topic_name": key[0], "partition_id": key[1], **one._asdict()} for key, one in offsets]
    return COMMIT.request(group.group_id, {"offsets": rows, "only_forward": True})
