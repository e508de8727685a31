"""The faults of a cluster for tests: what clients see of each, and that `mend` leaves nothing of it."""

import json
import os
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from datetime import timedelta
from pathlib import Path
from uuid import UUID

import pytest

from api.kafka.registry import VERSIONS
from kraft_log import Client, ScheduledMessage, testing
from kraft_log.testing import ClusterError, cluster
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.named_requests import NAME, requests
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights_matrix import codes
from wire.errors import ErrorCode
from wire.messages import ApiKey

RECORDS = "/v3/clusters/-/topics/{}/partitions/0/records"


@pytest.fixture(scope="module")
def kraft_cluster():
    """The plugin's cluster would last as long as the session, and its three idle nodes would slow all later tests."""
    with testing.cluster(3) as three_nodes:
        yield three_nodes


def ask(url, document=None):
    body = None if document is None else json.dumps(document).encode()
    request = urllib.request.Request(url, body, {} if body is None else {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as refused:
        with refused:
            return refused.code, json.load(refused)


def write(node, topic):
    return ask(node.http_url + RECORDS.format(topic), {"value": {"type": "STRING", "data": "hello"}})


def read(node, topic):
    return ask(f"{node.http_url}{RECORDS.format(topic)}?offset=0")


def test_as_many_requests_fail_as_were_asked_for_whichever_node_they_reach(kraft_cluster, kraft_topic):
    kraft_cluster.fail_next("produce", "NOT_LEADER_OR_FOLLOWER", times=4)
    kraft_cluster.fail_next("produce", "TOPIC_AUTHORIZATION_FAILED")
    answers = [write(node, kraft_topic) for node in [*kraft_cluster.nodes] * 2]
    assert [status for status, _ in answers] == [503, 503, 503, 503, 400, 200]
    assert answers[0][1]["message"] == "NOT_LEADER_OR_FOLLOWER: a test asked for this error"
    assert answers[-1][1]["offset"] == 0, "nothing else was written"


def test_mend_ends_the_errors_that_are_left(kraft_cluster, kraft_topic):
    kraft_cluster.fail_next("produce", "NOT_LEADER_OR_FOLLOWER", times=100)
    assert write(kraft_cluster.nodes[0], kraft_topic)[0] == 503
    kraft_cluster.mend()
    assert [write(node, kraft_topic)[0] for node in kraft_cluster.nodes] == [200, 200, 200]


def test_a_killed_node_that_starts_again_has_its_data_and_knows_the_faults(kraft_cluster, kraft_topic):
    assert write(kraft_cluster.nodes[0], kraft_topic)[0] == 200
    kraft_cluster.kill(3)
    with pytest.raises(OSError, match="refused"):
        write(kraft_cluster.nodes[2], kraft_topic)
    kraft_cluster.fail_next("fetch", "UNKNOWN_SERVER_ERROR")
    kraft_cluster.start(3)
    assert [read(kraft_cluster.nodes[2], kraft_topic)[0] for _ in range(2)] == [500, 200]


def test_an_order_that_a_timeout_interrupted_does_not_disturb_the_next(kraft_cluster, monkeypatch):
    def interrupted():
        raise TimeoutError

    with monkeypatch.context() as patch:
        patch.setattr(kraft_cluster, "_receive", interrupted)
        with pytest.raises(TimeoutError):
            kraft_cluster.pause(1)
    with pytest.raises(ClusterError, match="there is no node 9"):
        kraft_cluster.kill(9)


def test_all_nodes_can_be_killed_and_started_one_by_one(kraft_cluster, kraft_topic):
    assert write(kraft_cluster.nodes[0], kraft_topic)[0] == 200
    for node in (1, 2, 3):
        kraft_cluster.kill(node)
    for node in (1, 2, 3):
        kraft_cluster.start(node)
    assert read(kraft_cluster.nodes[0], kraft_topic)[0] == 200


def test_a_paused_node_keeps_its_connections_and_answers_nothing(kraft_cluster):
    node = kraft_cluster.nodes[1]
    kraft_cluster.pause(2)
    with pytest.raises(TimeoutError):
        urllib.request.urlopen(f"{node.http_url}/readyz", timeout=0.2)
    kraft_cluster.resume(2)
    assert ask(f"{node.http_url}/readyz")[0] == 200


def test_records_leave_when_their_retention_is_over(kraft_cluster):
    topic = kraft_cluster.create_topic(configs={"retention.ms": 3_600_000})
    node = kraft_cluster.nodes[0]
    assert write(node, topic)[0] == 200
    kraft_cluster.move_time(timedelta(minutes=50))
    assert read(node, topic)[0] == 200
    kraft_cluster.move_time(timedelta(minutes=20))
    assert read(node, topic)[0] == 416
    kraft_cluster.mend()
    assert write(node, topic)[1]["offset"] == 1


@pytest.mark.ci
@pytest.mark.kraft(nodes=3)
def test_due_schedules_are_written_when_the_time_has_moved(kraft_cluster):
    topic = kraft_cluster.create_topic()
    with Client(kraft_cluster.http_servers) as kraft:
        kraft.schedule_many(topic, [ScheduledMessage("v", delay_s=hours * 3600) for hours in (1, 2, 9) * 20])
        kraft_cluster.move_time(timedelta(minutes=61))
        assert len(list(kraft.read(topic))) == 20
        kraft_cluster.kill(2)
        kraft_cluster.move_time(timedelta(hours=1))
        assert len(list(kraft.read(topic))) == 40


async def connect(kraft_cluster):
    return await RawClient.connect(int(kraft_cluster.nodes[0].kafka.partition(":")[2]))


@pytest.mark.ci
async def test_every_kafka_api_can_fail(kraft_cluster):
    kraft_cluster.create_topic(NAME)
    client = await connect(kraft_cluster)
    without_error = []
    for key in {*VERSIONS} - {ApiKey.FETCH, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE}:
        version = VERSIONS[key][-1]
        kraft_cluster.fail_next(key.name, "BROKER_NOT_AVAILABLE")
        request = next(requests(key, version)).message(UUID(int=1))
        if ErrorCode.BROKER_NOT_AVAILABLE not in codes(await client.ask(key, request, version)):
            without_error.append(key)
        kraft_cluster.mend()
    client.close()
    assert without_error == []


async def test_a_consumer_gets_the_error_in_place_of_records_and_then_these(kraft_cluster):
    topic = kraft_cluster.create_topic()
    for node in kraft_cluster.nodes:
        client = await RawClient.connect(int(node.kafka.partition(":")[2]))
        written = produced(await client.ask(ApiKey.PRODUCE, produce(topic, b"hello"), 9))
        if not written.error_code:
            break
        client.close()
    kraft_cluster.fail_next("fetch", "KAFKA_STORAGE_ERROR")
    refused, answered = [fetched(await client.ask(ApiKey.FETCH, fetch(topic), 12)) for _ in range(2)]
    client.close()
    assert (refused.error_code, bytes(refused.records)) == (ErrorCode.KAFKA_STORAGE_ERROR, b"")
    assert values(answered) == [b"hello"]


@pytest.mark.parametrize(
    ("order", "error"),
    [
        (lambda kraft: kraft.kill(4), "there is no node 4: the cluster has 1, 2, 3"),
        (lambda kraft: kraft.start(1), "node 1 is running"),
        (lambda kraft: kraft.fail_next("produce", "NOT_LEADER"), "no error is called 'NOT_LEADER'"),
        (
            lambda kraft: kraft.fail_next("writes", "NOT_LEADER_OR_FOLLOWER"),
            "no API is called 'writes'; there are produce",
        ),
        (lambda kraft: kraft.fail_next("produce", "NOT_LEADER_OR_FOLLOWER", times=0), "times=0: expected 1 to 10000"),
        (lambda kraft: kraft.kill(kraft.nodes[0]), r'kill: node=\[1, ".*: expected an integer'),
        (
            lambda kraft: kraft.fail_next("produce", "NOT_LEADER_OR_FOLLOWER", times=2.0),
            "times=2.0: expected an integer",
        ),
        (lambda kraft: kraft.fail_next("produce", 6), "fail_next: error=6: expected a string"),
        (lambda kraft: kraft.move_time(timedelta(days=-1)), "ms=-86400000: time moves only ahead"),
        (lambda kraft: kraft.create_topic("a b"), "a b"),
    ],
)
def test_what_cannot_be_done_is_refused_with_what_can(kraft_cluster, order, error):
    with pytest.raises(ClusterError, match=error):
        order(kraft_cluster)


@pytest.mark.ci
def test_a_cluster_that_cannot_start_says_why():
    why = r"num.partition \(--set\): no such setting; did you mean num.partitions"
    with pytest.raises(ClusterError, match=why), cluster(settings={"num.partition": 3}):
        pass


@pytest.mark.long
def test_pausing_a_node_that_has_crashed_says_so_and_it_is_mended():
    with cluster() as kraft:
        holder = kraft._process.pid
        os.kill(int(Path(f"/proc/{holder}/task/{holder}/children").read_text()), signal.SIGKILL)
        with pytest.raises(ClusterError, match="node 1 has ended: it exited with signal 9"):
            kraft.pause(1)
        kraft.mend()
        assert write(kraft.nodes[0], kraft.create_topic())[0] == 200


@pytest.mark.ci
def test_another_language_gives_orders_as_lines():
    lines = ['{"do": "kill"}', "kill 1", '{"do": "dance"}', '{"do": "kill", "node": 1}', '{"id": 7, "do": "mend"}']
    command = [sys.executable, "-P", "-m", "kraft_bundle", "up", "--ephemeral", "--format", "json"]
    ended = subprocess.run(command, input="\n".join(lines), capture_output=True, text=True, check=True, timeout=60)
    first, *answers = map(json.loads, ended.stdout.splitlines())
    assert first["nodes"][0]["kafka"] == first["bootstrap_servers"]
    assert "missing a required argument: 'node'" in answers[0]["error"]
    assert "an order is a JSON object in one line" in answers[1]["error"]
    assert "kill, start, pause, resume, fail_next, move_time, mend" in answers[2]["error"]
    assert answers[3:] == [{}, {"id": 7}]


def test_moved_time_ends_a_retry_delay(kraft_cluster):
    topic, node = kraft_cluster.create_topic(), kraft_cluster.nodes[0]
    records_url = f"{node.http_url}/v3/clusters/-/share-groups/{topic}/records"
    wanted = {"topics": [topic], "timeout": 20_000}
    assert write(node, topic)[0] == 200
    (job,) = ask(f"{records_url}:acquire", wanted)[1]["records"]
    ask(f"{records_url}:acknowledge", {"release": [job["receipt"]], "delay_ms": 3_600_000})
    kraft_cluster.move_time(timedelta(hours=1))
    assert [job["delivery_count"] for job in ask(f"{records_url}:acquire", wanted)[1]["records"]] == [2]
