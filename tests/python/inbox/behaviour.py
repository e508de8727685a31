"""What the inbox does in each set-up of `tests/python/databases/`."""

import asyncio
import logging
import threading

import pytest

from kraft_log import Message
from kraft_log.core.inbox import attempts, runner
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox
from tests.python.databases.set_ups import RollbackError
from tests.waiting import wait_until

DJANGO_APPS = ["kraft_log.django_inbox", "kraft_log.django_outbox"]


def prepare(app):
    runner.LOOK_S = 0.05
    logging.getLogger("kraft_log").addHandler(logging.NullHandler())
    app.outbox = Outbox(app.database, client=app.client)
    app.create_tables(app.outbox)
    app.create_tables(Inbox(app.database, "any"))
    app.query("CREATE TABLE notes (number INTEGER, event TEXT UNIQUE)")


def new_inbox(app, events, steps=lambda _: (), **options):
    """Return an inbox whose handler notes its event, and then runs the statements or functions that `steps` returns."""
    app.query("DELETE FROM notes")
    app.topic = topic = app.new_topic()
    app.client.send_many(topic, [Message(f'"{event}"', event[0]) for event in events.split()])
    inbox = Inbox(app.database, topic, client=app.client, retry_delays_s=(), **options)

    def all_steps(event):
        return [f"INSERT INTO notes SELECT count(*), '{event}' FROM notes", *steps(event)]

    def handle(tx, event):
        for step in all_steps(event):
            step(tx) if callable(step) else app.execute(tx, step)

    async def handle_async(tx, event):
        from sqlalchemy import text  # noqa: PLC0415 - only these set-ups need it

        for step in all_steps(event):
            await (step(tx) if callable(step) else tx.execute(text(step)))

    inbox.on(topic, str)(handle_async if app.set_up.is_async else handle)
    return inbox


def notes(app):
    return " ".join(event for (event,) in app.query("SELECT event FROM notes ORDER BY number"))


def parked(app, inbox):
    return {found.record.json(): found.status for found in app.call(inbox, "parked")}


def check_a_failure_is_rolled_back_with_its_outbox_rows_and_is_retried_in_order(app):
    bad = {"a1"}
    output = app.new_topic()
    send = app.outbox.asend if app.set_up.is_async else app.outbox.send

    def steps(event):
        return [lambda tx: send(tx, output, event, key="k"), *(["SELECT * FROM missing"] if event in bad else [])]

    inbox = new_inbox(app, "b1 a1 a2 c1", steps)
    assert app.call(inbox, "drain") == 2
    assert (notes(app), parked(app, inbox)) == ("b1 c1", {"a1": "failed", "a2": "blocked"})
    assert app.call(inbox, "status").parked_count == 2
    bad.clear()
    with app.running(inbox, "run"):
        assert app.call(inbox, "retry", "failed") == 1
        wait_until(lambda: notes(app) == "b1 c1 a1 a2")
    app.call(app.outbox, "relay", drain=True)
    assert [record.text for record in app.client.read(output)] == ["b1", "c1", "a1", "a2"]


def check_a_handler_cannot_commit(app):
    steps = {"b1": [lambda tx: tx.commit()], "c1": ["COMMIT"], "d1": ["ROLLBACK"]}
    inbox = new_inbox(app, "a1 b1 c1 d1 e1", lambda event: steps.get(event, ()))
    app.call(inbox, "drain")
    assert (notes(app), list(parked(app, inbox))) == ("a1 e1", ["b1", "c1", "d1"])
    assert app.call(inbox, "drop", "failed") == 3


def check_a_handler_that_hangs_is_parked(app):
    may_end = threading.Event()
    hang = (lambda _: asyncio.sleep(60)) if app.set_up.is_async else (lambda _: may_end.wait(60))
    inbox = new_inbox(app, "a1 b1 c1", lambda event: [hang] if event == "b1" else (), time_limit_s=0.3)
    app.call(inbox, "drain")
    may_end.set()
    assert (notes(app), parked(app, inbox)) == ("a1 c1", {"b1": "failed"})


