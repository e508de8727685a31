"""Committed offsets, and the members of consumer groups with both of Kafka's protocols and over HTTP."""

import asyncio
from typing import Final

from tests.simulation.exceptions.clients import (
    GROUPS,
    TOPIC,
    HttpClient,
    KafkaClient,
    attempts,
    commit_request,
    committed_offsets,
    error_codes,
    pause,
)
from tests.simulation.exceptions.scenarios.scenario import Scenario
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, TopicPartitions
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.describe_groups import DescribeGroupsRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.messages.leave_group import LeaveGroupRequest
from wire.messages.offset_delete import OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

REJOIN: Final = (
    ErrorCode.FENCED_MEMBER_EPOCH,
    ErrorCode.GROUP_ID_NOT_FOUND,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.MEMBER_ID_REQUIRED,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.STALE_MEMBER_EPOCH,
    ErrorCode.UNKNOWN_MEMBER_ID,
)
TIMEOUT_MS: Final = 10_000
HEARTBEAT_S: Final = 0.2


class Subscribed(Scenario):
    """A group whose subscription includes the empty partition, for which the coordinator stores the offset 0 (G9)."""

    _has_stored_zero = False

    async def positions(self) -> list[int]:
        """Return the group's offsets. The 0 may come at any time, so it counts as present until it has first shown."""
        committed, of_empty = await committed_offsets(self.world, self.name)
        self._has_stored_zero |= of_empty == 0
        return [committed, of_empty if self._has_stored_zero else max(of_empty, 0)]


class Commits(Scenario):
    """Commits offsets for two groups, and deletes an offset of one group and the whole other group."""

    sizes = (1, 3)

    async def act(self) -> None:
        client = KafkaClient(self.world, GROUPS)
        for group_id, offset in ((self.name, 1), (self.name, 2), (f"{self.name}x", 3)):
            self.world.step = f"commit {offset}"
            await client.ask(ApiKey.OFFSET_COMMIT, 8, commit_request(group_id, offset))
        self.world.step = "delete offset"
        topics = [OffsetDeleteRequestTopic(TOPIC, [OffsetDeleteRequestPartition(1)])]
        await client.ask(ApiKey.OFFSET_DELETE, 0, OffsetDeleteRequest(self.name, topics))
        self.world.step = "delete group"
        await client.ask(ApiKey.DELETE_GROUPS, 2, DeleteGroupsRequest([f"{self.name}x"]), ErrorCode.GROUP_ID_NOT_FOUND)
        await self.check()

    async def state(self) -> list[int]:
        return await committed_offsets(self.world, self.name) + await committed_offsets(self.world, f"{self.name}x")

    async def check(self) -> None:
        self.expect(await self.state(), [2, -1, -1, -1])


class Classic(Scenario):
    """Two members join one after the other, the first commits, and the second leaves."""

    sizes = (1, 3)

    async def prepare(self) -> None:
        self._owned: dict[str, list[int]] = {}
        self._leaving: set[str] = set()
        self._members: list[asyncio.Task[None]] = []
        self._committed = -1

    async def act(self) -> None:
        for members in ("1", "12"):
            self.world.step = f"join {members[-1]}"
            self._members.append(asyncio.ensure_future(self._take_part(members[-1])))
            await self._wait_for_assignment(set(members))
        self.world.step = "leave"
        self._leaving.add("2")
        await self._wait_for_assignment({"1"})

    async def end(self) -> None:
        for member in self._members:
            member.cancel()
        await asyncio.gather(*self._members, return_exceptions=True)

    async def _wait_for_assignment(self, members: set[str]) -> None:
        owned = self._owned
        for _ in attempts("no stable assignment", owned):
            for member in self._members:
                if member.done():
                    member.result()
            has_all_partitions = sorted(partition for own in owned.values() for partition in own) == [0, 1]
            if owned.keys() == members and all(owned.values()) and has_all_partitions:
                break
            await pause(0.05)
        await pause(0.05)

    async def _own(self, member: str, partitions: list[int], client: KafkaClient, epoch: int, member_id: str) -> None:
        others = {partition for other, own in self._owned.items() if other != member for partition in own}
        self.expect(others & set(partitions), set())
        self._owned[member] = partitions
        if member == "1" and partitions:
            request = commit_request(self.name, epoch, epoch, member_id)
            if not error_codes(await client.ask(ApiKey.OFFSET_COMMIT, 9, request, *REJOIN)):
                self._committed = epoch

    async def _take_part(self, member: str) -> None:
        client = KafkaClient(self.world, GROUPS)
        protocols = [JoinGroupRequestProtocol("any", b"metadata")]
        member_id = ""
        while member not in self._leaving:
            self._owned.pop(member, None)
            join = JoinGroupRequest(self.name, TIMEOUT_MS, TIMEOUT_MS, member_id, None, "any", protocols)
            joined = await client.ask(ApiKey.JOIN_GROUP, 7, join, *REJOIN)
            member_id = "" if joined.error_code == ErrorCode.UNKNOWN_MEMBER_ID else joined.member_id or member_id
            if joined.error_code:
                await pause(0.05)
                continue
            ids = sorted(entry.member_id for entry in joined.members)
            shares = [SyncGroupRequestAssignment(key, bytes(range(at, 2, len(ids)))) for at, key in enumerate(ids)]
            sync = SyncGroupRequest(self.name, joined.generation_id, member_id, assignments=shares)
            response = await client.ask(ApiKey.SYNC_GROUP, 3, sync, *REJOIN)
            if not response.error_code:
                await self._own(member, list(bytes(response.assignment)), client, joined.generation_id, member_id)
            while not response.error_code and member not in self._leaving:
                await pause(HEARTBEAT_S)
                heartbeat = HeartbeatRequest(self.name, joined.generation_id, member_id)
                response = await client.ask(ApiKey.HEARTBEAT, 4, heartbeat, *REJOIN)
        self._owned.pop(member, None)
        await client.ask(ApiKey.LEAVE_GROUP, 1, LeaveGroupRequest(self.name, member_id), *REJOIN)

    async def check(self) -> None:
        await self._wait_for_assignment({"1"})
        acknowledged = self._committed
        stored = (await committed_offsets(self.world, self.name))[0]
        self.expect(stored, max(stored, acknowledged))

    async def state(self) -> object:
        request = DescribeGroupsRequest([self.name])
        (group,) = (await KafkaClient(self.world, GROUPS).ask(ApiKey.DESCRIBE_GROUPS, 5, request)).groups
        members = sorted((member.member_id, bytes(member.member_assignment)) for member in group.members)
        return group.group_state, members, await committed_offsets(self.world, self.name)


