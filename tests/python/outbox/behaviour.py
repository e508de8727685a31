"""What the outbox does in each set-up of `tests/python/databases/`. Each check leaves the outbox empty."""

import datetime as dt
import logging
import os
import threading
from unittest import TestCase, mock

from kraft_log.core.outbox import bell, relay
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue
from tests.python.databases.set_ups import RollbackError
from tests.python.harness.leaks import places_of
from tests.waiting import wait_until

DJANGO_APPS = ["kraft_log.django_outbox"]
expect = TestCase()


def prepare(app):
    app.outbox = Outbox(app.database, client=app.client)
    app.create_tables(app.outbox)
    app.query("CREATE TABLE orders (id INTEGER PRIMARY KEY, status TEXT)")
    app.query("INSERT INTO orders VALUES (1, 'new')")


def send(app, tx, topic, value, **options):
    return app.call(app.outbox, "send", tx, topic, value, **options)


def relayed(app, topic):
    app.call(app.outbox, "relay", drain=True)
    return [record.text for record in app.client.read(topic)]


def set_status(app, tx, status):
    app.execute(tx, f"UPDATE orders SET status = '{status}'")


def check_only_committed_rows_leave(app):
    topic = app.new_topic()
    with app.transaction() as tx:
        send(app, tx, topic, "rolled back", key="k")
        raise RollbackError
    with app.transaction() as tx:
        send(app, tx, topic, "100%: :first", key="k", headers={"h": b"\xff"})
        with app.savepoint(tx):
            send(app, tx, topic, "rolled back", key="k")
            raise RollbackError
        with app.savepoint(tx):
            send(app, tx, topic, "second", key="k")
        assert len(app.call(app.outbox, "waiting_rows", tx=tx)) == 2
    first, _ = app.call(app.outbox, "waiting_rows")
    assert (first.topic, first.key, first.value, first.headers) == (topic, b"k", b"100%: :first", {"h": b"\xff"})
    status = app.call(app.outbox, "status")
    assert (status.waiting_count, status.needs_upgrade, status.unread_counts) == (2, False, {})
    assert relayed(app, topic) == ["100%: :first", "second"]


def check_a_first_savepoint_keeps_no_row_after_a_rollback(app):
    topic = app.new_topic()
    with app.transaction() as tx:
        with app.savepoint(tx):
            if app.set_up.is_sqlite and app.set_up.library != "django":
                expect.assertRaisesRegex(RuntimeError, "survive a rollback", send, app, tx, topic, "lost")  # noqa: PT027 - pytest is slow to import
            else:
                send(app, tx, topic, "lost")
        raise RollbackError
    assert relayed(app, topic) == []


def check_the_last_record_of_a_key_agrees_with_the_database(app):
    if app.set_up.is_sqlite:  # its transactions can't overlap
        return
    topic = app.new_topic()

    def cancel_order():
        with app.transaction() as other:
            set_status(app, other, "cancelled")
            send(app, other, topic, "cancelled", key="1")

    with app.transaction() as tx:
        send(app, tx, topic, "paid", key="1")
        (thread := threading.Thread(target=cancel_order)).start()
        thread.join()
        set_status(app, tx, "paid")
    assert relayed(app, topic) == ["cancelled", "paid"]


def check_due_rows_leave_in_the_order_of_their_times(app):
    topic = app.new_topic()
    now = dt.datetime.now(dt.UTC)
    with app.transaction() as tx:
        for text, minutes in (("end", 1), ("begin", 3), ("middle", 2), ("also middle", 2)):
            send(app, tx, topic, text, key="k", at=now - dt.timedelta(minutes=minutes))
    assert relayed(app, topic) == ["begin", "middle", "also middle", "end"]


