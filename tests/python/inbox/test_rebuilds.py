"""A rebuild is complete or is refused (P10), and a record that is applied again sends nothing twice unasked (P11)."""

import logging
import shutil
import time

import pytest
import sqlalchemy as sa

from kraft_log import Message, testing
from kraft_log.core.inbox.facts import Facts
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox
from tests.python.inbox.shops import Shop, note, running
from tests.waiting import wait_until


class Mailer:
    """A shop whose handler adds an outbox row for each event."""

    def __init__(self, shop):
        self.shop = shop
        self.outbox = Outbox(shop.engine, client=shop.client)
        self.outbox.create_tables()
        self.send_options = {}

    def inbox(self, *, many=False, **options):
        def handle(tx, given):
            for event in given if many else [given]:
                self.outbox.send(tx, "mails", event, **self.send_options)
                self.shop.handle(tx, event)

        return self.shop.inbox(handle, many=many, **options)

    def take_mails(self):
        mails = " ".join(row.value.decode() for row in self.outbox.waiting_rows())
        self.shop.query("DELETE FROM kraft_outbox WHERE status <> 'in_doubt'")
        return mails

    def rebuild(self, inbox, **options):
        with self.shop.engine.begin() as tx:
            inbox.reset(tx, **options)
            tx.exec_driver_sql("DELETE FROM notes")
        inbox.drain()


@pytest.fixture
def mailer(shop):
    return Mailer(shop)


@pytest.mark.parametrize(
    "many", [pytest.param(False, marks=pytest.mark.ci), pytest.param(True, marks=pytest.mark.regression)]
)
def test_a_rebuild_adds_outbox_rows_only_for_records_that_were_not_applied(mailer, many, caplog):
    shop = mailer.shop
    caplog.set_level(logging.INFO, "kraft_log")
    shop.send("a1 b1 c1 d1 c2")
    shop.consume(1)
    shop.bad = {"c1"}
    inbox = mailer.inbox(start="group", many=many)
    inbox.drain()
    assert mailer.take_mails() == "b1 d1"
    mailer.rebuild(inbox)  # and `c1` fails again
    assert (shop.notes(), mailer.take_mails()) == ("a1 b1 d1", "")
    shop.bad = set()
    shop.send("e1")
    mailer.rebuild(inbox)
    assert (shop.notes(), mailer.take_mails()) == ("a1 b1 c1 d1 c2 e1", "c1 c2 e1")
    assert "has left out 3 outbox rows" in caplog.text
    mailer.rebuild(inbox, resend=True)
    assert (mailer.take_mails(), mailer.outbox.failed_rows()) == ("a1 b1 c1 d1 c2 e1", [])


@pytest.mark.regression
def test_a_reset_before_the_first_run_applies_the_records_of_the_consumer_too(mailer):
    shop = mailer.shop
    shop.send("a1 a2")
    shop.consume(1)
    mailer.rebuild(mailer.inbox(start="group"))
    assert (shop.notes(), mailer.take_mails()) == ("a1 a2", "a2")


@pytest.mark.ci
def test_a_reset_returns_to_the_first_offset_and_is_refused_once_that_is_deleted(mailer):
    shop = mailer.shop
    shop.send("a1 a2")
    inbox = mailer.inbox(start="latest")
    inbox.drain()
    shop.send("a3 a4")
    shop.trim(1)
    mailer.rebuild(inbox)
    assert shop.notes() == "a3 a4"
    shop.trim(3)
    with pytest.raises(RuntimeError, match=r"no longer has the offsets 2 to 2.*accept_loss"):
        inbox.reset()
    assert inbox.drain() == 0
    mailer.rebuild(inbox, accept_loss=True)
    mailer.rebuild(inbox)
    assert (shop.notes(), mailer.take_mails()) == ("a4", "a3 a4")


@pytest.mark.regression
@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_reset_is_refused_after_its_topic_was_recreated(sqlite_shop, is_resumed):
    shop = sqlite_shop
    shop.send("a1")
    inbox = shop.inbox()
    inbox.drain()
    shop.recreate_topic()
    shop.send("b1")
    if is_resumed:
        with pytest.raises(RuntimeError, match="recreated"):
            inbox.drain()
        inbox.resume("oldest")
        inbox.drain()
    with pytest.raises(RuntimeError, match="a rebuild would be incomplete"):
        inbox.reset()
    inbox.reset(accept_loss=True)
    assert inbox.drain() == 1


