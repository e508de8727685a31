"""A group coordinator whose members, clock and log are run by the test.

Writes stay in doubt until `commit_log`, or are committed at once with `is_prompt`. The answer to each call is kept; a
second answer to one call fails the test.
"""

import itertools
from collections.abc import Iterable
from uuid import UUID
from zlib import crc32

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import LogRecord, Now, Write
from broker.groups.classic.member import Joining
from broker.groups.coordinator import GroupCoordinator
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from metadata.image import Image, Partition, Topic
from wire.errors import ErrorCode
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

START_MS = 1_000_000
SUBSCRIBED_TO_T = b"\0\0\0\0\0\1\0\1t"

FILES = {1: {"offsets.retention.minutes": "0"}}
"""The stated defaults. No file has a longer retention than the coordinator's own."""


def image_with(applied_index: int = 1, **counts: int) -> Image:
    """An image with these topics; the id of one is the code of its name's last letter, in either case."""
    partition = Partition(replicas=(1,), in_sync_replicas=(1,))
    topics = [
        Topic(topic_id=UUID(int=ord(name[-1])), name=name.lower(), partitions=(partition,) * count)
        for name, count in counts.items()
    ]
    return Image.of("c", 14, applied_index=applied_index, topics=topics, brokers=(), answers={}, file_defaults=FILES)


