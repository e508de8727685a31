"""An inbox never skips records silently (P10), and its database decides where it continues (P9).

A docstring that names a project's issue says which public report the test repeats.
"""

import threading
from unittest.mock import AsyncMock

import pytest
import sqlalchemy as sa

from kraft_log import Refused, testing
from kraft_log.core.inbox import membership
from kraft_log.core.inbox.membership import Membership
from kraft_log.inbox import Inbox, add_tables, tables_statements
from kraft_log.outbox import Outbox
from tests.python.inbox.shops import Shop, note, parked, running
from tests.waiting import wait_until


def lag(shop):
    return shop.client.api.get_consumer_group_lag_summary(shop.topic)["total_lag"]


@pytest.mark.ci
def test_each_record_is_applied_once_and_leaves_no_row(shop):
    """eventuate-tram/eventuate-tram-core#46 and JasperFx/wolverine#3116: the table of handled messages grows."""
    inbox = shop.inbox()
    assert inbox.drain() == 0
    shop.send("a1 b1")
    assert inbox.drain() == 2
    shop.send("a2")
    assert (inbox.drain(), shop.notes(), lag(shop)) == (1, "a1 b1 a2", 0)
    assert shop.query("SELECT next_offset FROM kraft_inbox_positions") == [(3,)]
    assert shop.query("SELECT * FROM kraft_inbox_parked") == []


@pytest.mark.ci
def test_instances_that_all_believe_to_own_a_partition_apply_each_record_once(shop, monkeypatch):
    """jonsequitur/Its.Cqrs#215: a projection has lost its lock and goes on. abpframework/abp#20953: a redelivery."""
    monkeypatch.setattr(membership.Membership, "assignment", frozenset({(shop.topic, 0)}))
    events = [f"a{number}" for number in range(60)]
    options = {"retry_delays_s": 20 * [0]}
    with running(shop.inbox(**options)), running(shop.inbox(**options)), running(shop.inbox(**options)):
        for first in range(0, 60, 10):
            shop.send(" ".join(events[first : first + 10]))
            wait_until(lambda first=first: len(shop.notes().split()) >= first + 10)
    assert shop.notes().split() == events


@pytest.mark.ci
def test_a_recreated_topic_stops_the_inbox_until_it_is_resumed(shop):
    """RADAR-base/MongoDb-Sink-Connector#39: the first records of a recreated topic are skipped."""
    shop.bad = {"a1"}
    shop.send("a1 b1")
    inbox = shop.inbox()
    inbox.drain()
    shop.recreate_topic()
    shop.send("a2 b2 b3")
    with pytest.raises(RuntimeError, match=r"recreated or restored.*kraft inbox resume"):
        inbox.drain()
    assert shop.notes() == "b1"
    assert inbox.resume("oldest", topic="other") == 0
    assert inbox.resume("oldest") == 1
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("b1 b2 b3", {"a1": "failed", "a2": "blocked"})
    assert inbox.resume("oldest") == 0
    assert inbox.status().stopped_partitions == {}


