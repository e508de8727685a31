"""Overviews of brokers and topics, asked at any of three real nodes."""

import pytest
import pytest_asyncio

import kraft_log
from tests.api.http.harness.real_groups import C, group_cluster
from tests.broker.traffic_clock import MINUTE_SPANS, HandHistory

pytestmark = pytest.mark.asyncio(loop_scope="module")
LEADERS = (1, 2)
"""Of the topic's partitions."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """A minute in which each of the leaders got 60 records."""
    async with group_cluster(tmp_path_factory.mktemp("rates"), replicas=1) as api:
        body = {"topic_name": "t", "replicas_assignments": {"0": [LEADERS[0]], "1": [LEADERS[1]]}}
        assert (await api("POST", f"{C}/topics", json=body)).status == 201
        await api.cluster.led("t", 2)
        for node in api.cluster.running_nodes:
            node.traffic = HandHistory(node.counts, existing_topics=lambda node=node: node.image.topic_ids)
        for partition in (0, 1):
            await api.produce("t", partition, *["x" * 1_000] * 60)
        for node in api.cluster.running_nodes:
            await node.traffic.pass_spans(MINUTE_SPANS)
        yield api


async def test_any_node_answers_for_any_broker(api):
    for node in (1, 2, 3):
        for broker in (1, 2, 3):
            answer = await api("GET", f"{C}/brokers/{broker}/rates", node=node)
            assert (answer.status, answer.body["broker_id"]) == (200, broker), answer
            assert answer.body["metadata"]["self"].startswith(api.cluster.url("/v3", node=node))
            rates = [sample["records_in_per_s"] for sample in answer.body["samples"]]
            assert rates == [12.0 if broker in LEADERS else 0.0, *[0.0] * 11]


@pytest.mark.ci
async def test_one_request_has_all_brokers(api):
    answer = await api("GET", f"{C}/brokers/-/rates?seconds=5", node=3)
    assert {one["broker_id"]: len(one["samples"]) for one in answer.body["data"]} == {1: 1, 2: 1, 3: 1}


async def test_a_topic_has_the_sum_of_its_leaders(api):
    for node in (1, 3):
        answer = await api("GET", f"{C}/topics/t/rates", node=node)
        (minute,) = answer.body["samples"]
        assert minute["records_in_per_s"] == 2.0
        assert 2_000 < minute["bytes_in_per_s"] < 2_400


async def test_topics_that_are_busy_now_are_listed(api):
    assert (await api("GET", f"{C}/topics/-/rates")).body["data"] == [], "the records came a minute ago"
    for partition in (0, 1):
        await api.produce("t", partition, *["x"] * 60)
    (topic,) = (await api("GET", f"{C}/topics/-/rates", node=3)).body["data"]
    assert (topic["topic_name"], topic["records_in_per_s"]) == ("t", 2 * 60 / 20)


@pytest.mark.ci
async def test_a_request_that_makes_no_sense_says_why(api):
    answer = await api("GET", f"{C}/brokers/1/rates?seconds=9999")
    assert (answer.status, answer.body["message"]) == (400, "seconds is 9999: it must be between 1 and 3600")
    assert (await api("GET", f"{C}/brokers/9/rates")).status == 404
    assert (await api("GET", f"{C}/topics/nothing/rates")).status == 404


async def test_the_summary_of_a_topic_has_its_size_retention_and_state(api):
    answers = [(await api("GET", f"{C}/topics/-/summaries", node=node)).body["data"] for node in (1, 2, 3)]
    assert answers[0] == answers[1] == answers[2]
    topic = next(one for one in answers[0] if one["topic_name"] == "t")
    assert 2 * 60 * 1_000 < topic.pop("size_bytes") < 2 * 60 * 1_100
    assert topic == {
        "topic_name": "t", "is_internal": False, "partitions_count": 2, "replication_factor": 1,
        "leaderless_partitions_count": 0, "under_replicated_partitions_count": 0,
        "cleanup_policy": "delete", "retention_ms": 7 * 86_400_000, "retention_bytes": -1, "remote_size_bytes": None,
    }  # fmt: skip


async def test_any_node_knows_how_full_the_disks_are(api):
    for node in (1, 3):
        brokers = (await api("GET", f"{C}/brokers/-/log-directories", node=node)).body["data"]
        assert [one["broker_id"] for one in brokers] == [1, 2, 3]
        for broker in brokers:
            (directory,) = broker["log_directories"]
            assert directory["path"].startswith(str(api.cluster.directories[broker["broker_id"]]))
            assert 0 < directory["usable_bytes"] < directory["total_bytes"]
            alone = (await api("GET", f"{C}/brokers/{broker['broker_id']}/log-directories", node=node)).body
            assert alone["log_directories"][0]["path"] == broker["log_directories"][0]["path"]


async def test_any_node_knows_the_release_of_each_broker(api):
    brokers = (await api("GET", f"{C}/brokers/-/versions", node=2)).body["data"]
    assert {one["broker_id"]: one["version"] for one in brokers} == dict.fromkeys((1, 2, 3), kraft_log.__version__)


async def test_settings_say_whether_they_have_an_effect(api):
    for path, ignored, used in (
        ("topics/t", "segment.jitter.ms", "segment.ms"),
        ("brokers/2", "num.io.threads", "log.dirs"),
    ):
        settings = (await api("GET", f"{C}/{path}/configs")).body["data"]
        effects = {one["name"]: one["has_effect"] for one in settings}
        assert effects[ignored] is False
        assert effects[used] is True
