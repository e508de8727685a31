"""Celery's producer and kombu's consumers in the test's process, against a real node."""

import datetime as dt
import json
import logging
import re
import socket
import threading
import urllib.request
import uuid

import pytest
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import ChannelError, OperationalError

from kraft_log import Client, Refused, Unavailable, tasks
from kraft_log.celery import private_queues
from kraft_log.testing import cluster
from tests.cli.harness.real_cluster import Cluster
from tests.python.harness.both_clients import configure
from tests.waiting import wait_until

CELERY = Queue("celery")


@pytest.fixture
def connection(app):
    with app.connection() as connection:
        yield connection


class Inbox:
    def __init__(self, connection, *queues, **options):
        self._connection, self._messages, self.channel = connection, [], connection.channel()
        self.consumer = connection.Consumer([*queues], self.channel, on_message=self._messages.append, **options)
        self.consumer.consume()

    def next(self):
        while not self._messages:
            self._connection.drain_events(timeout=30)
        return self._messages.pop(0)


def tasks_in(kraft, topic):
    return [record.json()["task"] for record in kraft.read(topic)]


def test_verdicts_finish_repeat_or_bury_a_task_and_closing_gives_it_back(app, connection, kraft, name):
    for task in ("done", "buried", "repeated"):
        app.send_task(task, [1])
    inbox = Inbox(connection, CELERY, prefetch_count=1)
    inbox.next().ack()
    inbox.next().reject()
    inbox.next().requeue()
    again = inbox.next()
    assert (again.headers["task"], again.payload[0], again.delivery_info["redelivered"]) == ("repeated", [1], True)
    inbox.channel.close()
    (job,) = kraft.api.list_share_group_jobs(name, state="waiting")["jobs"]
    assert (job["offset"], job["delivery_count"]) == (2, 1)
    wait_until(lambda: tasks_in(kraft, f"dlq.{name}") == ["buried"])


@pytest.mark.ci
def test_foreign_records_become_dead_letters(app, connection, kraft, name):
    values = [None, b"\xff", "[" * 100_000, [], {"properties": 1}, {"__type__": "decimal", "__value__": "x"}]
    kraft.create_topic(f"{name}.celery")
    kraft.send_many(f"{name}.celery", values)
    app.send_task("real")
    assert Inbox(connection, CELERY).next().headers["task"] == "real"
    wait_until(lambda: len(values) == kraft.api.get_share_group(name)["dead_count"])


@pytest.mark.ci
def test_far_etas_become_schedules_even_with_one_id_or_without_a_time_zone(app, kraft, name):
    eta = dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(days=900)
    for each in (eta, eta.replace(tzinfo=None)):
        app.send_task("far", eta=each, task_id="order 7/ü")
    app.send_task("near", countdown=5)
    assert [schedule.due for schedule in kraft.schedules(f"{name}.celery")] == [eta, eta]
    assert tasks_in(kraft, f"{name}.celery") == ["near"]


@pytest.mark.ci
def test_a_task_id_that_is_a_uuid_object_is_the_key_as_text(app, kraft, name):
    text = "6f1c1f0e-8a54-4d0b-9f57-2f4f7d3c9a10"
    app.send_task("now", task_id=uuid.UUID(text))
    assert [record.key for record in kraft.read(f"{name}.celery")] == [text.encode()]


@pytest.mark.ci
def test_purge_takes_only_its_queues_waiting_tasks(app, connection, kraft, name, caplog):
    for queue in ("celery", "other"):
        for countdown in (None, None, None, 10**8):
            app.send_task("a", queue=queue, countdown=countdown)
    kraft.schedule(f"{name}.celery", "an operator's", id="report", delay_s=10**8)
    Inbox(connection, CELERY, prefetch_count=1).next()
    assert connection.default_channel.queue_purge("celery") == 3
    assert [each.id for each in kraft.schedules(f"{name}.celery")] == ["report"]
    assert [job["state"] for job in kraft.api.list_share_group_jobs(name)["jobs"]] == ["running"]
    assert connection.default_channel.queue_declare("other", passive=True).message_count == 3
    configure(kraft, name, share_paused="true")
    assert connection.default_channel.queue_purge("other") == 1
    assert "has left 3 tasks" in caplog.text


@pytest.mark.ci
def test_large_task_arrives_and_a_larger_one_raises(app, connection):
    for size, countdown in ((7 << 20, None), (20 << 20, None), (4 << 20, 3600)):
        with pytest.raises(Refused, match=r"bytes|MiB"):
            app.send_task("a", ["x" * size], countdown=countdown)
    app.send_task("a", ["x" * (5 << 20)])
    assert len(Inbox(connection, CELERY).next().payload[0][0]) == 5 << 20


