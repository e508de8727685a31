"""kafka-python as one of the real clients."""

from contextlib import suppress
from typing import Any

import kafka
from driver_loop import REQUEST_S, Driver, UnsupportedError, decoded, record_fields, serve
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.errors import KafkaConnectionError
from kafka.net.sasl.oauth import AbstractTokenProvider
from kafka.structs import OffsetAndMetadata

ASSIGNORS = {"range": RangePartitionAssignor, "cooperative": CooperativeStickyAssignor}
METADATA_RETRIES = 10


class OneToken(AbstractTokenProvider):
    def __init__(self, text: str) -> None:
        super().__init__()
        self._text = text

    def token(self) -> str:
        return self._text


class KafkaPythonDriver(Driver):
    def start(self, bootstrap: str, login: dict[str, str] | None) -> dict[str, str]:
        self.common: dict[str, Any] = {"bootstrap_servers": bootstrap.split(","), "metadata_max_age_ms": 2000}
        if login is not None:
            self.common |= {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": login["mechanism"]}
            if login["mechanism"] == "OAUTHBEARER":
                self.common |= {"sasl_oauth_token_provider": OneToken(login["password"])}
            else:
                self.common |= {"sasl_plain_username": login["user"], "sasl_plain_password": login["password"]}
        self.admin_client: KafkaAdminClient | None = None
        self.producers: dict[str, KafkaProducer] = {}
        return {"version": kafka.__version__}

    def produce(self, topic: str, compression: str, acks: str, records: list[Any], *, idempotent: bool) -> Any:
        if any(content is None for record in records for _, content in record["h"]):
            raise UnsupportedError("cannot write a null header")
        producer = KafkaProducer(
            **self.common,
            acks="all" if acks == "all" else int(acks),
            compression_type=None if compression == "none" else compression,
            enable_idempotence=idempotent,
            linger_ms=20,
            max_request_size=2_000_000,
            delivery_timeout_ms=100_000,
        )
        try:
            futures = [
                producer.send(
                    topic,
                    decoded(record["v"]),
                    decoded(record["k"]),
                    [(name, decoded(content)) for name, content in record["h"]],
                    record["p"],
                    record["t"],
                )
                for record in records
            ]
            producer.flush(110)
            placed = [future.get(1) for future in futures]
        finally:
            producer.close(5)
        return [[one.partition, one.offset] for one in placed]

    def _reader(self, isolation: str = "read_uncommitted") -> KafkaConsumer:
        return KafkaConsumer(**self.common, enable_auto_commit=False, isolation_level=isolation)

    def read(self, topic: str, partition: int, offset: int, count: int, isolation: str) -> Any:
        consumer = self._reader(isolation)
        wanted = TopicPartition(topic, partition)
        consumer.assign([wanted])
        consumer.seek(wanted, offset)
        try:
            return _consumed(consumer, count)
        finally:
            consumer.close()

    def read_paused(self, topic: str, count: int) -> Any:
        consumer = self._reader()
        partitions = [TopicPartition(topic, 0), TopicPartition(topic, 1)]
        consumer.assign(partitions)
        consumer.seek_to_beginning(*partitions)
        try:
            consumer.pause(partitions[0])
            found = _consumed(consumer, count) + _polled(consumer, 500)
            consumer.resume(partitions[0])
            return {"while_paused": found, "after_resume": _consumed(consumer, count)}
        finally:
            consumer.close()

    def ends(self, topic: str, partition: int) -> list[int]:
        consumer, asked = self._reader(), TopicPartition(topic, partition)
        try:
            return [consumer.beginning_offsets([asked])[asked], consumer.end_offsets([asked])[asked]]
        finally:
            consumer.close()

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int:
        consumer, asked = self._reader(), TopicPartition(topic, partition)
        try:
            return int(consumer.offsets_for_times({asked: timestamp})[asked].offset)
        finally:
            consumer.close()

    # -- a member of a group

    def join(self, group: str, topics: list[str], strategy: str, session_timeout_ms: int) -> None:
        self.member = KafkaConsumer(
            *topics,
            **self.common,
            group_id=group,
            isolation_level="read_committed",
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            session_timeout_ms=session_timeout_ms,
            heartbeat_interval_ms=500,
            partition_assignment_strategy=[ASSIGNORS[strategy]],
        )
        # If the metadata comes after the first assignment, kafka-python 3.0.12 joins again. It never completes such a
        # join if that takes longer than one poll, and sends no heartbeats from then on.
        for topic in topics:
            self._load_metadata(topic)
        self.records: list[Any] = []
        self.positions: dict[TopicPartition, int] = {}
        self.is_member = True

    def _load_metadata(self, topic: str) -> None:
        # This call asks a random broker and does not retry, but a broker that has just died is still listed. The client
        # then avoids that broker for 50 ms, and for twice as long after each further failure. After a failure it
        # asks for the metadata of all topics, which these tests do not mind.
        for _ in range(METADATA_RETRIES):
            with suppress(KafkaConnectionError):
                self.member.partitions_for_topic(topic)
                return
        self.member.partitions_for_topic(topic)

    def follow(self, topic: str, rack: str) -> None:
        self.member = KafkaConsumer(
            bootstrap_servers=self.common["bootstrap_servers"],
            client_rack=rack,
            isolation_level="read_committed",
            auto_offset_reset="earliest",
        )
        self.member.assign([TopicPartition(topic, 0)])
        self.records, self.positions, self.is_member = [], {}, True

    def poll(self) -> None:
        for partition, found in self.member.poll(timeout_ms=50).items():
            self.records += [_record(one) for one in found]
            self.positions[partition] = found[-1].offset + 1

    def state(self) -> Any:
        records, self.records = self.records, []
        assignment = [[one.topic, one.partition] for one in self.member.assignment()]
        return {"assignment": sorted(assignment), "records": records}

    def commit(self) -> None:
        self.member.commit({one: OffsetAndMetadata(offset, "", -1) for one, offset in self.positions.items()})

    def leave(self) -> None:
        self.is_member = False
        self.member.close()

    # -- transactions

    def init_transactions(self, producer: str, transactional_id: str, timeout_ms: int) -> None:
        self.producers[producer] = KafkaProducer(
            **self.common, transactional_id=transactional_id, transaction_timeout_ms=timeout_ms
        )
        self.producers[producer].init_transactions()

    def begin(self, producer: str) -> None:
        self.producers[producer].begin_transaction()

    def write(self, producer: str, topic: str, records: list[Any]) -> None:
        for future in [self.producers[producer].send(topic, decoded(one["v"]), partition=one["p"]) for one in records]:
            future.get(REQUEST_S)

    def send_offsets(self, producer: str) -> None:
        offsets = {one: OffsetAndMetadata(offset, "", -1) for one, offset in self.positions.items()}
        self.producers[producer].send_offsets_to_transaction(offsets, self.member.group_metadata())

    def end(self, producer: str, *, commit: bool) -> None:
        found = self.producers[producer]
        (found.commit_transaction if commit else found.abort_transaction)()

    # -- admin

    @property
    def admin(self) -> KafkaAdminClient:
        if self.admin_client is None:
            self.admin_client = KafkaAdminClient(**self.common)
        return self.admin_client

    def create_topic(self, topic: str, partitions: int, replication_factor: int, config: dict[str, str]) -> None:
        wanted = {"num_partitions": partitions, "replication_factor": replication_factor, "configs": config}
        self.admin.create_topics({topic: wanted})

    def list_topics(self) -> list[str]:
        return sorted(self.admin.list_topics())

    def describe_topic(self, topic: str) -> Any:
        (found,) = self.admin.describe_topics([topic])
        return sorted(
            [one["partition_index"], one["leader_id"], one["replica_nodes"], one["isr_nodes"]]
            for one in found["partitions"]
        )

    def delete_topic(self, topic: str) -> None:
        self.admin.delete_topics([topic])

    def add_partitions(self, topic: str, partitions: int) -> None:
        self.admin.create_partitions({topic: partitions})

    def describe_config(self, topic: str) -> dict[str, str]:
        resource = ConfigResource(ConfigResourceType.TOPIC, topic)
        found = self.admin.describe_configs([resource], config_filter="all")
        return {name: entry["value"] for name, entry in found["topic"][topic].items()}

    def alter_config(self, topic: str, config: dict[str, str]) -> None:
        found = self.admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, config)])
        outcome = found["topic"][topic]
        if "Error" in str(outcome) and "NoError" not in str(outcome):
            raise RuntimeError(str(outcome))

    def list_groups(self) -> list[str]:
        return sorted(one["group_id"] for one in self.admin.list_groups())

    def describe_group(self, group: str) -> Any:
        found = self.admin.describe_groups([group])[group]
        return {"state": found["group_state"], "members": len(found["members"])}

    def delete_group(self, group: str) -> None:
        self.admin.delete_groups([group])

    def delete_records(self, topic: str, partition: int, before: int) -> None:
        self.admin.delete_records({TopicPartition(topic, partition): before})

    def describe_cluster(self) -> list[int]:
        return sorted(one.get("broker_id", one.get("node_id")) for one in self.admin.describe_cluster()["brokers"])


def _polled(consumer: KafkaConsumer, timeout_ms: int) -> list[Any]:
    return [_record(one) for found in consumer.poll(timeout_ms=timeout_ms).values() for one in found]


def _consumed(consumer: KafkaConsumer, count: int) -> list[Any]:
    """The first `count` records; what a poll brings beyond them is left unread."""
    found: list[Any] = []
    while len(found) < count:
        records = consumer.poll(timeout_ms=REQUEST_S * 1000, max_records=count - len(found))
        if not records:
            raise TimeoutError(f"{len(found)} of {count} records came")
        found += [_record(one) for some in records.values() for one in some]
    return found


def _record(one: Any) -> dict[str, Any]:
    return record_fields(one.partition, one.offset, one.timestamp, one.key, one.value, one.headers)


if __name__ == "__main__":
    serve(KafkaPythonDriver())
