"""A topic begins where the application says, and an inbox shares its group with nobody (P10)."""

import contextlib
import logging
import threading

import pytest
import sqlalchemy as sa

from kraft_log.core import vitals
from kraft_log.core.inbox import membership
from kraft_log.core.requests.session import Session
from tests.python.inbox.shops import Shop, has_problem, note, running
from tests.waiting import wait_until


def members(shop):
    return [member["client_id"] for member in shop.client.api.list_consumers(shop.topic)["data"]]


@pytest.mark.parametrize(
    ("start", "applied", "news"),
    [
        pytest.param("earliest", "a1 a2 b1", "its earliest records, where 3 records wait", marks=pytest.mark.long),
        pytest.param("latest", "", "behind its present records, where 0 records wait", marks=pytest.mark.ci),
        pytest.param("group", "a2 b1", "the offsets of its group, where 2 records wait", marks=pytest.mark.ci),
    ],
)
def test_a_new_topic_begins_at_its_start_and_an_added_partition_at_its_first_record(
    sqlite_shop, start, applied, news, caplog
):
    shop = sqlite_shop
    caplog.set_level(logging.INFO, "kraft_log")
    shop.send("a1 a2")
    shop.client.api.update_partition_count(shop.topic, {"partitions_count": 2})
    shop.send("b0 b1", partition=1)
    shop.trim(1, partition=1)
    commit = {"topic_name": shop.topic, "partition_id": 0, "offset": 1}
    shop.client.api.commit_consumer_group_offsets(shop.topic, {"offsets": [commit]})
    inbox = shop.inbox(start=start)
    inbox.drain()
    assert sorted(shop.runs) == applied.split()
    shop.client.api.update_partition_count(shop.topic, {"partitions_count": 3})
    shop.send("c1", partition=2)
    shop.send("a3", partition=0)
    assert inbox.drain() == 2
    assert caplog.text.count(" begins ") == caplog.text.count(news) == 1


@pytest.mark.parametrize(
    ("choice", "applied"),
    [
        pytest.param("group", "a2", marks=pytest.mark.ci),
        pytest.param("oldest", "a1 a2", marks=pytest.mark.regression),
        pytest.param("start", "a2", marks=pytest.mark.regression),
    ],
)
def test_a_consumers_commit_stops_a_new_partition_until_someone_chooses(shop, choice, applied):
    shop.send("a1 a2")
    shop.consume(1)
    inbox = shop.inbox()
    for _ in range(2):  # the first run must leave the consumer's commit as it is
        with pytest.raises(RuntimeError, match=r"committed offset 1.*--at group.*--at oldest.*start"):
            inbox.drain()
    with pytest.raises(RuntimeError, match="can't continue at a stored offset"):
        inbox.resume("stored")
    if choice == "start":
        inbox = shop.inbox(start="group")
    else:
        assert inbox.resume(choice) == 1
    inbox.drain()
    assert shop.runs == applied.split()


