"""A committed row is written once, or else it is held back and reported, whatever happens to the relay (P8)."""

import contextlib

import pytest
import sqlalchemy as sa

from kraft_log import Message, Refused
from kraft_log.outbox import Outbox, add_tables
from kraft_log.testing import cluster
from tests.python.harness.both_clients import values
from tests.python.harness.write_tap import refusal
from tests.python.outbox.relays import AFTER_SEND, BEFORE_SEND, crash, end_claim, failures, relaying, send, tapped
from tests.waiting import wait_until


def back_up(engine):
    """Return a function that restores the tables."""
    add_tables(metadata := sa.MetaData())
    with engine.connect() as tx:
        saved = {table: tx.execute(table.select()).mappings().all() for table in metadata.tables.values()}

    def restore():
        with engine.begin() as tx:
            for table, rows in saved.items():
                tx.execute(table.delete())
                if rows:
                    tx.execute(table.insert(), rows)

    return restore


@pytest.mark.parametrize("moment", [BEFORE_SEND, AFTER_SEND])
def test_the_batch_of_a_killed_relay_is_written_once(engine, outbox, kraft_client, topic, moment):
    send(engine, outbox, topic, "a", "b")
    crash(engine, outbox, moment)
    send(engine, outbox, topic, "c")
    outbox.relay(drain=True)
    assert values(kraft_client.read(topic)) == ["a", "b", "c"]
    assert failures(outbox) == []


@pytest.mark.parametrize("moment", [BEFORE_SEND, AFTER_SEND])
def test_a_frozen_relay_that_wakes_late_changes_nothing(engine, outbox, kraft_client, topic, moment):
    async def freeze(pass_on, _):
        answer = await pass_on() if moment == AFTER_SEND else None
        end_claim(engine)
        send(engine, outbox, topic, "b")
        outbox.relay(drain=True)
        send(engine, outbox, topic, "c")
        crash(engine, outbox, BEFORE_SEND)
        return answer or await pass_on()

    send(engine, outbox, topic, "a")
    with tapped(freeze):
        outbox.relay(drain=True)
    assert values(kraft_client.read(topic)) == ["a", "b", "c"]
    assert failures(outbox) == []


def test_a_newer_schema_does_not_change_a_repeated_batch(engine, outbox, kraft_client, topic):
    kraft_client.api.register_schema(f"{topic}-value", {"schema": '"int"'})
    send(engine, outbox, topic, 17, schema=True)
    crash(engine, outbox, AFTER_SEND)
    kraft_client.api.register_schema(f"{topic}-value", {"schema": '"long"'})
    outbox.relay(drain=True)
    assert (values(kraft_client.read(topic, schema=True)), failures(outbox)) == (["17"], [])


def test_no_late_copy_of_a_refused_batch_is_written(engine, outbox, kraft_client, topic):
    copies = []

    async def refuse(_, body):
        copies.append(body)
        return refusal(400)

    (row_id,) = send(engine, outbox, topic, "a")
    with tapped(refuse):
        outbox.relay(drain=True)
    assert failures(outbox) == [(row_id, "refused")]
    with pytest.raises(Refused, match="other content"):
        kraft_client.api.produce_records_atomically(copies[0])
    assert values(kraft_client.read(topic)) == []


def test_a_row_is_in_doubt_if_one_copy_is_refused_and_another_written(engine, outbox, topic):
    async def write_and_refuse(pass_on, _):
        await pass_on()
        return refusal(403)

    (row_id,) = send(engine, outbox, topic, "a")
    with tapped(write_and_refuse):
        outbox.relay(drain=True)
    assert failures(outbox) == [(row_id, "in_doubt")]


@pytest.mark.parametrize("megabytes", [2, pytest.param(120, marks=pytest.mark.long)])
def test_a_large_row_holds_back_only_its_key(engine, outbox, kraft_client, topic, caplog, megabytes):
    send(engine, outbox, topic, "a1", key="a")
    (large,) = send(engine, outbox, topic, "x" * megabytes * 2**20, key="a")
    send(engine, outbox, topic, "a2", "a3", key="a")
    send(engine, outbox, topic, "b1", key="b")
    send(engine, outbox, topic, "no key")
    assert outbox.relay(drain=True) == 3
    (failed,) = outbox.failed_rows()
    assert (failed.id, failed.status, failed.topic, failed.key) == (large, "refused", topic, b"a")
    assert "bytes" in failed.error
    assert f"holds back row {large}" in caplog.text
    assert (outbox.status().failed_count, outbox.status().blocked_count) == (1, 2)
    assert outbox.retry([large]) == 1
    assert outbox.relay(drain=True) == 0
    assert outbox.drop("refused") == 1
    assert outbox.relay(drain=True) == 2
    assert values(kraft_client.read(topic)) == ["a1", "b1", "no key", "a2", "a3"]


def test_a_refusal_that_names_no_row_is_traced_to_its_rows(engine, outbox, kraft_client, kraft_cluster, topic):
    compacted = kraft_cluster.create_topic(configs={"cleanup.policy": "compact"})
    send(engine, outbox, topic, "a")
    (without_key,) = send(engine, outbox, compacted, "b")
    (no_partition,) = send(engine, outbox, topic, Message("c", partition=7))
    send(engine, outbox, topic, "d", "e")
    send(engine, outbox, compacted, "f", key="k")
    outbox.relay(drain=True)
    assert failures(outbox) == [(without_key, "refused"), (no_partition, "refused")]
    assert [values(kraft_client.read(name)) for name in (topic, compacted)] == [["a", "d", "e"], ["f"]]
    kraft_cluster.delete_topic(compacted)