@pytest.mark.regression
def test_a_reset_before_the_choice_of_a_start_is_refused_if_records_of_the_consumer_are_gone(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1 a2 a3")
    shop.consume(2)
    shop.trim(1)
    inbox = shop.inbox()
    with pytest.raises(RuntimeError, match="has no position"):
        inbox.drain()
    with pytest.raises(RuntimeError, match="no longer has the offsets 0 to 0"):
        inbox.reset()


@pytest.mark.regression
def test_a_rebuild_after_a_rollback_to_the_consumer_adds_no_rows_for_its_records(sqlite_shop):
    mailer = Mailer(shop := sqlite_shop)
    inbox = mailer.inbox()
    shop.send("a1")
    inbox.drain()
    shop.send("a2 a3")
    shop.consume(1)
    mailer.rebuild(inbox)
    assert (shop.notes(), mailer.take_mails()) == ("a1 a2 a3", "a1 a3")


@pytest.mark.regression
def test_a_parked_record_of_a_former_log_lets_no_row_of_the_present_one_leave_twice(sqlite_shop):
    mailer = Mailer(shop := sqlite_shop)
    inbox = mailer.inbox()
    shop.bad = {"a1"}
    shop.send("a1")
    inbox.drain()
    shop.recreate_topic()
    shop.send("b1 c1")
    with pytest.raises(RuntimeError, match="recreated"):
        inbox.drain()
    inbox.resume("oldest")
    inbox.drain()
    mailer.rebuild(inbox, accept_loss=True)
    assert (mailer.take_mails(), [row.status for row in mailer.outbox.failed_rows()]) == ("b1 c1", ["in_doubt"])


@pytest.mark.regression
def test_a_restore_is_noticed_whose_backup_was_made_right_after_a_resume(sqlite_shop, tmp_path):
    mailer = Mailer(shop := sqlite_shop)
    inbox = mailer.inbox()
    shop.send("a1")
    inbox.drain()
    inbox.resume(1, topic=shop.topic, partition=0)
    shutil.copy(shop.engine.url.database, tmp_path / "backup")
    shop.send("a2")
    inbox.drain()
    assert mailer.take_mails() == "a1 a2"
    shop.engine.dispose()
    shutil.copy(tmp_path / "backup", shop.engine.url.database)
    inbox.drain()
    assert (mailer.take_mails(), [row.status for row in mailer.outbox.failed_rows()]) == ("a1", ["in_doubt"])


@pytest.mark.regression
def test_a_partition_stops_if_retention_overtakes_its_rebuild(mailer):
    shop = mailer.shop
    shop.send("a1 a2")
    inbox = mailer.inbox()
    inbox.drain()
    inbox.reset()
    shop.trim(1)
    with pytest.raises(RuntimeError, match=r"deleted offsets 0 to 0.*outbox rows a second time.*--accept-loss"):
        inbox.drain()
    mailer.take_mails()
    inbox.resume("oldest")
    assert (inbox.drain(), mailer.take_mails()) == (1, "a2")


def test_a_reset_without_a_position_needs_no_cluster(sqlite_engine):
    inbox = Inbox(sqlite_engine, "billing")
    inbox.on("orders")(note)
    inbox.create_tables()
    inbox.reset()
    assert inbox.status().stopped_partitions == {}


def test_the_rest_of_a_rebuild_is_in_doubt_after_a_log_loss():
    facts = Facts(reset_end=7, reset_loss_mark=1)
    assert facts.at_loss_mark(1, 2).repeat_kind(4) == "reset"
    assert [facts.at_loss_mark(2, 2).repeat_kind(offset) for offset in (1, 2, 6, 7)] == [
        "reset",
        "restore",
        "restore",
        None,
    ]


@pytest.mark.regression
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_no_instance_begins_a_topic_between_a_reset_and_its_commit(postgres_shop, kraft_cluster, level):
    shop = postgres_shop
    shop.send("a1")
    shop.inbox().drain()
    inbox = shop.inbox()
    inbox.on(refunds := kraft_cluster.create_topic(partitions=1), str)(note)
    shop.client.send(refunds, '"r1"')
    with shop.engine.connect().execution_options(isolation_level=level) as tx:
        inbox.reset(tx)
        with running(inbox):
            wait_until(lambda: shop.query("SELECT 1 FROM pg_locks WHERE NOT granted"))
            tx.exec_driver_sql("DELETE FROM notes")
            tx.commit()
            wait_until(lambda: sorted(shop.notes().split()) == ["a1", "r1"])


@pytest.mark.regression
def test_a_reset_fails_whose_snapshot_lacks_a_topic_that_has_begun_since(postgres_shop):
    shop = postgres_shop
    shop.send("a1")
    inbox = shop.inbox()
    with shop.engine.connect().execution_options(isolation_level="REPEATABLE READ") as tx:
        tx.exec_driver_sql("SELECT * FROM notes")
        inbox.drain()
        with pytest.raises(sa.exc.OperationalError, match="could not serialize"):
            inbox.reset(tx)


@pytest.mark.ci
def test_a_restored_databases_outbox_rows_are_in_doubt_and_keep_their_delay(sqlite_shop, tmp_path):
    shop = sqlite_shop
    mailer = Mailer(shop)
    inbox = mailer.inbox()
    shop.send("a1")
    inbox.drain()
    mailer.take_mails()
    shutil.copy(shop.engine.url.database, tmp_path / "backup")
    shop.send("a2")
    inbox.drain()
    shop.engine.dispose()
    shutil.copy(tmp_path / "backup", shop.engine.url.database)
    shop.send("a3")
    mailer.send_options = {"delay_s": 3600}
    inbox.drain()
    assert (shop.notes(), mailer.take_mails()) == ("a1 a2 a3", "a3")
    [row] = mailer.outbox.failed_rows()
    assert row.status == "in_doubt"
    assert f"{shop.topic}-0 offset 1 again" in row.error
    assert "a search for this row's id finds nothing" in row.error
    assert mailer.outbox.retry("in_doubt") == 1
    assert mailer.outbox.status().delayed_count == 1


@pytest.mark.regression
def test_an_inbox_warns_once_of_a_tombstone_that_it_may_have_missed_and_can_be_rebuilt(sqlite_engine, caplog):
    soon = dict.fromkeys(("delete.retention.ms", "segment.ms", "max.compaction.lag.ms"), 100)
    with testing.cluster(1, settings={"log.cleaner.backoff.ms": 100}) as cluster, cluster.client() as kraft:
        kraft.create_topic("prices", partitions=1, configs={"cleanup.policy": "compact", **soon})
        shop = Shop(sqlite_engine, kraft, "prices")
        inbox = shop.inbox(lambda *_: None, model=str | None)
        shop.send("c1")
        inbox.drain()
        kraft.send("prices", None, key="c")
        wait_until(lambda: shop.send("t1") or all(record.key != b"c" for record in kraft.read("prices")))
        for _ in range(2):
            inbox.drain()
        assert caplog.text.count("may have missed a tombstone") == 1
        inbox.reset()
        assert inbox.drain() > 0
        assert caplog.text.count("may have missed a tombstone") == 1


@pytest.mark.regression
def test_a_gap_in_a_topic_that_is_not_compacted_causes_no_warning(sqlite_shop, caplog):
    shop = sqlite_shop
    shop.send("a1", timestamp=round(time.time() * 1000) - 2 * 86_400_000)
    inbox = shop.inbox()
    inbox.drain()
    with shop.client.atomic() as batch:
        batch.send(shop.topic, '"a2"')
    assert inbox.drain() == 1
    assert "tombstone" not in caplog.text


@pytest.mark.ci
def test_a_backup_without_an_adopted_topic_continues_where_the_consumer_has_ended(sqlite_shop, kraft_cluster, tmp_path):
    shop = sqlite_shop
    shop.inbox().drain()
    refunds = kraft_cluster.create_topic(partitions=1)
    shop.client.send_many(refunds, [Message('"by the consumer"'), Message('"r2"')])
    commit = {"topic_name": refunds, "partition_id": 0, "offset": 1}
    shop.client.api.commit_consumer_group_offsets(shop.topic, {"offsets": [commit]})
    shutil.copy(shop.engine.url.database, tmp_path / "backup")
    inbox = shop.inbox()
    inbox.on(refunds, str, start="group")(note)
    inbox.drain()

    shop.engine.dispose()
    shutil.copy(tmp_path / "backup", shop.engine.url.database)
    inbox.drain()
    assert shop.notes() == "r2"
