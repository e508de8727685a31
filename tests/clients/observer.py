"""What a cluster holds after transactions, as librdkafka sees it from the test's own process."""

import contextlib
import logging
import uuid
from collections.abc import Iterable
from typing import Any

from confluent_kafka import (
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from broker.coordination.host import key_hash
from tests.waiting import wait_until

TIMEOUT_S = 60
OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"


class Observer:
    """Uses only the Kafka protocol, so the same checks can judge Apache Kafka."""

    def __init__(self, servers: str) -> None:
        self.settings = {
            "bootstrap.servers": servers,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 2000,
            "logger": logging.getLogger(__name__),
        }
        self._admin = AdminClient(self.settings)
        # The first group and the first transactional id make the cluster create the coordinators' topics.
        self.group_offset("observer", self.new_topic([1]))
        Producer(self.settings | {"transactional.id": "observer"}).init_transactions(TIMEOUT_S)

    def new_topic(self, leaders: Iterable[int], name: str = "") -> str:
        """A topic on nodes 1 to 3, with one partition for each of these leaders."""
        name = name or f"t-{uuid.uuid4().hex[:12]}"
        replicas = [[leader, *({1, 2, 3} - {leader})] for leader in leaders]
        self._admin.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas)])[name].result()
        self.ends(name)
        return name

    def leaders(self, topic: str) -> list[int]:
        """The leader of each partition, when all have one."""

        def ask() -> list[int]:
            found = self._admin.list_topics(timeout=5).topics.get(topic)
            leaders = [one.leader for _, one in sorted(found.partitions.items())] if found else [-1]
            if -1 in leaders:
                raise KafkaException(KafkaError(KafkaError.LEADER_NOT_AVAILABLE))
            return leaders

        return _retried(ask)

    def new_key(self, topic: str, coordinator: int) -> str:
        """A group or transactional id of this coordinator; of any, if that leads no partition of the `topic`."""
        leaders = self.leaders(topic)
        while True:
            key = f"k-{uuid.uuid4().hex[:12]}"
            if coordinator not in leaders or leaders[key_hash(key) % len(leaders)] == coordinator:
                return key

    def ends(self, topic: str, *, stable: bool = False) -> list[int]:
        """The high watermark of each partition, or its last stable offset."""
        level = IsolationLevel.READ_COMMITTED if stable else IsolationLevel.READ_UNCOMMITTED
        asked = {TopicPartition(topic, number): OffsetSpec.latest() for number in range(len(self.leaders(topic)))}

        def ask() -> list[int]:
            found = self._admin.list_offsets(asked, isolation_level=level, request_timeout=3)
            return [found[one].result().offset for one in asked]

        return _retried(ask)

    def has_open_transaction(self, topic: str) -> bool:
        return sum(self.ends(topic)) > sum(self.ends(topic, stable=True))

    def wait_stable(self, topic: str) -> None:
        wait_until(lambda: not self.has_open_transaction(topic), f"all in {topic} has ended", timeout_s=TIMEOUT_S)

    def read(self, topic: str, isolation: str = "read_committed") -> list[Any]:
        """All messages that a reader gets now, one partition after the other."""
        unread, found = set(range(len(self.leaders(topic)))), []
        settings = {"group.id": "observer", "enable.auto.commit": False, "isolation.level": isolation}
        settings |= {"enable.partition.eof": True, "fetch.wait.max.ms": 10}
        with contextlib.closing(Consumer(self.settings | settings)) as consumer:
            consumer.assign([TopicPartition(topic, number, 0) for number in unread])
            while unread:
                message = consumer.poll(TIMEOUT_S)
                assert message is not None, f"partitions {unread} of {topic} do not answer"
                if message.error() is None:
                    found.append(message)
                else:
                    assert message.error().name() == "_PARTITION_EOF", message.error()
                    unread.discard(message.partition())
        return sorted(found, key=lambda message: message.partition())

    def group_offset(self, group: str, topic: str, isolation: str = "read_committed") -> int | None:
        """The committed offset in partition 0; `read_committed` waits while one is pending."""
        settings = {"group.id": group, "isolation.level": isolation}
        with contextlib.closing(Consumer(self.settings | settings)) as consumer:
            (found,) = _retried(lambda: consumer.committed([TopicPartition(topic, 0)], 5))
        assert found.error is None
        return None if found.offset < 0 else found.offset


def _retried(ask: Any) -> Any:
    """The first answer that is no error: the admin client does not follow a change of leader by itself."""
    answers = []

    def is_answered() -> bool:
        try:
            answers.append(ask())
        except KafkaException as error:
            logging.getLogger(__name__).warning("observer retries: %s", error)
        return bool(answers)

    wait_until(is_answered, "the cluster answers the observer", timeout_s=TIMEOUT_S)
    return answers[0]