class Conversation:
    """One coordinator and the group `g`."""

    def __init__(self, *, is_prompt: bool = True, **settings: int) -> None:
        self.settings = GroupSettings(**({"initial_rebalance_delay_ms": 0} | settings))
        self.image = image_with(t=1, u=1)
        self.core = GroupCoordinator(self.settings, lambda: self.image)
        self.is_prompt = is_prompt
        self.is_full = False
        """The log refuses all writes."""
        self.now_ms = START_MS
        self.log: list[LogRecord] = []
        """The committed records."""
        self.in_doubt: list[Write] = []
        self.answers: dict[int, object] = {}
        self._leaders: dict[tuple[object, int], str] = {}
        self._calls = itertools.count(1)
        self._ids = itertools.count(1)

    @property
    def now(self) -> Now:
        return Now(self.now_ms, self.now_ms)

    @property
    def current(self):
        return self.core.groups["g"]

    # ---- requests of members

    def join(self, member_id: str = "", *, name: str = "m", **request) -> int:
        """Send a JoinGroup and return the call's number; from `version` 4 on a new member first gets its id."""
        version = request.pop("version", 3)
        protocols = request.pop("protocols", {"range": SUBSCRIBED_TO_T})
        asked = JoinGroupRequest(
            group_id=request.pop("group_id", "g"),
            session_timeout_ms=request.pop("session_timeout_ms", 10_000),
            rebalance_timeout_ms=request.pop("rebalance_timeout_ms", 30_000),
            member_id=member_id,
            group_instance_id=request.pop("instance_id", None),
            protocol_type=request.pop("protocol_type", "consumer"),
            protocols=[JoinGroupRequestProtocol(name, metadata) for name, metadata in protocols.items()],
        )
        assert not request, request
        joining = Joining(asked, "c", "/h", f"{name}-{next(self._ids)}", version >= 4, version >= 9)
        call = next(self._calls)
        self.core.join(call, joining, self.now)
        self.carry_out()
        return call

    def sync(self, joined: JoinGroupResponse, assignments: dict[str, bytes] | None = None, *, instance_id=None) -> int:
        """Send a SyncGroup for the generation of `joined` and return the call's number."""
        request = SyncGroupRequest(
            "g",
            joined.generation_id,
            joined.member_id,
            instance_id,
            joined.protocol_type,
            joined.protocol_name,
            [SyncGroupRequestAssignment(member_id, data) for member_id, data in (assignments or {}).items()],
        )
        call = next(self._calls)
        self.core.sync(call, request, self.now)
        self.carry_out()
        return call

    def heartbeat(self, joined: JoinGroupResponse, *, instance_id=None) -> ErrorCode:
        code = self.core.heartbeat("g", joined.member_id, instance_id, joined.generation_id, self.now)
        self.carry_out()
        return code

    def leave(self, member_id: str, instance_id: str | None = None) -> ErrorCode:
        (code,) = self.core.leave("g", [(member_id, instance_id)], self.now)
        self.carry_out()
        return code

    def commit(self, offset: int, member_id: str = "", generation_id: int = -1, **more) -> int:
        partition = TopicPartition(more.pop("topic", "t"), more.pop("partition", 0))
        committed = CommittedOffset(offset, metadata=more.pop("metadata", ""))
        instance_id, retention_ms = more.pop("instance_id", None), more.pop("retention_ms", None)
        assert not more, more
        call = next(self._calls)
        asked = OffsetsToCommit("g", member_id, instance_id, generation_id, {partition: committed}, retention_ms)
        self.core.offsets.commit(call, asked, self.now)
        self.carry_out()
        return call

    def delete_group(self) -> int:
        call = next(self._calls)
        self.core.offsets.delete_group(call, "g")
        self.carry_out()
        return call

    def delete_offsets(self, *partitions: TopicPartition) -> int:
        call = next(self._calls)
        self.core.offsets.delete_offsets(call, "g", partitions)
        self.carry_out()
        return call

    def hang_up(self, call: int) -> None:
        self.core.cancel_call("g", call, self.now)
        self.carry_out()

    # ---- answers

    def joined(self, call: int) -> JoinGroupResponse:
        answer = self.answers[call]
        assert isinstance(answer, JoinGroupResponse), answer
        return answer

    def synced(self, call: int) -> SyncGroupResponse:
        answer = self.answers[call]
        assert isinstance(answer, SyncGroupResponse), answer
        return answer

    def code(self, call: int) -> ErrorCode:
        """The error code of an answer of any kind."""
        answer = self.answers[call]
        if isinstance(answer, dict):
            (answer,) = answer.values()
        return ErrorCode(answer if isinstance(answer, int) else answer.error_code)

    def offset(self, topic: str = "t", partition: int = 0) -> int | None:
        found = self.core.offsets.committed("g").get(TopicPartition(topic, partition))
        return None if found is None else found.offset

    # ---- time and the log

    def wait(self, milliseconds: float) -> None:
        """Advance the clock from deadline to deadline."""
        until_ms = self.now_ms + milliseconds
        while (next_ms := self.core.effects.deadlines.next_ms) is not None and next_ms <= until_ms:
            self.now_ms = max(self.now_ms, next_ms)
            self.core.expire(self.now)
            self.carry_out()
        self.now_ms = until_ms

    def commit_log(self, count: int | None = None) -> None:
        """Commit the first `count` writes in doubt, or all."""
        for write in self.in_doubt[:count]:
            self.log += write.records
            write.committed(self.now)
        del self.in_doubt[:count]
        self.carry_out()

    def refuse_writes(self, code: ErrorCode) -> None:
        """Fail all writes in doubt; the log does not have them."""
        refused, self.in_doubt = self.in_doubt, []
        for write in refused:
            write.failed(code, self.now)
        self.carry_out()

    def carry_out(self) -> None:
        effects = self.core.effects
        while effects.writes or effects.answers:
            for write in effects.take_writes():
                if self.is_full:
                    write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, self.now)
                else:
                    write.appended()
                    self.in_doubt.append(write)
            for call, answer in effects.take_answers():
                assert call not in self.answers, f"call {call} is answered twice"
                self.answers[call] = answer
                if isinstance(answer, JoinGroupResponse) and answer.members and not answer.skip_assignment:
                    generation = (self.core.groups.get("g"), answer.generation_id)
                    assert self._leaders.setdefault(generation, answer.leader) == answer.leader, "two leaders"
            if self.is_prompt and self.in_doubt:
                self.commit_log()

    def successor(self, *, refuses_repairs: bool = False) -> "Conversation":
        """The next coordinator, loaded from the log."""
        other = Conversation(is_prompt=self.is_prompt)
        other.is_full = refuses_repairs
        other.settings, other.image = self.settings, self.image
        other.core = GroupCoordinator(self.settings, lambda: other.image)
        other.now_ms, other.log = self.now_ms, list(self.log)
        other._calls, other._ids = self._calls, self._ids
        for key, value in sorted(dict(self.log).items(), key=lambda record: crc32(record[0])):
            if value is not None:
                other.core.load(key, value, self.now)
        list(other.core.start_groups(lambda: other.now))
        other.core.offsets.on_loaded(topics=self.image.topic_ids)
        other.carry_out()
        other.is_full = False
        other.forget_deleted()
        return other

    def delete_topic(self, name: str) -> None:
        self.core.offsets.forget_topics([name])
        self.forget_deleted()

    def forget_deleted(self) -> None:
        while self.core.offsets.forget_deleted(1):
            self.carry_out()

    # ---- several steps at once

    def stable(self, *names: str, **request) -> dict[str, JoinGroupResponse]:
        """Bring the group to Stable, with each member's name as its assignment, and return their JoinGroup answers."""
        calls = {name: self.join(name=name, **request) for name in names}
        if len(names) > 1:  # the first member was alone, and joins again with the others
            first = self.joined(calls[names[0]])
            calls[names[0]] = self.join(first.member_id, **request)
            self.wait(0)
        answers = {name: self.joined(call) for name, call in calls.items()}
        self.sync_all(answers)
        return answers

    def sync_all(self, answers: dict[str, JoinGroupResponse]) -> dict[str, int]:
        assignments = {joined.member_id: name.encode() for name, joined in answers.items()}
        return {
            name: self.sync(joined, assignments if joined.leader == joined.member_id else None)
            for name, joined in answers.items()
        }


def codes(conversation: Conversation, calls: Iterable[int]) -> list[ErrorCode]:
    return [conversation.code(call) for call in calls]
