"""Sets off the bugs of `planted_node.py` from outside, and checks which of them stop the node."""

import contextlib
import itertools
from pathlib import Path
from uuid import UUID

import pytest

from tests.api.kafka.harness.messages import fetch, produce
from tests.faults.connections.conversations import CLUSTER, Target, batch, expect, post
from tests.faults.connections.link import NEVER, Link
from tests.faults.connections.planted_node import PARSER_BUG_ID
from tests.faults.harness.cluster import Node
from tests.waiting import wait_until
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic


def over_http(node: Node, text: str, status: int) -> None:
    with contextlib.closing(Link(node.port, NEVER)) as link:
        link.send(*post(Target(), f"{CLUSTER}/topics/t/records", {"value": {"type": "STRING", "data": text}}))
        expect(link, status)


def over_kafka(node: Node, key: ApiKey, version: int, request):
    with contextlib.closing(Link(node.kafka_port, NEVER)) as link:
        return link.ask(key, version, request)


def check_planted_bugs(node: Node, python: Path | str) -> None:
    """Restart the node of a new cluster with `python`, with the bugs and as a user's node treats them."""
    with contextlib.closing(Link(node.port, NEVER)) as link:
        link.send(*post(Target(), f"{CLUSTER}/topics", {"topic_name": "t", "partitions_count": 1}))
        expect(link, 201)
    node.kill()
    node.within = (str(python), "-P", str(Path(__file__).with_name("planted_node.py")))
    node.environment |= {"STOP_KRAFT_AT_ANY_BUG": "no"}
    node.start()
    node.wait_ready()

    over_http(node, "bug-in-parser", 500)
    with pytest.raises(ConnectionError):
        over_http(node, "bug-in-library", 200)
    with pytest.raises(ConnectionError):
        over_kafka(node, ApiKey.FETCH, 13, fetch(UUID(bytes=PARSER_BUG_ID)))
    with pytest.raises(ConnectionError):
        over_kafka(node, ApiKey.METADATA, 9, MetadataRequest([MetadataRequestTopic(name="bug-in-task")]))
    with node.client() as client:
        assert b"\nkraft_request_bugs_total 4\n" in client.get("/metrics").body
    wait_until(lambda: "request_bug" in str(node.ask(f"{CLUSTER}/health")), "health shows the bugs")

    for text, is_http in itertools.product(("assertion-below-append", "error-below-append"), (True, False)):
        over_http(node, "harmless", 200)
        with contextlib.suppress(ConnectionError):
            if is_http:
                over_http(node, text, 500)
            else:
                over_kafka(node, ApiKey.PRODUCE, 7, produce("t", records=batch(text)))
        assert node.exit_code() == 1, node.log_tail()
        node.start()
        node.wait_ready()
