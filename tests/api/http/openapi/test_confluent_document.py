"""Clients made from Confluent's OpenAPI document find its routes here, and in each answer the fields that they need."""

import asyncio
import json
import re
from pathlib import Path

import pytest
import pytest_asyncio

from api.http.routes import routes
from tests.api.http.harness.real_groups import C, group_cluster

DOCUMENT = json.loads(Path(__file__).with_name("confluent_v3.json").read_text(encoding="utf-8"))
PARAMETER = re.compile(r"\{\w+\}")
SETTING = "log.cleaner.backoff.ms"

LEFT_OUT: dict[str, str] = {}
"""Routes of the document that Kraft does not have, with the reason."""


def served_by(route):
    """Whether a route of ours takes the requests of this one, whatever its parameters are called."""
    method, path = route.split(" ", 1)
    sample = PARAMETER.sub("1", path)
    return any(method == ours.method and re.fullmatch(PARAMETER.sub("[^/]+", ours.path), sample) for ours in routes())


def test_every_route_of_the_document_is_served_or_left_out_for_a_reason():
    missing = {route for route in DOCUMENT["routes"] if not served_by(route)}
    assert missing == set(LEFT_OUT)
    assert all(LEFT_OUT.values())


@pytest_asyncio.fixture
async def api(tmp_path):
    """Three nodes, with at least one of each kind of resource."""
    async with group_cluster(tmp_path, replicas=1) as api:
        body = {"topic_name": "t", "replicas_assignments": {"0": [1], "1": [2]}}
        assert (await api("POST", f"{C}/topics", json=body)).status == 201
        await api.cluster.led("t", 2)
        await api.produce("t", 0, *["x" * 1000] * 100)
        moved = {"replicas": [2], "throttle_bytes_per_s": 1}
        assert (await api("PUT", f"{C}/topics/t/partitions/0/reassignment", json=moved)).status == 202
        assert (await api("PUT", f"{C}/broker-configs/{SETTING}", json={"value": 5000})).status == 204
        await api.commit("g", {("t", 0): 1})
        await api("POST", "/consumers/g", json={"name": "i"})
        await api("POST", "/consumers/g/instances/i/subscription", json={"topics": ["t"]})
        yield api


async def member_with_partitions(api):
    group = f"{C}/consumer-groups/g/consumers"
    async with asyncio.timeout(60):
        while True:
            for member in (await api("GET", group)).body["data"]:
                if (await api("GET", f"{group}/{member['consumer_id']}/assignments")).body["data"]:
                    return member["consumer_id"]
            await asyncio.sleep(0.02)  # sleeps: only members are notified


@pytest.mark.ci
async def test_every_answer_has_the_fields_that_the_document_requires(api):
    parts = {"cluster_id": "-", "topic_name": "t", "partition_id": "0", "broker_id": "1", "consumer_group_id": "g"}
    parts["consumer_id"] = await member_with_partitions(api)
    seen = set()
    for route in DOCUMENT["routes"]:
        method, path = route.split(" ", 1)
        if method != "GET" or path.endswith("/acls"):
            continue
        name = "retention.ms" if "/topics/" in path else SETTING
        path = PARAMETER.sub(lambda part, name=name: (parts | {"name": name})[part[0][1:-1]], path)
        for node in (1, 2):
            answer = await api("GET", path, node=node)
            assert answer.status == 200, (path, answer)
            for resource in (answer.body, *answer.body.get("data", [])):
                kind = resource["kind"]
                seen.add(kind)
                assert set(DOCUMENT["required"][kind]) - set(resource) == set(), (path, kind)
                base = api.cluster.url("/v3/clusters", node=node)
                assert resource["metadata"]["self"].startswith(base), "links begin where the client asked"
    assert set(DOCUMENT["required"]) - seen - {"KafkaAcl", "KafkaAclList"} == set(), "these have tests of their own"