def check_a_job_is_followed_and_cancelled_during_a_transaction(app):
    task = Queue(app.new_topic(), client=app.client).task(name="note")(lambda: None)
    with app.transaction() as tx:
        ref = app.call(task.using(outbox=tx, delay_s=3600), "enqueue").ref
    with app.transaction() as tx:
        if not app.set_up.is_sqlite:
            app.execute(tx, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")  # it will not see the cancel
        set_status(app, tx, "cancelled")
        given = {} if app.set_up.library == "django" else {"tx": tx}
        assert app.call(app.outbox, "state", ref, **given).state == "scheduled"
        assert app.call(app.outbox, "cancel", ref, **given) == "cancelled"
        if not app.set_up.is_sqlite:
            app.query_apart("SELECT 1 FROM kraft_outbox_relay FOR UPDATE NOWAIT")  # no relay is held up
        raise RollbackError
    assert app.call(app.outbox, "state", ref).is_cancelled == (not app.set_up.is_sqlite)
    assert app.call(app.outbox, "cancel", ref) == "cancelled"


def check_a_job_is_cancelled_in_the_transaction_that_has_enqueued_it(app):
    task = Queue(app.new_topic(), client=app.client).task(name="note")(lambda: None)
    with app.transaction() as tx:
        ref = app.call(task.using(outbox=tx), "enqueue").ref
        assert app.call(app.outbox, "cancel", ref, tx=tx) == "cancelled"
    assert (app.call(app.outbox, "state", ref).is_cancelled, app.call(app.outbox, "waiting_rows")) == (True, [])


def check_an_eager_job_runs_after_its_commit_and_never_after_a_rollback(app):
    seen = []

    @Queue("eager", eager=True).task(name="note")
    def note(text):
        seen.append((text, app.query_apart("SELECT status FROM orders")[0][0]))

    def enqueue(tx, text):
        return app.call(note.using(outbox=tx), "enqueue", text).ref

    with app.transaction() as tx:
        lost = enqueue(tx, "rolled back")
        raise RollbackError
    with app.transaction() as tx:
        set_status(app, tx, "shipped")
        with app.savepoint(tx):
            with app.savepoint(tx):
                enqueue(tx, "released, and then rolled back")
            raise RollbackError
        kept = enqueue(tx, "first")
        with app.savepoint(tx):
            enqueue(tx, "rolled back")
            raise RollbackError
        with app.savepoint(tx):
            enqueue(tx, "second")
        assert seen == []
    assert seen == [("first", "shipped"), ("second", "shipped")]
    assert [app.call(app.outbox, "state", ref).state for ref in (lost, kept)] == ["unknown", "finished"]


def check_a_tenants_row_goes_to_the_outbox_or_is_reported(app):
    if app.set_up.is_sqlite:
        return
    topic = app.new_topic()
    app.query('CREATE SCHEMA "the Bakery"')
    for table in ("kraft_outbox", "kraft_outbox_relay"):
        app.query(f'CREATE TABLE "the Bakery".{table} (LIKE {table} INCLUDING ALL)')
    outbox = Outbox(app.database, client=app.client)
    with app.transaction() as tx:
        app.execute(tx, 'SET LOCAL search_path TO "the Bakery", public')
        app.call(outbox, "send", tx, topic, "sent")
        app.call(Queue(topic).task(name="note")(lambda: None).using(outbox=tx), "enqueue")
    with expect.assertLogs("kraft_log", logging.WARNING) as logs:
        assert relayed(app, topic) == ["sent"]
    assert "1 in the Bakery.kraft_outbox" in str(logs.output)
    assert app.call(outbox, "status").unread_counts == {"the Bakery.kraft_outbox": 1}
    app.query('DROP SCHEMA "the Bakery" CASCADE')


def check_a_commit_wakes_the_relay_or_the_relay_polls(app):
    topic = app.new_topic()
    has_bell = not app.set_up.is_sqlite and app.set_up.route == "direct"
    is_asleep = threading.Event()
    wait = bell.Bell.wait

    def note_and_wait(own, seconds):
        is_asleep.set()
        return wait(own, seconds)

    with (
        mock.patch.object(relay, "LOOK_S", 3600),  # only a notification can wake a relay that has a bell
        mock.patch.object(bell.Bell, "wait", note_and_wait),
        app.running(app.outbox, "relay"),
    ):
        for count in (1, 2):
            assert not has_bell or is_asleep.wait(30)
            with app.transaction() as tx:
                is_asleep.clear()
                send(app, tx, topic, "tea")
            wait_until(lambda: len(list(app.client.read(topic))) == count)  # noqa: B023 - it is called at once
    assert has_bell or not is_asleep.is_set()
    if not app.set_up.is_sqlite:
        wait_until(lambda: not app.query("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"))
        assert app.query("SELECT pg_listening_channels()") == []


def check_a_failed_insert_shows_no_row(app):
    """N3."""
    mark = os.urandom(8).hex()
    app.query("ALTER TABLE kraft_outbox ADD COLUMN tenant integer CHECK (tenant IS NOT NULL)")
    errors = []
    with app.transaction() as tx:
        try:
            send(app, tx, "orders", mark, headers={"card": mark})
        except Exception as error:  # noqa: BLE001 - each library has its own
            errors.append(error)
        raise RollbackError
    app.query("ALTER TABLE kraft_outbox DROP COLUMN tenant")
    assert [type(error).__name__ for error in errors] == ["IntegrityError"]
    places = places_of([mark, mark.encode().hex()[:24]], errors[0])
    assert [place for place in places if not place.startswith(("tests.", "__main__"))] == [], places