@pytest.mark.regression
def test_an_inbox_that_returns_after_a_rollback_to_the_consumer_stops_and_continues_behind_it(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1 a2")
    shop.consume(1)
    inbox = shop.inbox(start="group")
    inbox.drain()
    shop.send("a3 a4")
    shop.consume(1)
    with pytest.raises(RuntimeError, match=r"offset 3, which this inbox has not committed.*--at group"):
        inbox.drain()
    assert inbox.resume("group") == 1
    assert (inbox.drain(), shop.notes()) == (1, "a1 a2 a3 a4")


@pytest.mark.regression
def test_a_choice_overrules_only_the_commit_that_was_there(sqlite_shop):
    shop = sqlite_shop
    shop.bad = {"a1"}
    shop.send("a1 b1 c1")
    shop.consume(3)
    inbox = shop.inbox(start="earliest", max_parked=1)  # it gets no further than offset 1
    with running(inbox):
        wait_until(
            lambda: shop.query("SELECT 1 FROM kraft_inbox_facts WHERE overruled_offset IS NULL AND position_id > 0")
        )
    shop.consume(1)
    with pytest.raises(RuntimeError, match="offset 2, which this inbox has not committed"):
        inbox.drain()


@pytest.mark.regression
def test_an_inbox_replaces_a_kafka_consumer_in_a_rolling_deployment_under_load(postgres_shop, kraft_cluster, caplog):
    confluent_kafka = pytest.importorskip("confluent_kafka")
    shop = postgres_shop
    shop.recreate_topic(partitions=4)
    settings = {"bootstrap.servers": kraft_cluster.bootstrap_servers, "group.id": shop.topic}
    settings |= {"auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    sent = []

    def consume(stop):
        consumer = confluent_kafka.Consumer(settings)
        consumer.subscribe([shop.topic])
        while not stop.is_set():
            if (message := consumer.poll(0.05)) is not None:
                with shop.engine.begin() as tx:
                    note(tx, message.value().decode().strip('"'))
                consumer.store_offsets(message)
        consumer.close()

    def produce(stop):
        while not stop.wait(0.01):
            sent.append(f"{len(sent) % 10}-{len(sent)}")
            shop.send(sent[-1])

    def wait_for_more():
        count = len(shop.notes().split())
        wait_until(lambda: len(shop.notes().split()) > count + 30)

    with contextlib.ExitStack() as stack:

        def start(function):
            thread = threading.Thread(target=function, args=(stop := threading.Event(),))
            thread.start()
            stack.callback(end := lambda: stop.set() or thread.join())
            return end

        end_load = start(produce)
        consumer_ends = [start(consume), start(consume)]
        wait_for_more()
        wait_until(lambda: len(members(shop)) == 2)
        for end_consumer in consumer_ends:
            stack.enter_context(running(shop.inbox(start="group")))
            wait_until(lambda: "waits outside its group, which has the consumer rdkafka" in caplog.text)
            wait_for_more()
            assert shop.runs == []
            end_consumer()
        wait_for_more()
        end_load()
        wait_until(lambda: len(shop.notes().split()) >= len(sent))
    assert sorted(shop.notes().split()) == sorted(sent)
    assert 30 < len(shop.runs) < len(sent)


@pytest.mark.regression
def test_a_running_instance_reports_a_consumer_and_keeps_its_partition(sqlite_shop):
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    with running(shop.inbox()):
        shop.send("a1")
        wait_until(shop.notes)
        with shop.client.consume(shop.topic, group=shop.topic) as records:
            records.poll(0)
            wait_until(lambda: has_problem("gives some partitions to the consumer"))
            assert len(members(shop)) == 2
        wait_until(lambda: not vitals.problems)


@pytest.mark.regression
def test_a_drain_raises_if_a_consumer_joins_and_keeps_one_of_its_partitions(sqlite_shop):
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    shop.send("a1 a2", partition=0)
    shop.send("b1 b2", partition=1)
    with contextlib.ExitStack() as stack:

        def handle(_, event):
            shop.runs.append(event)
            if len(shop.runs) == 1:
                stack.enter_context(shop.client.consume(shop.topic, group=shop.topic, auto_commit=False)).poll(25)

        with pytest.raises(RuntimeError, match="gives some partitions to the consumer"):
            shop.inbox(handle).drain()


@pytest.mark.regression
def test_a_partition_stops_that_a_consumer_has_had_during_one_slow_call(sqlite_shop):
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    shop.send("a1 a2 a3", partition=0)
    shop.send("b1 b2 b3", partition=1)
    consumed = []

    def owners():
        return [lag["client_id"] or "" for lag in shop.client.api.list_consumer_lags(shop.topic)["data"]]

    def handle(_, event):
        shop.runs.append(event)
        if len(shop.runs) == 1:
            with shop.client.consume(shop.topic, group=shop.topic) as records:
                consumed.extend(records.poll(25).json() for _ in range(3))
            wait_until(lambda: [owner[:6] for owner in owners()] == 2 * ["inbox-"])
            wait_until(lambda: not vitals.problems)

    with pytest.raises(RuntimeError, match="offset 3, which this inbox has not committed"):
        shop.inbox(handle, time_limit_s=120).drain()
    assert not set(consumed[1:]) & set(shop.runs)


@pytest.mark.regression
def test_an_instance_that_lacks_its_topic_has_had_no_success(sqlite_shop, monkeypatch):
    shop = sqlite_shop
    monkeypatch.setattr(vitals, "milestones", set())
    monkeypatch.setattr(membership, "HEARTBEAT_S", membership.FIRST_POLL_INTERVAL_S)  # so it is settled at once
    shop.client.delete_topic(shop.topic)
    with running(shop.inbox()):
        wait_until(lambda: has_problem("waits for its topic"))
        noted_s = vitals.reached_s["database"]
        wait_until(lambda: vitals.reached_s["database"] > noted_s + 0.5)
        assert "worked" not in vitals.milestones
        shop.client.create_topic(shop.topic, partitions=1)
        wait_until(lambda: "worked" in vitals.milestones)


@pytest.fixture
def other_shop(sqlite_shop, tmp_path):
    yield (other := Shop(sa.create_engine(f"sqlite:///{tmp_path}/other.db"), sqlite_shop.client, sqlite_shop.topic))
    other.engine.dispose()


@pytest.mark.regression
def test_an_inbox_of_another_database_waits_until_the_first_has_left(sqlite_shop, other_shop, monkeypatch):
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    shop.send("a1", partition=0)
    shop.send("b1", partition=1)
    second = other_shop.inbox()
    with running(shop.inbox()):
        wait_until(lambda: len(shop.runs) == 2)
        with pytest.raises(RuntimeError, match="same name in another database"):
            second.drain()
        assert (other_shop.runs, len(members(shop))) == ([], 1)
    assert second.drain() == 2


@pytest.mark.regression
def test_of_two_databases_that_join_together_the_one_with_the_lower_id_stays(sqlite_shop, other_shop, monkeypatch):
    shops = sqlite_shop, other_shop
    sqlite_shop.recreate_topic(partitions=2)
    both_have_asked = threading.Barrier(2, timeout=60)
    asking_ids = set()

    async def read_strangers(session, group, database_id, timeout_s, read=membership.read_strangers):
        strangers = await read(session, group, database_id, timeout_s)
        if database_id not in asking_ids:
            asking_ids.add(database_id)
            both_have_asked.wait()
        return strangers

    monkeypatch.setattr(membership, "read_strangers", read_strangers)
    with running(shops[0].inbox()), running(shops[1].inbox()):
        wait_until(lambda: has_problem("waits outside"))
        wait_until(lambda: [name.split("-")[1] for name in members(sqlite_shop)] == [min(asking_ids)])
        sqlite_shop.send("a1", partition=0)
        sqlite_shop.send("b1", partition=1)
        wait_until(lambda: sorted(len(shop.runs) for shop in shops) == [0, 2])


@pytest.mark.regression
def test_a_missing_id_is_drawn_again(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1")
    with running(shop.inbox()):
        wait_until(shop.notes)
        [former] = members(shop)
        shop.query("DELETE FROM kraft_inbox_facts")
        wait_until(lambda: [name.split("-")[1] for name in members(shop)] not in ([], [former.split("-")[1]]))
        shop.send("a2")
        wait_until(lambda: shop.notes() == "a1 a2")


@pytest.mark.regression
def test_the_earliest_offsets_of_many_partitions_take_a_few_requests(sqlite_shop, monkeypatch):
    shop = sqlite_shop
    shop.recreate_topic(partitions=30)
    for partition in range(30):
        shop.send("a1 a2", partition=partition)
        shop.trim(1, partition)
    reads = []

    async def request(self, call, *arguments, request=Session.request, **options):
        reads.extend(["records:consume"] if "records:consume" in call.target else [])
        return await request(self, call, *arguments, **options)

    monkeypatch.setattr(Session, "request", request)
    assert shop.inbox().drain() == 30
    assert 0 < len(reads) < 10
