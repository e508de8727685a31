"""Copies the offsets that the source's groups have in the mirrored partitions.

Invariants:
- M4: an offset is capped at the end of the copy, so that the group skips no record that it has not read. The
  coordinator takes the offset only if it moves the group forward, and if the group has neither members in this cluster
  nor an offset that was set here. The command reports the offsets that stay different.
- M5: from a source that is Kraft, the last round of a run also copies each share group's whole state.
- M3: a copied offset has no leader epoch, because with the source's epoch a Java consumer would read nothing.
"""

import asyncio
import time
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import DecodeError, msgpack

from archive.group_offsets import GroupOffset, QueueCopy
from broker.steps import runs
from cli.backups.group_requests import group_text, offsets_at_once
from cli.backups.state_restore import queue_restores
from cli.client.cluster_partitions import key_of
from cli.client.http_client import RequestFailure
from cli.mirroring.feed import PartitionFeed
from cli.mirroring.group_settings import GroupSettingsFollower
from cli.mirroring.offset_differences import Difference, Key, OffsetDifferences
from cli.mirroring.source import Source, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import GroupOffsetsCopy, KeptOffset, OffsetCopy
from kraft_log.core.protocol.error_codes import GROUP_NOT_EMPTY
from kraft_log.core.requests.session import CALLS
from metadata.group_configs import SHARE_START
from wire.messages import ApiKey
from wire.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest, RequestGroup, ResponseGroup
from wire.messages.list_groups import ListedGroup, ListGroupsRequest
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup

GROUPS_AT_ONCE: Final = 100
REFUSED_PAUSE_S: Final = 5.0
MANY_GROUPS_SINCE: Final = 8
"""The first version of OffsetFetch that can ask for several groups."""
OFFSETS_TOPIC: Final = "__consumer_offsets"
ALL_GROUPS: Final = "the groups"
ALL_SETTINGS: Final = "the settings of groups"
GUESSED: Final = -1
"""The entry in `GroupCopier._sent` for a partition in which a share group has no start offset at the source.

It means that the mirror has dealt with the partition, so that it guesses a start only once.
"""
_NEEDS: Final = "Describe on the group"

_Entry = tuple[str, int, int, int, str]
"""One partition in an answer of the source: topic, partition, error code, offset and metadata."""


class SourceOffset(NamedTuple):
    offset: int
    metadata: str