@pytest.mark.regression
def test_a_topic_that_is_restored_while_the_inbox_runs_continues_at_the_stored_offset(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1 a2")
    inbox = shop.inbox()
    with running(inbox):
        wait_until(lambda: shop.notes() == "a1 a2")
        shop.recreate_topic()
        shop.send("a1 a2 a3")
        wait_until(lambda: inbox.status().stopped_partitions)
        assert (shop.notes(), inbox.resume("stored")) == ("a1 a2", 1)
        wait_until(lambda: shop.notes() == "a1 a2 a3")


@pytest.mark.ci
def test_a_drain_ends_although_the_group_keeps_a_commit_from_before_a_resume(sqlite_shop, monkeypatch):
    shop = sqlite_shop
    shop.send("a1 a2")
    inbox = shop.inbox()
    inbox.drain()
    inbox.resume(1, topic=shop.topic, partition=0)
    monkeypatch.setattr(Membership, "_commit", AsyncMock())
    assert inbox.drain() == 1


@pytest.mark.regression
def test_a_log_that_ends_before_the_stored_offset_stays_stopped_when_it_has_grown(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1 a2 a3")
    inbox = shop.inbox()
    inbox.drain()
    shop.recreate_topic()
    shop.send("a1")
    with pytest.raises(RuntimeError):
        inbox.drain()
    inbox.resume("stored")
    with pytest.raises(RuntimeError, match="ends before the stored offset 3"):
        inbox.drain()
    shop.send("a4 a5 a6")
    with pytest.raises(RuntimeError):
        inbox.drain()
    with pytest.raises(RuntimeError, match=r"can't continue at a stored offset.*--partition 0 --at OFFSET"):
        inbox.resume("stored")
    with pytest.raises(LookupError, match="no position in"):
        inbox.resume(1, topic=shop.topic, partition=1)
    inbox.resume(1, topic=shop.topic, partition=0)
    inbox.drain()
    assert shop.notes() == "a1 a2 a3 a4 a5 a6"


@pytest.mark.regression
def test_another_record_at_the_stored_offset_stops_the_inbox(sqlite_shop):
    """That is what a cluster shows that was started from old copies of its directories."""
    shop = sqlite_shop
    shop.send("a1")
    inbox = shop.inbox()
    inbox.drain()
    shop.query("UPDATE kraft_inbox_positions SET last_timestamp = last_timestamp - 1")
    shop.send("a2")
    with pytest.raises(RuntimeError, match="no longer has the record that was read at offset 0"):
        inbox.drain()


@pytest.mark.regression
def test_the_parked_records_of_a_partition_that_is_gone_are_still_retried(sqlite_shop):
    """seglo/kafka-lag-exporter#478: a topic that is recreated with fewer partitions ends the program."""
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    shop.bad = {"a1"}
    shop.send("a1", partition=1)
    inbox = shop.inbox()
    inbox.drain()
    shop.recreate_topic()
    with pytest.raises(RuntimeError):
        inbox.drain()
    shop.bad = set()
    assert (inbox.resume("oldest"), inbox.retry("failed"), inbox.drain(), shop.notes()) == (1, 1, 1, "a1")


@pytest.mark.ci
def test_deleted_records_stop_only_their_partition(sqlite_shop):
    """ClickHouse/clickhouse-kafka-connect#511: a silent skip. confluentinc/kafka-connect-hdfs#132: it is stuck."""
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    shop.send("a1 a2", partition=0)
    shop.trim(1)
    inbox = shop.inbox()
    assert inbox.drain() == 1  # a new inbox begins with the oldest record
    shop.send("a3 a4", partition=0)
    shop.send("b1", partition=1)
    shop.trim(3)
    with pytest.raises(RuntimeError, match="deleted offsets 2 to 2"):
        inbox.drain()
    assert (shop.notes(), inbox.resume("oldest"), inbox.drain(), shop.notes()) == ("a2 b1", 1, 1, "a2 b1 a4")


@pytest.mark.regression
def test_an_added_partition_is_read_from_its_start(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1")
    inbox = shop.inbox()
    with running(inbox):
        wait_until(shop.notes)
        shop.client.api.update_partition_count(shop.topic, {"partitions_count": 2})
        shop.send("b1", partition=1)
        wait_until(lambda: shop.notes() == "a1 b1")
    shop.client.api.update_partition_count(shop.topic, {"partitions_count": 3})
    shop.send("c1 c2", partition=2)
    shop.trim(1, partition=2)
    with pytest.raises(RuntimeError, match=r"-2 has stopped.*deleted offsets 0 to 0"):
        inbox.drain()


@pytest.mark.regression
def test_gaps_between_offsets_are_passed_and_leave_no_lag(sqlite_shop):
    """JasperFx/marten#624: records after a gap are left out. UltimateSoftware/surge#91: markers leave a lag."""
    shop = sqlite_shop
    for event in ("a1", "a2"):
        with shop.client.atomic() as batch:
            batch.send(shop.topic, f'"{event}"')
    inbox = shop.inbox()
    assert (inbox.drain(), shop.notes(), lag(shop)) == (2, "a1 a2", 0)
    [(offset,)] = shop.query("SELECT next_offset FROM kraft_inbox_positions")
    shop.trim(offset)
    assert inbox.drain() == 0


@pytest.mark.regression
def test_an_open_transaction_is_not_overtaken_and_an_aborted_one_is_left_out(sqlite_shop, kraft_cluster):
    """JasperFx/marten#4952: the position passes an event whose transaction commits later."""
    confluent_kafka = pytest.importorskip("confluent_kafka")
    shop = sqlite_shop
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": kraft_cluster.bootstrap_servers, "transactional.id": shop.topic}
    )
    producer.init_transactions(60)
    inbox = shop.inbox()
    for event, end in (("a1", producer.commit_transaction), ("a2", producer.abort_transaction)):
        producer.begin_transaction()
        producer.produce(shop.topic, f'"{event}"')
        producer.flush(60)
        shop.send(f"b{event}")
        assert inbox.drain() == 0
        end(60)
        wait_until(inbox.drain)
    assert shop.notes() == "a1 ba1 ba2"


@pytest.mark.ci
def test_a_restored_database_reads_again_and_says_so(shop, caplog):
    shop.send("a1")
    inbox = shop.inbox()
    inbox.drain()
    shop.query("CREATE TABLE backup AS SELECT * FROM kraft_inbox_positions")
    with running(inbox):
        shop.send("a2")
        wait_until(lambda: shop.notes() == "a1 a2" and lag(shop) == 0)
        assert "is read again" not in caplog.text
        with shop.engine.begin() as tx:
            tx.exec_driver_sql("DELETE FROM kraft_inbox_positions")
            tx.exec_driver_sql("INSERT INTO kraft_inbox_positions SELECT * FROM backup")
            tx.exec_driver_sql("DELETE FROM notes WHERE event = 'a2'")
        wait_until(lambda: shop.notes() == "a1 a2")
    assert "is read again from the stored offset 1" in caplog.text


@pytest.mark.regression
def test_a_seek_of_the_group_moves_no_position(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1")
    inbox = shop.inbox()
    inbox.drain()
    shop.send("a2")
    shop.client.api.reset_consumer_group_offsets(shop.topic, {"to": "earliest", "topics": [shop.topic]})
    assert (inbox.drain(), shop.notes(), lag(shop)) == (1, "a1 a2", 0)
    shop.send("a3")
    shop.client.api.reset_consumer_group_offsets(shop.topic, {"to": "latest", "topics": [shop.topic]})
    with pytest.raises(RuntimeError, match=r"moved by a seek.*--at stored"):
        inbox.drain()
    assert inbox.resume("stored") == 1
    assert (inbox.drain(), shop.notes(), lag(shop)) == (1, "a1 a2 a3", 0)


@pytest.mark.ci
def test_a_reset_rebuilds_a_projection_beside_a_running_instance(shop):
    """JasperFx/marten#577: a running daemon does not rebuild. JasperFx/marten#2597: a rebuild without events fails."""
    shop.bad = {"b1"}
    inbox = shop.inbox()
    inbox.reset()
    other = shop.inbox(lambda *_: 1 / 0, name=f"{shop.topic}-other")
    with running(inbox):
        shop.send("a1 b1 a2")
        wait_until(lambda: shop.notes() == "a1 a2")
        other.drain()
        shop.bad = set()
        for _ in range(2):
            with shop.engine.begin() as tx:
                inbox.reset(tx)
                tx.exec_driver_sql("DELETE FROM notes")
            wait_until(lambda: shop.notes() == "a1 b1 a2")
    assert (parked(inbox), len(parked(other))) == ({}, 3)


@pytest.mark.regression
def test_a_handlers_outbox_rows_leave_once(shop, kraft_cluster):
    """MassTransit/MassTransit#3791: what a consumer publishes through its outbox is sent twice."""
    outbox = Outbox(shop.engine, client=shop.client)
    outbox.create_tables()
    output = kraft_cluster.create_topic(partitions=1)

    def handle(tx, event):
        outbox.send(tx, output, event, key="k")
        shop.handle(tx, event)

    shop.bad = {"b1"}
    shop.send("a1 b1 c1")
    shop.inbox(handle).drain()
    outbox.relay(drain=True)
    assert [record.text for record in shop.client.read(output)] == ["a1", "c1"]


@pytest.mark.regression
def test_a_missing_topic_holds_up_no_other(sqlite_shop, caplog):
    shop = sqlite_shop
    inbox = shop.inbox()
    inbox.on(late := f"{shop.topic}-late", str)(note)
    with pytest.raises(Refused, match=late):
        inbox.drain()
    shop.send("a1")
    with running(inbox):
        wait_until(lambda: shop.notes() == "a1" and f"waits for its topic {late}" in caplog.text)
        shop.client.create_topic(late, partitions=1)
        shop.client.send(late, '"b1"')
        wait_until(lambda: shop.notes() == "a1 b1")
    shop.client.delete_topic(late)


@pytest.mark.regression
@pytest.mark.parametrize("way", ["metadata", "sql"])
def test_the_tables_of_a_migration_can_also_park(shop, way):
    """JasperFx/marten#2220: the migration lacks what the dead letters need."""
    if way == "metadata":
        add_tables(metadata := sa.MetaData())
        metadata.create_all(shop.engine)
    else:
        for statement in tables_statements(shop.engine.name):
            shop.query(statement)
    inbox = Inbox(shop.engine, shop.topic, client=shop.client, retry_delays_s=())
    inbox.on(shop.topic, str)(shop.handle)
    shop.bad = {"a1"}
    shop.send("a1 b1")
    assert (inbox.drain(), parked(inbox)) == (1, {"a1": "failed"})


@pytest.mark.regression
def test_a_stop_lets_the_running_transaction_commit(sqlite_shop):
    shop = sqlite_shop
    stop = threading.Event()
    shop.send("a1")
    assert shop.inbox(lambda tx, event: stop.set() or note(tx, event)).run(stop=stop) == 1
    assert (shop.notes(), lag(shop)) == ("a1", 0)


@pytest.mark.regression
def test_an_offline_partition_holds_up_no_other(sqlite_engine):
    with testing.cluster(3) as cluster, cluster.client() as kraft:
        kraft.create_topic("orders", partitions=3, replicas=1)
        shop = Shop(sqlite_engine, kraft, "orders")
        for partition in range(3):
            shop.send(f"a{partition}", partition=partition)
        inbox = shop.inbox()
        inbox.drain()
        shop.send("b0", partition=0)
        cluster.kill(kraft.api.list_replicas("orders", 0)["data"][0]["broker_id"])
        with running(inbox):
            for event in ("c1", "d1"):
                shop.send(event, partition=1)
                wait_until(lambda event=event: shop.notes().endswith(event))
            cluster.mend()
            wait_until(lambda: shop.notes().endswith("c1 d1 b0"))
