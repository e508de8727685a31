"""Clients that take a new group id, queue or transactional id for each request, until the nodes refuse."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any, Final
from uuid import uuid4

from kraft_log import Refused
from scripts.bench.kafka_producer import KafkaConnection
from scripts.bench.nodes import START_S_MAX, Cluster, Node
from scripts.bench.sizing.costs import client_of
from scripts.bench.sizing.limited_nodes import kafka_port
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.find_coordinator import GROUP, TRANSACTION, FindCoordinatorRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.schema import Message

TOPIC: Final = "events"
AT_ONCE: Final = 50
_RETRIED: Final = {
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
}
Rounds = Iterator[int]
"""Stores a few new names in each step, and yields their number. It ends when a whole round is refused for memory."""


def gauge(node: Node, series: str) -> float:
    with node.connect() as connection:
        text = bytes(connection.get("/metrics").body).decode()
    return float(re.findall(rf"^{re.escape(series)} (\S+)$", text, re.MULTILINE)[0])


def new_groups(made: Cluster, partitions: int, metadata: str = "") -> Rounds:
    offsets = [OffsetCommitRequestPartition(index, 1_000_000 + index, -1, metadata) for index in range(partitions)]
    topics = [OffsetCommitRequestTopic(TOPIC, partitions=offsets)]
    return kafka_rounds(made, ApiKey.OFFSET_COMMIT, 8, lambda name: OffsetCommitRequest(name, topics=topics))


def new_transactional_ids(made: Cluster) -> Rounds:
    return kafka_rounds(made, ApiKey.INIT_PRODUCER_ID, 4, lambda name: InitProducerIdRequest(name, 60_000))


def new_queues(made: Cluster) -> Rounds:
    with client_of(made) as kraft:
        try:
            while True:
                kraft.api.acquire_share_group_records(f"web-{uuid4()}", {"topics": [TOPIC]})
                yield 1
        except Refused as refused:
            if "node.memory.bytes" not in str(refused):
                raise


def kafka_rounds(made: Cluster, api_key: ApiKey, version: int, request_for: Callable[[str], Message]) -> Rounds:
    """Send the request for each new name to the name's coordinator."""
    key_type = TRANSACTION if api_key is ApiKey.INIT_PRODUCER_ID else GROUP
    with ExitStack() as stack:
        links = {
            node.node_id: stack.enter_context(KafkaConnection("127.0.0.1", kafka_port(node))) for node in made.nodes
        }
        deadline_s = time.monotonic() + START_S_MAX
        while time.monotonic() < deadline_s:
            lookup = FindCoordinatorRequest("", key_type, [f"web-{uuid4()}" for _ in range(AT_ONCE)])
            found: Any = links[min(links)].ask(ApiKey.FIND_COORDINATOR, 4, lookup)
            for coordinator in found.coordinators:
                if not coordinator.error_code:
                    links[coordinator.node_id].send(api_key, version, request_for(coordinator.key))
            codes = [code for link in links.values() for code in _codes(link)]
            assert set(codes) <= {ErrorCode.NONE, ErrorCode.POLICY_VIOLATION, *_RETRIED}, codes
            if codes.count(ErrorCode.POLICY_VIOLATION) == AT_ONCE:
                return
            if stored_count := codes.count(ErrorCode.NONE):
                yield stored_count
                deadline_s = time.monotonic() + START_S_MAX
            else:
                time.sleep(0.1)
    raise TimeoutError("the coordinators neither store nor refuse new names")


def _codes(link: KafkaConnection) -> Iterator[ErrorCode]:
    while link.sent_s:
        responses: list[Any] = link.receive()
        for response in responses:
            link.sent_s.popleft()
            yield ErrorCode((response.topics[0].partitions[0] if hasattr(response, "topics") else response).error_code)