class SourceGroup(NamedTuple):
    """A group of the source, with its offsets in the mirrored partitions."""

    group_id: str
    is_stopped: bool
    """Whether the group has no members at the source."""
    is_share: bool
    """Whether this is a share group. Each of its offsets is then the offset of the first unfinished job."""
    offsets: dict[Key, SourceOffset]
    unstarted: list[Key]
    """The partitions that a share group reads, and for which the source has stored no start offset."""
    queues: Mapping[Key, QueueCopy] = {}
    """A share group's whole states. Only Kraft tells them, and only the last round asks for them."""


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
        """The source's groups that read a mirrored partition, as the last round found them."""
        self._source = source
        self._target = target
        self._troubles = troubles
        self._feeds = feeds
        self._is_selected = is_selected
        self.settings = GroupSettingsFollower(source, target, troubles, is_selected)
        self._differences = OffsetDifferences(troubles)
        self._sent: dict[str, dict[Key, int]] = {}
        """The offsets that were last sent to this cluster, by group, whether the cluster took them or not."""
        self._listed: list[str] = []
        """The ids of all selected groups of the source, including groups whose offsets the source refuses to show."""
        self._due_s: dict[str, float] = {}
        """When to try again each group whose offsets this cluster has refused."""
        self._failures: dict[str, Failure] = {}
        """The failures of the current round, by the subject under which `Troubles` reports them."""

    def forget(self, topic: str) -> None:
        """Forget which offsets were sent for a topic that is not mirrored any more.

        The topic may be deleted in this cluster, with its offsets. If it is then mirrored again, they must be sent
        again.
        """
        for sent in self._sent.values():
            for key in [key for key in sent if key[0] == topic]:
                del sent[key]

    async def copy(self, *, is_last: bool = False) -> bool:
        """Copy the groups' settings and offsets once. Returns whether something has failed for a temporary reason.

        With `is_last`, a stopped group that has offsets in an open transaction counts as such a failure, so that the
        caller waits for these offsets. Groups that this cluster has refused lately are then tried again at once.
        """
        earlier, self._failures = self._failures, {}
        self.groups = await self._read_all(is_last=is_last)
        if not self._failures:
            # The source has answered completely, so a group that is missing is really gone.
            self._sent = {name: sent for name, sent in self._sent.items() if name in self.groups}
        self._check_coordinators()
        now_s = time.monotonic()
        self._due_s = {} if is_last else {name: due_s for name, due_s in self._due_s.items() if due_s > now_s}
        # A group that this round skips keeps its failure, which would otherwise be reported as ended.
        self._failures |= {subject: earlier[subject] for name in self._due_s if (subject := _subject(name)) in earlier}
        try:
            await self.settings.follow({name for name, group in self.groups.items() if group.is_share}, is_last=is_last)
        except Failure as failure:
            self._failures[ALL_SETTINGS] = failure
        for name, dropping in self.settings.dropping.items():
            self._failures[f"the dead letters of {_subject(name)}"] = dropping
        try:
            await self._commit_all([group for name, group in self.groups.items() if name not in self._due_s])
        except Failure as failure:
            self._failures[ALL_GROUPS] = failure
        await self._settle_doubts()
        self._differences.end_round()
        for subject in earlier.keys() - self._failures.keys():
            self._troubles.clear(subject)
        for subject, found_failure in sorted(self._failures.items()):
            self._troubles.note(subject, found_failure)
        return any(failure.exit_code is ExitCode.UNAVAILABLE for failure in self._failures.values())

    @property
    def failed_groups(self) -> list[str]:
        """The groups that the last round could not copy."""
        return sorted(name for name in self._listed if _subject(name) in self._failures)

    def share_groups(self) -> list[str]:
        """Return the printable names of the share groups of which only the start offsets can be copied."""
        return sorted(
            group_text(name)
            for name, group in self.groups.items()
            if group.is_share and group.offsets and not group.queues
        )

    def capped_groups(self) -> list[str]:
        """Return the printable names of the stopped groups that have read further at the source than the mirror has."""
        return sorted(
            group_text(name)
            for name, group in self.groups.items()
            if group.is_stopped
            and any(
                (feed := self._feeds.get(key)) is not None and feed.mirror and committed.offset > feed.mirror.position
                for key, committed in group.offsets.items()
            )
        )

    # ---- the source

    def _check_coordinators(self) -> None:
        """Note a failure if a partition of the source's `__consumer_offsets` has no leader.

        No broker lists the groups of such a partition, so they would be missed without any error. The check works only
        if the mirror's user may describe that topic.
        """
        topic = self._source.topics.get(OFFSETS_TOPIC)
        if topic is not None and any(leader.broker_id not in self._source.broker_ids for leader in topic.leaders):
            self._failures[ALL_GROUPS] = Failure("some have no coordinator at the source", ExitCode.UNAVAILABLE)

    async def _read_all(self, *, is_last: bool) -> dict[str, SourceGroup]:
        by_broker = await asyncio.gather(*(self._read(broker, is_last=is_last) for broker in self._source.broker_ids))
        self._listed = [group.group_id for groups in by_broker for group in groups]
        return {group.group_id: group for groups in by_broker for group in groups if group.offsets or group.unstarted}

    async def _settle_doubts(self) -> None:
        """Read the source's groups again if a copied offset seems ahead, to learn if its group was set back."""
        if self._differences.doubts:
            groups = await self._read_all(is_last=False)
            for name in list(self._differences.doubts):
                if name in groups or not self._failures:
                    offsets = groups[name].offsets if name in groups else {}
                    self._differences.settle_doubts(name, {key: there.offset for key, there in offsets.items()})

    async def _read(self, broker_id: int, *, is_last: bool) -> list[SourceGroup]:
        """Return the selected groups that a broker coordinates. After a failure, note it and return what was read."""
        found: list[SourceGroup] = []
        try:
            answer = await self._source.connection(broker_id).ask(ApiKey.LIST_GROUPS, ListGroupsRequest())
            if answer.error_code:
                raise refusal(answer.error_code, needs=_NEEDS)
            listed = [group for group in answer.groups if self._is_selected(group.group_id)]
            found += await self._read_share_offsets(broker_id, list(filter(_is_share, listed)), wants_states=is_last)
            for is_stopped in (True, False):
                some = [group for group in listed if _is_stopped(group) is is_stopped and not _is_share(group)]
                found += await self._read_offsets(broker_id, some, are_stable=is_last and is_stopped)
        except Failure as failure:
            self._failures[ALL_GROUPS] = failure
        return found

    async def _read_offsets(
        self, broker_id: int, listed: Sequence[ListedGroup], *, are_stable: bool
    ) -> list[SourceGroup]:
        connection = self._source.connection(broker_id)
        found = []
        has_many = connection.version(ApiKey.OFFSET_FETCH) >= MANY_GROUPS_SINCE
        for some in runs(listed, GROUPS_AT_ONCE if has_many else 1):
            by_id = {group.group_id: group for group in some}
            groups = [OffsetFetchRequestGroup(group_id, topics=None) for group_id in by_id]
            request = OffsetFetchRequest(some[0].group_id, None, groups, require_stable=are_stable)
            answer = await connection.ask(ApiKey.OFFSET_FETCH, request)
            fetched_groups = answer.groups if has_many else [answer]
            for fetched in fetched_groups:
                group = by_id[fetched.group_id] if has_many else some[0]
                entries = (
                    (topic.name, at.partition_index, at.error_code, at.committed_offset, at.metadata or "")
                    for topic in fetched.topics
                    for at in topic.partitions
                )
                found.append(self._group_of(group, fetched.error_code, entries))
        return found

    async def _read_share_offsets(
        self, broker_id: int, listed: Sequence[ListedGroup], *, wants_states: bool
    ) -> list[SourceGroup]:
        found = []
        for some in runs(listed, GROUPS_AT_ONCE):
            by_id = {group.group_id: group for group in some}
            request = DescribeShareGroupOffsetsRequest(
                [RequestGroup(group_id, None, wants_states) for group_id in by_id]
            )
            answer = await self._source.connection(broker_id).ask(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, request)
            for described in answer.groups:
                entries = (
                    (topic.topic_name, at.partition_index, at.error_code, at.start_offset, "")
                    for topic in described.topics
                    for at in topic.partitions
                )
                group = self._group_of(by_id[described.group_id], described.error_code, entries)
                found.append(group._replace(queues=_states_in(described, group.offsets)))
        return found

    def _group_of(self, listed: ListedGroup, error_code: int, entries: Iterable[_Entry]) -> SourceGroup:
        offsets = {}
        unstarted = []
        for topic, partition, code, offset, metadata in entries:
            if (topic, partition) in self._feeds:
                error_code = error_code or code
                if not code and offset >= 0:
                    offsets[topic, partition] = SourceOffset(offset, metadata)
                elif not code and _is_share(listed):
                    unstarted.append((topic, partition))
        if error_code:
            self._failures[_subject(listed.group_id)] = refusal(error_code, needs=_NEEDS)
        return SourceGroup(listed.group_id, _is_stopped(listed), _is_share(listed), offsets, unstarted)

    # ---- this cluster

    async def _commit_all(self, groups: Iterable[SourceGroup]) -> None:
        moves = {group.group_id: due for group in groups if (due := self._changed(group) | self._guesses(group))}
        if not moves:
            return
        feeds = {key: self._feeds[key] for due in moves.values() for key in due}
        # The source's offsets name their topics only by name. If a topic was deleted and created again, they belong to
        # the new topic, and must not be applied to the copy of the old topic.
        ids = await self._source.topic_ids({topic for topic, _ in feeds})  # offsets name their topics
        same = {
            key for key, feed in feeds.items() if ids.get(feed.topic) == feed.topic_id and self._feeds.get(key) is feed
        }
        await asyncio.gather(
            *(
                self._commit(self.groups[name], {key: copy for key, copy in due.items() if key in same})
                for name, due in moves.items()
            )
        )

    def _changed(self, group: SourceGroup) -> dict[Key, SourceOffset]:
        """Return the group's offsets, capped at the ends of the copies, that differ from what was last sent.

        An offset that has moved back is included too. The cluster declines it, and its answer reveals the difference.
        """
        sent = self._sent.get(group.group_id, {})
        changed = {}
        for key, there in group.offsets.items():
            if there.offset != sent.get(key) and (feed := self._feeds.get(key)) is not None:
                offset = None if feed.mirror is None else feed.mirror.capped(there.offset)
                if offset is not None and offset != sent.get(key):
                    changed[key] = SourceOffset(offset, there.metadata)
        return changed

    def _guesses(self, group: SourceGroup) -> dict[Key, SourceOffset]:
        """Return start offsets for a share group in the partitions for which the source has stored none (M5).

        Kafka stores no start offset until the group has finished a job in the partition. With
        `share.auto.offset.reset=latest`, the best guess is the present end of the copy. If the choice were left to the
        group's first worker in this cluster, the group would skip all jobs that arrive until then.
        """
        if not group.unstarted or ALL_SETTINGS in self._failures:
            return {}
        sent = self._sent.setdefault(group.group_id, {})
        start = self.settings.at_source(group.group_id).get(SHARE_START)
        mirrors = {
            key: feed.mirror
            for key in group.unstarted
            if key not in sent and (feed := self._feeds.get(key)) and feed.mirror and _has_caught_up(feed)
        }
        if start in ("latest", "earliest"):
            return {key: SourceOffset(copy.end_offset if start == "latest" else 0, "") for key, copy in mirrors.items()}
        # Any other setting needs no warning, because the first worker then begins where it would at the source.
        if start in (None, "latest"):
            self._differences.name_unstarted(group.group_id, mirrors, f"by {SHARE_START} when its first worker comes")
        sent.update(dict.fromkeys(mirrors, GUESSED))
        return {}

    async def _commit(self, group: SourceGroup, offsets: Mapping[Key, SourceOffset]) -> None:
        """Send a group's offsets to this cluster, and report those that stay different. Failures are only noted."""
        group_id = group.group_id
        kept = dict[Key, KeptOffset]()
        sent: dict[Key, int] = {}
        try:
            await self._send_states(group, offsets)
            for some in runs(offsets.items(), offsets_at_once(group_id)):
                kept |= await self._send(group, some)
                sent.update((key, copy.offset) for key, copy in some)
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                self._due_s[group_id] = time.monotonic() + REFUSED_PAUSE_S
            if isinstance(failure, RequestFailure) and failure.error_code == GROUP_NOT_EMPTY:
                name = group_text(group_id)
                self._troubles.notice_once(f"Group {name} has members here, so it keeps its own offsets.")
            else:
                self._failures[_subject(group_id)] = failure
        guesses = {key: offset for key, offset in sent.items() if key not in group.offsets}
        self._sent.setdefault(group_id, {}).update(sent | dict.fromkeys(guesses, GUESSED))
        self._name_differences(group, kept, guesses)

    async def _send_states(self, group: SourceGroup, keys: Iterable[Key]) -> None:
        """Send a share group's whole states in these partitions, where they say more than the start offsets do."""
        states = []
        for key in keys:
            queue = group.queues.get(key)
            feed = self._feeds.get(key)
            if queue is None or feed is None or feed.mirror is None or not _has_more_than_start(queue):
                continue
            named_end = max([queue.next_offset, *(offset + 1 for offset, _ in queue.cancels[-1:])])
            if (end := feed.mirror.capped(named_end)) is not None:
                states.append((GroupOffset(*key, group.offsets[key].offset, queue=queue), end))
        for call in queue_restores(group.group_id, states, is_copy=True):
            await self._target.change_in_parts(call)

    async def _send(self, group: SourceGroup, offsets: Sequence[tuple[Key, SourceOffset]]) -> dict[Key, KeptOffset]:
        """Send one request with offsets of a group. Returns the offsets that the group keeps in place of these."""
        rows: list[OffsetCopy] = [
            {
                "topic_name": key[0],
                "partition_id": key[1],
                "offset": copy.offset,
                "metadata": copy.metadata,
                "is_guess": key not in group.offsets,
            }
            for key, copy in offsets
        ]
        document: GroupOffsetsCopy = {"group_id": group.group_id, "is_share": group.is_share, "offsets": rows}
        answers = await self._target.change_in_parts(CALLS.copy_group_offsets(document))
        return {key_of(row): row for answer in answers for row in answer["kept"]}

    def _name_differences(self, group: SourceGroup, kept: Mapping[Key, KeptOffset], guesses: Mapping[Key, int]) -> None:
        for are_own in (True, False):
            differences = [
                Difference(key, row["offset"], group.offsets[key].offset)
                for key, row in kept.items()
                if key in group.offsets and row["is_own"] is are_own
            ]
            self._differences.note(group.group_id, differences, are_own=are_own)
        skipping = []
        for key, guess in guesses.items():
            offset, is_own = (kept[key]["offset"], kept[key]["is_own"]) if key in kept else (guess, False)
            if not is_own and (feed := self._feeds.get(key)) and feed.mirror and offset > feed.mirror.start_offset:
                skipping.append(key)
        self._differences.name_unstarted(group.group_id, skipping, "at the end that the mirror first saw")


def _states_in(described: ResponseGroup, keys: Container[Key]) -> dict[Key, QueueCopy]:
    """Return the whole states that the source's response has for these partitions. Raises Failure for a bad one."""
    try:
        return {
            key: msgpack.decode(partition.state, type=QueueCopy)
            for topic in described.topics
            for partition in topic.partitions
            if partition.state and (key := (topic.topic_name, partition.partition_index)) in keys
        }
    except DecodeError as error:
        raise Failure(f"the source's state of {_subject(described.group_id)} can't be read: {error}") from None


def _has_more_than_start(queue: QueueCopy) -> bool:
    has_counts = queue.dead_count or queue.dropped_count or queue.expired_count or queue.cancelled_count
    return bool(queue.unfinished or queue.letters or queue.cancels or has_counts)


def _subject(group_id: str) -> str:
    return f"group {group_text(group_id)}"


def _has_caught_up(feed: PartitionFeed) -> bool:
    return feed.is_idle and (feed.has_read_all or (feed.mirror is not None and feed.mirror.lag == 0))


def _is_stopped(group: ListedGroup) -> bool:
    return group.group_state.lower() == "empty"


def _is_share(group: ListedGroup) -> bool:
    return group.group_type.lower() == "share"
