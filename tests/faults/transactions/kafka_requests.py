"""Sends requests of Kafka's protocol, encoded by kio, to the broker in charge, and repeats them as clients do."""

import io
import itertools
import socket
import time
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from kio.index import load_response_from_request
from kio.schema.errors import ErrorCode
from kio.schema.find_coordinator.v3.request import FindCoordinatorRequest
from kio.schema.metadata.v9.request import MetadataRequest, MetadataRequestTopic
from kio.schema.offset_fetch.v7.request import OffsetFetchRequest, OffsetFetchRequestTopic
from kio.serial import entity_reader, entity_writer

from tests.faults.harness.cluster import Node

ANSWER_S = 3.0
STEP_TIMEOUT_S = 12.0
"""How long a client repeats one step."""
RETRY_S = 0.1

Address = tuple[str, int]


class StepError(Exception):
    """A step was refused, or got no final answer in time; the text is the name of the error."""


class KeyType(IntEnum):
    GROUP = 0
    TRANSACTION = 1


class Coordinator(NamedTuple):
    key_type: KeyType
    key: str


class Leader(NamedTuple):
    topic: str
    partition: int


class KafkaRequests:
    """One thread's connections."""

    def __init__(self, nodes: Sequence[Node], *, step_timeout_s: float = STEP_TIMEOUT_S) -> None:
        self._step_timeout_s = step_timeout_s
        self._servers = itertools.cycle([(node.host, node.kafka_port) for node in nodes])
        self._sockets: dict[Address, socket.socket] = {}
        self._routes: dict[Coordinator | Leader, Address] = {}

    def ask(self, target: Coordinator | Leader, request: Any, part: Callable[[Any], Any] = lambda whole: whole) -> Any:
        """Return the `part` of the answer that has the error code, once there is none; raises StepError."""
        deadline_s = time.monotonic() + self._step_timeout_s
        while True:
            try:
                if target not in self._routes:
                    self._routes[target] = self._find(target)
                return _checked(part(self._exchange(self._routes[target], request)))
            except OSError as error:
                self._routes.pop(target, None)
                if time.monotonic() > deadline_s:
                    raise StepError(str(error)) from None
            time.sleep(RETRY_S)  # sleeps: a client's backoff

    def ask_once(self, node: Node, request: Any) -> Any:
        """Return this node's answer, whatever its error codes; raises OSError."""
        return self._exchange((node.host, node.kafka_port), request)

    def committed_offset(self, group: str, topic: str, *, is_stable: bool) -> int:
        """The group's offset in partition 0, or 0."""
        topics = (OffsetFetchRequestTopic(name=topic, partition_indexes=(0,)),)
        request = OffsetFetchRequest(group_id=group, topics=topics, require_stable=is_stable)
        answer = self.ask(Coordinator(KeyType.GROUP, group), request, lambda a: _checked(a).topics[0].partitions[0])
        return max(0, answer.committed_offset)

    def close(self) -> None:
        while self._sockets:
            self._sockets.popitem()[1].close()

    def _find(self, target: Coordinator | Leader) -> Address:
        server = next(self._servers)
        if isinstance(target, Coordinator):
            found = _checked(self._exchange(server, FindCoordinatorRequest(key=target.key, key_type=target.key_type)))
            return found.host, found.port
        request = MetadataRequest(
            topics=(MetadataRequestTopic(name=target.topic),),
            allow_auto_topic_creation=False,
            include_cluster_authorized_operations=False,
            include_topic_authorized_operations=False,
        )
        metadata = self._exchange(server, request)
        leaders = {one.partition_index: one.leader_id for one in _checked(metadata.topics[0]).partitions}
        for broker in metadata.brokers:
            if broker.node_id == leaders[target.partition]:
                return broker.host, broker.port
        raise ConnectionError("LEADER_NOT_AVAILABLE")

    def _exchange(self, address: Address, request: Any) -> Any:
        header = request.__header_schema__(
            request_api_key=request.__api_key__,
            request_api_version=request.__version__,
            correlation_id=0,
            client_id="faults",
        )
        frame = io.BytesIO()
        for entity in (header, request):
            entity_writer(type(entity))(frame, entity)
        if address not in self._sockets:
            self._sockets[address] = socket.create_connection(address, ANSWER_S)
        connection = self._sockets[address]
        try:
            connection.sendall(frame.tell().to_bytes(4) + frame.getvalue())
            answer = _receive(connection, int.from_bytes(_receive(connection, 4)))
        except OSError:
            self._sockets.pop(address).close()
            raise
        schema = load_response_from_request(request)
        _, size = entity_reader(schema.__header_schema__)(answer, 0)
        return entity_reader(schema)(answer, size)[0]


def _receive(connection: socket.socket, size: int) -> bytes:
    received = b""
    while len(received) < size:
        if not (more := connection.recv(size - len(received))):
            raise ConnectionError("connection closed")
        received += more
    return received


def _checked(answer: Any) -> Any:
    """Raise ConnectionError for an error that clients retry, and StepError for any other."""
    code = answer.error_code
    assert code is not ErrorCode.unknown_server_error, answer
    if code is not ErrorCode.none:
        raise (ConnectionError if code.retriable else StepError)(code.name.upper())
    return answer
