"""Both clients and the commands wait for `Retry-After` after the 429 of an overloaded node, and then succeed."""

import pytest

from cli.main import run
from kraft_log import Client, Unavailable
from kraft_log.core.access.addresses import parse_server
from kraft_log.core.protocol import retries
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import Attempts
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes import runtime
from tests.python.harness.both_clients import values
from tests.python.harness.refusing_proxy import BODY, RefusingProxy

RETRY_AFTER_S = 0.02


@pytest.fixture
def overloaded(kraft_cluster, monkeypatch):
    """A proxy whose `Retry-After` clients take for a short time. Fails the test if a retry comes sooner."""
    monkeypatch.setattr(retries, "retry_after_s", lambda _: RETRY_AFTER_S)
    monkeypatch.setattr(runtime, "JITTER_S_MAX", 0.001)
    proxy = RefusingProxy(int(kraft_cluster.http_url.rpartition(":")[2]))
    yield proxy
    proxy.close()
    assert proxy.pauses_s
    assert [route for route, pause_s in proxy.pauses_s if pause_s < RETRY_AFTER_S] == []


def use_as_learned_address(client, proxy):
    """Make the client prefer the proxy, as if a node had advertised it."""
    cluster_id = client.api.list_clusters()["data"][0]["cluster_id"]
    requester, server = client._parts.lasting_session()._requester, parse_server(proxy.address)
    requester.cluster.learn(cluster_id, [server])
    requester.servers = [server, *requester.servers]


@pytest.mark.parametrize(("timeout_s", "longest_s"), [(30, 1.5), (1.2, 1.1)])
def test_the_pause_after_a_429_has_jitter_and_leaves_time_for_the_retry(timeout_s, longest_s):
    def pause_s():
        attempts = Attempts(CALLS.list_topics(), {}, servers_count=3, timeout_s=timeout_s, now_s=0)
        following = attempts.on_refusal(Answer(429, {"retry-after": "1"}, BODY), 0, runtime.jitter_s())
        assert not following.changes_node
        return following.pause_s

    pauses_s = [pause_s() for _ in range(200)]
    assert 1 <= min(pauses_s) < (1 + longest_s) / 2 < max(pauses_s) <= longest_s


@pytest.mark.sampled(1)
def test_a_client_writes_reads_and_works_once_despite_refusals(connect, overloaded, topic):
    kraft, jobs = connect(overloaded.address), []
    kraft.send(topic, "a", partition=0)
    with kraft.consume(topic, group=f"{topic}-c") as records, kraft.atomic(commit=records) as batch:
        batch.send(topic, next(records).text + "b", partition=0)
    kraft.schedule(topic, "later", delay_s=3600)
    assert values(kraft.read(topic)) == ["a", "ab"]
    kraft.work(topic, jobs.append, group=topic, drain=True)
    assert [(job.text, job.delivery_count) for job in jobs] == [("a", 1), ("ab", 1)]


@pytest.mark.sampled(1)
def test_a_write_that_is_refused_until_its_timeout_has_a_known_outcome(connect, overloaded, topic):
    kraft = connect(overloaded.address)
    kraft.send(topic, "a")
    overloaded.refuses = lambda *_: True
    with pytest.raises(Unavailable, match="overloaded"):
        kraft.api.using(timeout_s=0.5).create_topic({"topic_name": f"{topic}-new"})


def test_a_refused_question_for_the_cluster_holds_up_no_request_to_a_learned_address(kraft_cluster, overloaded, topic):
    overloaded.refuses = lambda route, was_refused: route.endswith("/clusters") or not was_refused
    with Client(kraft_cluster.http_url) as kraft:
        use_as_learned_address(kraft, overloaded)
        kraft.api.get_topic(topic)
    assert [route.rpartition("/")[2] for route in overloaded.requests] == ["clusters", topic, topic]


@pytest.mark.ci
def test_a_client_does_not_leave_its_cluster_for_another_while_it_is_overloaded(kraft_cluster, overloaded):
    with Client([kraft_cluster.http_url, overloaded.address]) as kraft:
        kraft.api.list_clusters()
        cluster = kraft._parts.lasting_session()._requester.cluster
        cluster.identity = "former"  # so the first address now leads to another cluster, and the second can't say
        overloaded.refuses = lambda *_: True
        with pytest.raises(Unavailable, match="overloaded"):
            kraft.api.using(timeout_s=1).list_clusters()
        assert cluster.identity == "former"


def test_a_command_waits_also_where_it_would_not_wait_for_a_leader(kraft_client, overloaded, topic, capfd):
    kraft_client.api.acquire_share_group_records(topic, {"topics": [topic]})
    assert run(["-b", overloaded.address, "group", "pause", topic]) == 0
    assert "Could not check" not in capfd.readouterr().err