@pytest.mark.regression
def test_the_rows_of_a_missing_topic_can_be_retried_in_their_order(engine, outbox, kraft_client, topic):
    send(engine, outbox, f"{topic}-2", "a", "b", key="k")
    send(engine, outbox, topic, "other", key="k")
    assert outbox.relay(drain=True) == 1
    kraft_client.create_topic(f"{topic}-2", partitions=1)
    send(engine, outbox, f"{topic}-2", "c", key="k")
    assert outbox.relay(drain=True) == 0
    assert outbox.retry("refused") == 2
    outbox.relay(drain=True)
    assert values(kraft_client.read(f"{topic}-2")) == ["a", "b", "c"]


@pytest.mark.ci
def test_many_failed_rows_are_retried_or_dropped_in_few_statements(engine, outbox, kraft_client, topic):
    texts = [str(number) for number in range(700)]
    ids = send(engine, outbox, f"{topic}-2", *texts)
    assert outbox.relay(drain=True) == 0
    kraft_client.create_topic(f"{topic}-2", partitions=1)
    statements = []
    sa.event.listen(engine, "before_cursor_execute", lambda *call: statements.append(call[2]))
    assert outbox.drop([*ids[:100], "unknown"]) == 100
    assert outbox.retry([*ids[:-1], ids[200]]) == 599
    assert len(statements) < 20
    assert failures(outbox) == [(ids[-1], "refused")]
    outbox.relay(drain=True)
    assert values(kraft_client.read(f"{topic}-2")) == texts[100:-1]


@pytest.mark.parametrize("later_batches", [1, 3])
def test_a_restored_database_neither_repeats_nor_drops_rows(engine, outbox, kraft_client, topic, later_batches):
    outbox.relay(drain=True)
    (old,) = send(engine, outbox, topic, "old")
    restore = back_up(engine)
    for _ in range(later_batches):
        outbox.relay(drain=True)
    restore()
    (new,) = send(engine, outbox, topic, "new")
    assert outbox.relay(drain=True) == 0
    assert failures(outbox) == [(old, "in_doubt"), (new, "in_doubt")]
    assert "restore of the database" in outbox.failed_rows()[0].error
    outbox.drop([old])
    outbox.retry("in_doubt")
    outbox.relay(drain=True)
    assert values(kraft_client.read(topic)) == ["old", "new"]


@pytest.mark.parametrize("name", ["drawn with the tables", "drawn again"])
def test_a_backup_from_before_the_first_batch_repeats_no_row(engine, outbox, kraft_client, topic, name, caplog):
    if name == "drawn again":
        with engine.begin() as tx:
            tx.exec_driver_sql("DELETE FROM kraft_outbox_relay")
        outbox.relay(drain=True)
    (row_id,) = send(engine, outbox, topic, "once")
    restore = back_up(engine)
    outbox.relay(drain=True)
    assert caplog.text == ""
    restore()
    outbox.relay(drain=True)
    assert (values(kraft_client.read(topic)), failures(outbox)) == (["once"], [(row_id, "in_doubt")])


def test_a_running_relay_notices_a_restore_even_if_the_new_row_equals_a_lost_one(engine, outbox, kraft_client, topic):
    with relaying(outbox):
        send(engine, outbox, topic, "first")
        wait_until(lambda: outbox.status().waiting_count == 0)
        restore = back_up(engine)
        send(engine, outbox, topic, "same")
        wait_until(lambda: outbox.status().waiting_count == 0)
        restore()
        (row_id,) = send(engine, outbox, topic, "same")
        wait_until(lambda: outbox.status().waiting_count == 0)
    assert failures(outbox) == [(row_id, "in_doubt")]


@pytest.mark.regression
@pytest.mark.parametrize("event", ["a long pause", "another cluster"])
@pytest.mark.parametrize("has_open_batch", [True, False])
def test_a_forgotten_writer_puts_only_the_open_batch_in_doubt(sqlite_engine, caplog, event, has_open_batch):
    engine = sqlite_engine
    with contextlib.ExitStack() as stack:

        def new_cluster():
            nodes = stack.enter_context(cluster(settings={"transactional.id.expiration.ms": 2000}))
            nodes.create_topic("orders")
            return stack.enter_context(nodes.client())

        kraft = new_cluster()
        outbox = Outbox(engine, client=kraft)
        outbox.create_tables()
        (row_id,) = send(engine, outbox, "orders", "before")
        if has_open_batch:
            crash(engine, outbox, AFTER_SEND)
        else:
            outbox.relay(drain=True)
        if event == "a long pause":
            wait_until(lambda: not kraft.api.list_transactions()["data"])
        else:
            kraft = new_cluster()
            outbox = Outbox(engine, client=kraft)
        send(engine, outbox, "orders", "after")
        outbox.relay(drain=True)
        assert values(kraft.read("orders")) == (["before", "after"] if event == "a long pause" else ["after"])
    assert failures(outbox) == ([(row_id, "in_doubt")] if has_open_batch else [])
    assert "the cluster does not remember the outbox's last batch" in caplog.text