@pytest.mark.ci
def test_bindings_route_tasks_and_what_is_ignored_warns_once(app, connection, kraft, name, caplog):
    Queue("europe", Exchange("orders", "topic"), "eu.#")(connection).declare()
    for key in ("eu.de", "us", "us"):
        app.send_task(key, exchange="orders", routing_key=key, priority=3)
    Queue("europe")(connection.clone().default_channel).unbind_from(Exchange("orders"), "eu.#")
    app.send_task("late", exchange="orders", routing_key="eu.fr")
    assert tasks_in(kraft, f"{name}.europe") == ["eu.de"]
    assert [caplog.text.count(text) for text in ("priority", "'us'", "'eu.fr'")] == [1, 1, 1]
    with pytest.raises(ChannelError, match="direct, topic or fanout"):
        Queue("a", Exchange("h", "headers"))(connection).declare()


@pytest.mark.ci
def test_queues_that_only_look_private_keep_their_tasks(app, kraft, name):
    for queue in (Queue(str(uuid.uuid4())), Queue(f"w-{uuid.uuid4()}", Exchange("w"), auto_delete=True)):
        app.send_task("a", queue=queue)
        assert tasks_in(kraft, f"{name}.{queue.name}") == ["a"]


@pytest.mark.ci
def test_broadcast_reaches_each_queue_from_its_declaration_on(app, connection, caplog):
    early = Inbox(connection, Broadcast("all"))
    app.send_task("first", queue=Broadcast("all"))
    late = Inbox(connection, Broadcast("all"))
    app.send_task("second", queue=Broadcast("all"))
    assert [inbox.next().headers["task"] for inbox in (early, early, late)] == ["first", "second", "second"]
    assert "no queue is bound" not in caplog.text


@pytest.mark.ci
@pytest.mark.parametrize("exchange", ["celeryev", "own-events"])
def test_events_arrive_in_order(app, connection, exchange):
    app.conf.event_exchange = exchange
    inbox = Inbox(connection, app.events.Receiver(connection).queue)
    with app.events.Dispatcher(connection) as dispatcher:
        for number in range(5):
            dispatcher.send("task-started", number=number)
    assert [inbox.next().payload["number"] for _ in range(5)] == [0, 1, 2, 3, 4]


def test_mailbox_of_an_ended_thread_expires(app, connection, monkeypatch):
    own, ended, last = (Queue(str(uuid.uuid4()), auto_delete=True)(connection) for _ in range(3))
    (thread := threading.Thread(target=ended.declare)).start()
    thread.join()
    own.declare()
    mailboxes = connection.transport.process_state().private_queues.mailboxes
    assert mailboxes.keys() == {own.name, ended.name}
    monkeypatch.setattr(private_queues, "ABANDONED_S", 0)
    last.declare()
    assert mailboxes.keys() == {own.name, last.name}


@pytest.mark.ci
def test_locks_are_renewed_after_a_cancel_and_after_basic_get(app, connection, kraft, name):
    configure(kraft, name, share_record_lock_duration_ms=2000)
    app.send_task("a")
    app.send_task("b")
    inbox = Inbox(connection, CELERY, prefetch_count=1)
    messages = [inbox.next(), CELERY(connection).get()]
    inbox.consumer.cancel()
    assert kraft.api.acquire_share_group_records(name, {"topics": [f"{name}.celery"], "timeout": 3000})["records"] == []
    for message in messages:
        message.ack()
    wait_until(lambda: kraft.api.get_share_group(name)["lag"] == 0)


@pytest.mark.ci
def test_deleted_topic_is_recreated_by_its_consumer(app, connection, kraft, name):
    app.send_task("before")
    inbox = Inbox(connection, CELERY, no_ack=True)
    inbox.next()
    kraft.api.delete_topic(f"{name}.celery")
    wait_until(lambda: inbox.channel._feed.failure)
    app.send_task("after")
    assert inbox.next().headers["task"] == "after"


def test_kombu_does_not_multiply_the_timeout_of_a_send(app, monkeypatch):
    sends = []

    def time_out(*arguments, **_):
        sends.append(arguments)
        raise Unavailable("no node responds")

    app.send_task("a")
    monkeypatch.setattr(Client, "send", time_out)
    with pytest.raises(OperationalError, match="no node responds"):
        app.send_task("a")
    assert len(sends) == 1