def check_a_handler_that_keeps_blocking_the_event_loop_is_parked(app):
    if not app.set_up.is_async:
        return

    async def block(_):
        threading.Event().wait(0.7)

    inbox = new_inbox(app, "a1 b1 c1", lambda event: [block] if event == "b1" else (), time_limit_s=0.3)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(attempts, "GRACE_S", 0.1)
        patch.setattr(attempts, "WITNESS_S", 0.1)
        app.call(inbox, "drain")
    assert (notes(app), list(parked(app, inbox))) == ("a1 c1", ["b1"])


def check_a_lost_connection_is_no_failure(app):
    if app.set_up.is_sqlite:
        return
    kills = ["SELECT pg_terminate_backend(pg_backend_pid())"]
    inbox = new_inbox(app, "a1 b1 c1", lambda event: [kills.pop()] if event == "b1" and kills else ())
    assert (app.call(inbox, "drain"), notes(app), kills) == (3, "a1 b1 c1", [])


def check_a_reset_commits_with_the_callers_transaction(app):
    inbox = new_inbox(app, "a1")
    app.call(inbox, "drain")
    with app.transaction() as tx:
        app.call(inbox, "reset", tx)
        raise RollbackError
    assert app.call(inbox, "drain") == 0
    with app.transaction() as tx:
        app.call(inbox, "reset", tx)
        app.execute(tx, "DELETE FROM notes")
    assert (app.call(inbox, "drain"), notes(app)) == (1, "a1")


def check_a_rebuild_leaves_out_the_outbox_rows_of_applied_records(app):
    output = app.new_topic()
    send = app.outbox.asend if app.set_up.is_async else app.outbox.send
    inbox = new_inbox(app, "a1 b1", lambda event: [lambda tx: send(tx, output, event)])
    app.call(inbox, "drain")
    app.client.send(app.topic, '"c1"')
    with app.transaction() as tx:
        app.call(inbox, "reset", tx)
        app.execute(tx, "DELETE FROM notes")
    assert app.call(inbox, "drain") == 3
    app.call(app.outbox, "relay", drain=True)
    assert [record.text for record in app.client.read(output)] == ["a1", "b1", "c1"]


def check_a_recreated_topic_is_resumed(app):
    inbox = new_inbox(app, "a1")
    app.call(inbox, "drain")
    app.client.delete_topic(app.topic)
    app.client.create_topic(app.topic, partitions=1)
    app.client.send_many(app.topic, ['"a2"', '"a3"'])
    with pytest.raises(RuntimeError, match="recreated"):
        app.call(inbox, "drain")
    assert app.call(inbox, "resume", 1, topic=app.topic, partition=0) == 1
    assert (app.call(inbox, "drain"), notes(app)) == (1, "a1 a3")


def check_a_test_of_django_sees_its_handlers_writes_and_rolls_them_back(app):
    if app.set_up.library != "django":
        return
    from django import test  # noqa: PLC0415 - only this set-up needs it
    from django.core.management import call_command  # noqa: PLC0415 - as above

    def steps(event):
        return ["SELECT * FROM missing"] if event == "b1" else [lambda tx: app.outbox.send(tx, "mails", event)]

    inbox = new_inbox(app, "a1 b1", steps)
    for _ in range(3):  # the tests share the cluster, so the later ones find the commits of the earlier ones
        atomics = test.TestCase._enter_atomics()
        try:
            inbox.handle(app.topic, '"z1"')
            assert (inbox.drain(), notes(app), parked(app, inbox)) == (1, "z1 a1", {"b1": "failed"})
            assert (len(app.outbox.waiting_rows()), app.outbox.failed_rows()) == (2, [])
        finally:
            test.TestCase._rollback_atomics(atomics)
    assert (notes(app), parked(app, inbox)) == ("", {})
    call_command("makemigrations", check=True, verbosity=0)
    call_command("flush", interactive=False, verbosity=0)
    assert app.query("SELECT * FROM kraft_inbox_positions") == []