class Consumer(Classic, Subscribed):
    """The members of `Classic`, with the protocol of KIP-848."""

    async def prepare(self) -> None:
        await super().prepare()
        self._topic_id = self.world.topic_named(TOPIC).topic_id  # a node that is starting again can't be asked

    async def _take_part(self, member: str) -> None:
        client = KafkaClient(self.world, GROUPS)
        key = ApiKey.CONSUMER_GROUP_HEARTBEAT
        epoch = 0
        while member not in self._leaving:
            owned = [TopicPartitions(self._topic_id, self._owned[member])] if self._owned.get(member) else []
            request = ConsumerGroupHeartbeatRequest(
                self.name, member, epoch, None, None, TIMEOUT_MS, [TOPIC], None, None, owned
            )
            response = await client.ask(key, 1, request, *REJOIN)
            epoch = 0 if response.error_code else response.member_epoch
            if response.error_code:
                self._owned.pop(member, None)
            elif response.assignment is not None:
                given = [partition for topic in response.assignment.topic_partitions for partition in topic.partitions]
                if given != self._owned.get(member):
                    await self._own(member, given, client, epoch, member)
            await pause(HEARTBEAT_S)
        self._owned.pop(member, None)
        await client.ask(key, 1, ConsumerGroupHeartbeatRequest(self.name, member, -1), *REJOIN)

    async def state(self) -> object:
        request = ConsumerGroupDescribeRequest([self.name])
        (group,) = (await KafkaClient(self.world, GROUPS).ask(ApiKey.CONSUMER_GROUP_DESCRIBE, 0, request)).groups
        members = sorted(
            (member.member_id, member.member_epoch, [topic.partitions for topic in member.assignment.topic_partitions])
            for member in group.members
        )
        return group.group_state, group.group_epoch, members, await self.positions()


class Instance(Subscribed):
    """A consumer instance over HTTP reads three records, and commits."""

    sizes = (1, 3)

    @classmethod
    async def prepare_cluster(cls, world) -> None:
        await KafkaClient(world).write(*"012")

    async def act(self) -> None:
        client = HttpClient(self.world)
        path = f"/consumers/{self.name}/instances/only"
        settings = {"name": "only", "auto.offset.reset": "earliest", "auto.commit.enable": "false"}
        offsets = set()
        for _ in attempts("the instance has only these offsets", offsets):
            await client.ask("POST", f"/consumers/{self.name}", settings, expected=(409,))
            await client.ask("POST", f"{path}/subscription", {"topics": [TOPIC]}, expected=(404,))
            response = await client.ask("GET", f"{path}/records?format=string&timeout=5000", expected=(404,))
            lists = response.get("partition_data_list", []) if isinstance(response, dict) else [{"records": response}]
            offsets |= {record["offset"] for partition in lists for record in partition["records"]}
            if len(offsets) == 3:
                break
            # A response may be lost, or the bug may have ended the instance's member. So begin with a new instance.
            await client.ask("DELETE", path, expected=(404,))
        self.world.step = "commit"
        await client.ask("POST", f"{path}/offsets", {"offsets": [{"topic": TOPIC, "partition": 0, "offset": 1}]})
        self.world.step = "delete"
        await client.ask("DELETE", path, expected=(404,))

    async def state(self) -> list[int]:
        return await self.positions()

    async def check(self) -> None:
        self.expect(await self.state(), [2, 0])


ALL: Final = (Commits, Classic, Consumer, Instance)