def test_connection_to_a_closed_port_fails(app):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(OperationalError, match="can't connect"):
            app.connection(f"kraft://127.0.0.1:{unused.getsockname()[1]}").ensure_connection(max_retries=0)


@pytest.mark.ci
def test_job_list_names_a_pickled_task(app, connection, kraft_cluster, name, tmp_path):
    app.send_task("shop.größe", [b"x" * 10_000], serializer="pickle")
    Inbox(connection, CELERY).next()
    commands = Cluster(tmp_path)
    commands.environment["KRAFT_BOOTSTRAP_SERVER"] = kraft_cluster.http_servers
    assert [job["task"] for job in json.loads(commands.run("group", "jobs", name, "--format", "json"))] == [
        "shop.größe"
    ]


@pytest.mark.ci
def test_task_for_an_undeclared_queue_that_is_named_like_an_rpc_client_is_stored(app, kraft, name):
    """A forked web server declares nothing that its parent has declared."""
    app.send_task("a", queue=(queue := str(uuid.uuid4())), declare=[])
    assert tasks_in(kraft, f"{name}.{queue}") == ["a"]


@pytest.mark.ci
def test_queue_whose_name_resembles_the_exchange_of_events_gets_its_tasks(app, connection):
    app.send_task("a", queue="celeryevents")
    queue = Queue("celeryevents", Exchange("celeryevents"), "celeryevents")
    assert Inbox(connection, queue).next().headers["task"] == "a"


@pytest.mark.ci
def test_worker_of_krafts_own_tasks_does_not_run_a_task_without_its_arguments(app, kraft, name):
    app.send_task("delete_orders", kwargs={"customer": 7})
    queue = tasks.Queue(name, topics=[f"{name}.celery"], client=kraft)
    queue.task(name="delete_orders")(lambda customer=None: customer)
    assert queue.drain() == (0, 0, 1)


def test_warning_appears_after_dict_config_has_disabled_the_logger(app, caplog, monkeypatch):
    monkeypatch.setattr(logging.getLogger("kraft_log"), "disabled", True)
    app.send_task("a", priority=3)
    assert "ignores the priority" in caplog.text


@pytest.mark.ci
def test_channel_tells_a_queues_length_as_on_redis(app, connection):
    assert connection.default_channel.client.llen("celery") == 0
    for _ in range(3):
        app.send_task("a")
    assert connection.default_channel.client.llen("celery") == 3


@pytest.mark.ci
@pytest.mark.parametrize(("of_node", "of_group", "expected"), [(None, None, "20"), (None, 5, "5"), (5, None, "5")])
def test_delivery_limit_is_20_unless_the_group_or_the_node_sets_one(app, name, of_node, of_group, expected):
    with (
        cluster(settings={"group.share.delivery.count.limit": of_node} if of_node else {}) as own,
        own.client() as kraft,
    ):
        if of_group:
            configure(kraft, name, share_delivery_count_limit=of_group)
        with app.connection(f"kraft://{own.http_servers}/{name}") as connection:
            CELERY(connection).get()
        assert kraft.api.get_share_group(name)["settings"]["share.delivery.count.limit"] == expected


def test_a_sender_names_what_an_existing_topic_lacks_and_changes_nothing(app, name, kraft_client, caplog):
    kraft_client.create_topic(topic := f"{name}.celery", configs={"retention.ms": 3_600_000})
    app.send_task("first")
    wait_until(lambda: name in [group["share_group_id"] for group in kraft_client.api.list_share_groups()["data"]])
    advice = {message.rpartition(" -c ")[2] for message in caplog.messages if "adopts topic" in message}
    assert advice == {"retention.waits=true", "max.message.bytes=8388608", "segment.ms=86400000"}
    assert kraft_client.api.get_topic_config(topic, "segment.ms")["source"] == "DEFAULT_CONFIG"


@pytest.mark.ci
def test_queue_without_a_worker_shows_its_backlog_and_has_segments_of_a_day(app, name):
    def metric(series):
        with urllib.request.urlopen(f"http://{own.http_servers}/metrics") as response:
            return sum(map(float, re.findall(rf"(?m)^kraft_share_group_{series}\S* (\S+)$", response.read().decode())))

    with cluster() as own, own.client() as kraft:
        app.conf.broker_url = f"kraft://{own.http_servers}/{name}"
        kraft.create_topic(f"{name}.not-a-queue")
        kraft.send(f"{name}.not-a-queue", "a")
        app.send_task("first")
        wait_until(lambda: metric("lag") == 1 and metric("oldest_job_age_seconds") > 0)
        assert kraft.api.get_topic_config(f"{name}.celery", "segment.ms")["value"] == "86400000"
