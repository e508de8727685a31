"""The cluster that is mirrored: its brokers, its topics, and the requests that any of its brokers answers.

The mirror only reads there: it joins no group, commits nothing, and lets no request create a topic.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple
from uuid import UUID

from cli.mirroring.source_connection import Address, SourceConnection, code_text
from cli.mirroring.source_login import SourceLogin
from cli.terminal.failure import ExitCode, Failure
from wire.connection import ReceiveBuffers
from wire.errors import ErrorCode
from wire.identifiers import NO_EPOCH, NO_LEADER
from wire.messages import ApiKey
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic
from wire.schema import NO_UUID

KEPT_BUFFERS_BYTES: Final = 16 << 20


class Leader(NamedTuple):
    broker_id: int = NO_LEADER
    epoch: int = NO_EPOCH


class SourceTopic(NamedTuple):
    name: str
    topic_id: UUID
    is_internal: bool
    replication_factor: int
    leaders: tuple[Leader, ...]
    """The leader of each partition, in the order of the partitions."""


class LedPartition(NamedTuple):
    """A partition of the source, with the leader epoch that a request for it names."""

    topic: str
    partition: int
    leader_epoch: int


def refusal(code: int, *, needs: str) -> Failure:
    """Return the Failure for an error code of the source. `needs` names the right that the request requires.

    Every error except a missing right counts as temporary.
    """
    if code_text(code).endswith("_AUTHORIZATION_FAILED"):
        return Failure(f"the source refuses: its user needs {needs}", ExitCode.DENIED)
    return Failure(f"the source responds with {code_text(code)}", ExitCode.UNAVAILABLE)


class Source:
    """The connections to the source cluster, and its latest metadata. Methods that send a request raise Failure."""

    def __init__(self, addresses: Sequence[Address], login: SourceLogin) -> None:
        self.login = login
        self.cluster_id = ""
        self.topics: dict[str, SourceTopic] = {}
        """All topics that the mirror's user may describe, by name, as of the last `refresh`."""
        self.broker_ids: list[int] = []
        self._buffers = ReceiveBuffers(KEPT_BUFFERS_BYTES)
        self._bootstrap = [SourceConnection(address, login, self._buffers) for address in addresses]
        self._addresses: dict[int, Address] = {}
        self._connections: dict[tuple[int, bool], SourceConnection] = {}
        self._answering: SourceConnection | None = None

    def connection(self, broker_id: int, *, for_fetches: bool = False) -> SourceConnection:
        """Return the connection to a broker. Raises Failure if the source's metadata has no such broker.

        Fetches use a separate connection, because they wait for records and would delay the other requests.
        """
        address = self._addresses.get(broker_id)
        connection = self._connections.get((broker_id, for_fetches))
        if address is None:
            raise Failure("it has no leader at the source", ExitCode.UNAVAILABLE)
        if connection is None or connection.address != address:
            if connection is not None:
                connection.close()
            connection = SourceConnection(address, self.login, self._buffers, broker_id=broker_id)
            self._connections[broker_id, for_fetches] = connection
        return connection

    def is_sending_records(self, broker_id: int) -> bool:
        """Whether the response to a fetch from this broker is arriving."""
        return (connection := self._connections.get((broker_id, True))) is not None and connection.is_receiving

    async def ask_any(self, api_key: ApiKey, request: Any) -> Any:
        """Send a request to the broker that answered last. If that fails, try the other brokers in turn."""
        known = [*self._bootstrap, *map(self.connection, self.broker_ids)]
        failures = []
        for connection in sorted(known, key=lambda candidate: candidate is not self._answering):
            try:
                answer = await connection.ask(api_key, request)
            except Failure as failure:
                failures.append(failure)
            else:
                self._answering = connection
                return answer
        # Prefer a lasting failure, such as a refused login, to a broker that is only unreachable.
        raise min(failures, key=lambda failure: failure.exit_code is ExitCode.UNAVAILABLE)

    async def refresh(self) -> None:
        """Learn the brokers, the topics and their leaders."""
        answer = await self._metadata(None)
        self._addresses = {broker.node_id: Address(broker.host, broker.port) for broker in answer.brokers}
        self.broker_ids = sorted(self._addresses)
        self.topics = {topic.name: topic for topic in map(_topic_of, answer.topics) if topic.leaders}
        if any(topic.topic_id == NO_UUID and not topic.is_internal for topic in self.topics.values()):
            raise Failure("the source's topics have no ids (inter.broker.protocol.version=2.8): use MirrorMaker 2")

    async def topic_ids(self, names: Collection[str]) -> dict[str, UUID]:
        """Return the ids that these topics have at the source now.

        Callers use it to check that an earlier answer, which had only the topics' names, was about the expected topics.
        """
        answer = await self._metadata([MetadataRequestTopic(name=name) for name in names])
        return {topic.name or "": topic.topic_id for topic in answer.topics}

    async def _metadata(self, topics: list[MetadataRequestTopic] | None) -> MetadataResponse:
        request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
        answer: MetadataResponse = await self.ask_any(ApiKey.METADATA, request)
        if answer.error_code or not answer.brokers:
            self._answering = None
            raise Failure("the source has no online broker", ExitCode.UNAVAILABLE)
        if self.cluster_id not in ("", answer.cluster_id):
            raise Failure(f"the source is another cluster now: {answer.cluster_id}, not {self.cluster_id}")
        self.cluster_id = answer.cluster_id or ""
        return answer

    async def list_offsets(
        self, broker_id: int, partitions: Iterable[LedPartition], timestamp: int, *, committed_only: bool = False
    ) -> dict[LedPartition, int | Failure]:
        """Ask a broker for the earliest or latest offset of each partition. A partition that fails gets a Failure.

        A new leader refuses to give the latest offset until it knows its high watermark (KIP-207).
        """
        asked = {(led.topic, led.partition): led for led in partitions}
        by_topic: dict[str, list[ListOffsetsPartition]] = {}
        for partition in asked.values():
            by_topic.setdefault(partition.topic, []).append(
                ListOffsetsPartition(partition.partition, partition.leader_epoch, timestamp)
            )
        topics = [ListOffsetsTopic(*item) for item in by_topic.items()]
        request = ListOffsetsRequest(replica_id=-1, isolation_level=int(committed_only), topics=topics)
        answer = await self.connection(broker_id).ask(ApiKey.LIST_OFFSETS, request)
        missing = refusal(ErrorCode.OFFSET_NOT_AVAILABLE, needs="")
        found: dict[LedPartition, int | Failure] = dict.fromkeys(asked.values(), missing)
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code:
                    found[asked[topic.name, partition.partition_index]] = refusal(
                        partition.error_code, needs="Read on the topic"
                    )
                elif partition.offset >= 0:
                    found[asked[topic.name, partition.partition_index]] = partition.offset
        return found

    def close(self) -> None:
        for connection in (*self._bootstrap, *self._connections.values()):
            connection.close()


def _topic_of(topic: MetadataResponseTopic) -> SourceTopic:
    leaders = {
        partition.partition_index: Leader(partition.leader_id, partition.leader_epoch) for partition in topic.partitions
    }
    return SourceTopic(
        name=topic.name or "",
        topic_id=topic.topic_id,
        is_internal=topic.is_internal,
        replication_factor=min((len(partition.replica_nodes) for partition in topic.partitions), default=1),
        leaders=tuple(leaders.get(index, Leader()) for index in range(len(leaders))),
    )
