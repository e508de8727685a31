"""Members of the group `g` that speak KIP-848, and classic ones beside them. Partitions are written as `t0 t1`."""

from uuid import UUID

from broker.groups import consumer_protocol
from broker.groups.assigning.subscriptions import by_topic
from broker.groups.consumer.heartbeats import Heartbeat, Matches
from broker.groups.offsets import TopicPartition
from tests.broker.groups.conversation import Conversation, image_with
from wire.errors import ErrorCode
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, TopicPartitions


def conversation(**settings) -> Conversation:
    group = Conversation(**settings)
    group.image = image_with(t=4, u=2)
    return group


def named(text: str) -> list[TopicPartition]:
    return [TopicPartition(word[0], int(word[1:])) for word in text.split()]


class Consumer:
    """Follows its answers as a client does, but gives up partitions only when the test says so."""

    def __init__(self, group: Conversation, member_id: str, topics: str = "t", **fields) -> None:
        self.group, self.member_id, self.epoch, self.assigned = group, member_id, 0, ""
        self.fields = {"subscribed_topic_names": [*topics], "rebalance_timeout_ms": 30_000} | fields
        self.matches: Matches | None = None
        self.answer = None

    def send(self, owned: str | None = None, **fields) -> int:
        """Send a heartbeat, with all fields at epoch 0; returns the call's number."""
        fields = {"member_epoch": self.epoch} | fields
        if fields["member_epoch"] == 0:
            fields = self.fields | {"topic_partitions": []} | fields
        if owned is not None:
            partitions = by_topic((UUID(int=ord(name)), index) for name, index in named(owned))
            fields["topic_partitions"] = [TopicPartitions(*one) for one in partitions.items()]
        fields = {"group_id": "g", "member_id": self.member_id, "instance_id": self.fields.get("instance_id")} | fields
        group, beat = self.group, Heartbeat(ConsumerGroupHeartbeatRequest(**fields), "c", "/h", self.matches)
        call = next(group._calls)
        if (renewed := group.core.consumers.renew(beat, group.now)) is None:
            group.core.consumers.heartbeat(call, beat, group.now)
        else:
            group.answers[call] = renewed
        group.carry_out()
        return call

    def beat(self, owned: str | None = None, **fields) -> ErrorCode:
        self.group.wait(5)
        answer = self.answer = self.group.answers[self.send(owned, **fields)]
        if not answer.error_code:
            self.epoch = answer.member_epoch
        if answer.assignment is not None:
            topics = answer.assignment.topic_partitions
            self.assigned = " ".join(sorted(f"{chr(one.topic_id.int)}{n}" for one in topics for n in one.partitions))
        return ErrorCode(answer.error_code)

    def step(self, owned: str | None = None, **fields) -> str:
        """A heartbeat that succeeds; returns the assignment."""
        assert self.beat(owned, **fields) == ErrorCode.NONE, self.answer
        return self.assigned

    def commit(self, partition: str, epoch: int | None = None) -> ErrorCode:
        ((topic, index),) = named(partition)
        epoch = self.epoch if epoch is None else epoch
        return self.group.code(self.group.commit(1, self.member_id, epoch, topic=topic, partition=index))


def settle(*members: Consumer) -> list[str]:
    for _ in range(3):
        for member in members:
            member.step(member.assigned if member.epoch else None)
    return [member.assigned for member in members]


def protocols(owned: str = "") -> dict[str, bytes]:
    """Those of a cooperative classic member that reads `t`."""
    partitions = [consumer_protocol._TopicPartitions("t", [index for _, index in named(owned)])]
    return {"cooperative-sticky": consumer_protocol._encoded(consumer_protocol._Subscription(["t"], None, partitions))}


class Classic:
    def __init__(self, group: Conversation, **request) -> None:
        self.group, self.request, self.joined = group, request, None

    def join(self, owned: str = "") -> int:
        member_id = "" if self.joined is None else self.joined.member_id
        call = self.group.join(member_id, protocols=protocols(owned), **self.request)
        self.joined = self.group.answers.get(call, self.joined)
        return call

    def sync(self, assignment: str | None = None) -> str:
        """With an `assignment` it is the only member of a classic group."""
        own = (
            None
            if assignment is None
            else {self.joined.member_id: consumer_protocol.encode_assignment(named(assignment))}
        )
        answer = self.group.synced(self.group.sync(self.joined, own))
        assert answer.error_code == ErrorCode.NONE
        return " ".join(f"{topic}{index}" for topic, index in consumer_protocol.decode_assignment(answer.assignment))

    def step(self, owned: str = "") -> str:
        self.group.wait(5)
        self.join(owned)
        return self.sync()

    def beat(self) -> ErrorCode:
        self.group.wait(5)
        return self.group.heartbeat(self.joined)


def fail_over(group: Conversation, *members: Consumer | Classic) -> Conversation:
    successor = group.successor()
    for member in members:
        member.group = successor
    return successor
