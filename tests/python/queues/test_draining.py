"""`drain="ready"` returns when no job is running or available, and never earlier."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from kraft_log import JobCounts, Message, Reject
from kraft_log.core.queues.draining import is_drained
from kraft_log.core.runtimes.blocking_runtime import run
from tests.python.harness.both_clients import configure


def handle(job):
    if job.text == "bad":
        raise Reject("no address")
    if (job.text, job.delivery_count) == ("flaky", 1):
        raise KeyError("to")


@pytest.fixture
def drain(kraft_client, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.queues.worker.DRAIN_WAIT_MS", 10)
    configure(kraft_client, topic, share_retry_delays_ms=3_600_000)
    return lambda client=kraft_client: client.work(topic, handle, group=topic, drain="ready")


def test_a_delayed_job_is_left_until_the_time_has_moved(kraft, kraft_cluster, topic, drain):
    kraft.send_many(topic, ["fine", "flaky", "bad", "fine"])
    assert drain(kraft) == JobCounts(accepted=2, released=1, rejected=1)
    assert kraft.api.get_share_group(topic)["dead_count"] == 1
    kraft_cluster.move_time(timedelta(hours=1))
    assert drain(kraft) == (1, 0, 0)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"share_paused": "true"}, (0, 0, 0)),
        ({"share_partition_max_record_locks": 1}, (0, 1, 0)),
        ({"share_order": "key"}, (1, 1, 0)),
        ({"share_order": "key", "share_partition_max_record_locks": 2}, (1, 1, 0)),
    ],
)
def test_jobs_that_no_worker_can_get_are_left(kraft_client, topic, drain, settings, expected):
    configure(kraft_client, topic, **settings)
    kraft_client.send_many(topic, [Message("flaky", key="a"), Message("fine", key="a"), Message("fine", key="b")])
    assert drain() == expected


@pytest.mark.long
def test_jobs_that_wait_for_a_rate_limit_are_awaited(kraft_client, topic, drain):
    configure(kraft_client, topic, share_rate_limit="2/s")
    kraft_client.send_many(topic, ["fine"] * 4)
    assert drain() == (4, 0, 0)


@pytest.mark.long
def test_jobs_of_an_open_transaction_are_left(kraft_client, bootstrap_servers, topic, drain):
    from confluent_kafka import Producer  # noqa: PLC0415 - only this test needs it

    kraft_client.send(topic, "fine")
    producer = Producer({"bootstrap.servers": bootstrap_servers, "transactional.id": topic})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "fine")
    producer.flush(30)
    assert drain() == (1, 0, 0)
    producer.commit_transaction(30)
    while not (counts := drain()).accepted:  # the commit returns before its marker is written
        assert counts == (0, 0, 0)


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"lag": None}, False),
        ({"lag": 0, "start_offset": None}, False),
        ({"acquired_count": 1}, False),
        ({"waiting_count": 1}, False),
        ({"dying_count": 1}, False),
        ({"dying_count": 1, "copy_failure": "the topic is missing"}, True),
        ({"delayed_count": 1}, True),
    ],
)
def test_only_a_leaders_counts_end_the_wait(facts, expected):
    counts = dict.fromkeys(("waiting_count", "acquired_count", "delayed_count", "dying_count", "start_offset"), 0)
    partition = (
        counts | {"topic_name": "t", "lag": 1, "copy_failure": None, "blocked_count": 0, "is_full": False} | facts
    )
    settings = {"share.paused": "false", "share.isolation.level": "read_uncommitted"}

    async def ask(*_, **__):
        return {"partitions": [partition], "settings": settings}

    assert run(is_drained(SimpleNamespace(ask=ask), "g", ["t"], only_ready=True)) == expected


def test_a_mistyped_drain_is_refused(kraft_client, topic):
    with pytest.raises(ValueError, match="'ready'"):
        kraft_client.work(topic, handle, group=topic, drain="redy")


def test_a_move_by_no_time_waits_for_a_job_that_is_scheduled_for_now(kraft_client, kraft_cluster, topic, drain):
    assert drain() == (0, 0, 0)
    kraft_client.schedule(topic, "fine", delay_s=0)
    kraft_cluster.move_time(timedelta(0))
    assert drain() == (1, 0, 0)
