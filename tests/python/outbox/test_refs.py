"""The reference of an outbox's job follows and cancels that job, in the table and in the cluster."""

import pytest

from kraft_log import Client, Unavailable
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue
from tests.python.outbox.relays import AFTER_SEND, BEFORE_SEND, crash, relaying


@pytest.fixture
def queue(kraft_client, topic):
    return Queue(topic, client=kraft_client)


@pytest.fixture
def calls():
    return []


@pytest.fixture
def enqueue(engine, queue, calls):
    @queue.task
    def note(text):
        calls.append(text)

    def enqueue(text, **options):
        with engine.begin() as tx:
            return note.using(outbox=tx, **options).enqueue(text).ref

    return enqueue


def test_a_job_is_followed_and_cancelled_before_and_after_the_relay(outbox, queue, enqueue, calls):
    early, late, kept = map(enqueue, ("early", "late", "kept"))
    delayed = enqueue("delayed", delay_s=3600)
    assert [outbox.state(ref).state for ref in (early, delayed)] == ["waiting", "scheduled"]
    assert [outbox.cancel(ref) for ref in (early, early, delayed)] == 3 * ["cancelled"]
    assert outbox.relay(drain=True) == 2
    assert (outbox.state(late).state, outbox.cancel(late)) == ("waiting", "cancelled")
    queue.drain()
    assert calls == ["kept"]
    states = [outbox.state(ref) for ref in (early, late, delayed, kept)]
    assert [(one.state, one.is_cancelled) for one in states] == [*3 * [("cancelled", True)], ("finished", False)]
    with pytest.raises(ValueError, match="only that outbox"):
        queue.state(kept)


@pytest.mark.parametrize("moment", [pytest.param(BEFORE_SEND, marks=pytest.mark.regression), AFTER_SEND])
def test_the_cancel_of_a_claimed_row_waits_for_its_place(engine, outbox, queue, enqueue, calls, moment):
    ref = enqueue("claimed")
    crash(engine, outbox, moment)
    with Client("127.0.0.1:1", timeout_s=0.01) as impatient, pytest.raises(Unavailable, match="not cancelled"):
        Outbox(engine, client=impatient).cancel(ref)
    with relaying(outbox):
        assert outbox.cancel(ref) == "cancelled"
    queue.drain()
    assert calls == []


def test_the_cancel_of_a_refused_job_frees_its_key(outbox, enqueue):
    large = enqueue("x" * 2**21, key="alice")
    enqueue("small", key="alice")
    assert outbox.relay(drain=True) == 0
    assert "bytes" in outbox.state(large).error
    assert outbox.cancel(large) == "cancelled"
    assert outbox.relay(drain=True) == 1


def test_the_job_of_a_dropped_row_is_neither_finished_nor_cancelled(outbox, enqueue):
    large = enqueue("x" * 2**21)
    outbox.relay(drain=True)
    assert outbox.drop("refused") == 1
    status = outbox.state(large)
    assert (status.state, status.is_cancelled, outbox.cancel(large)) == ("discarded", False, "discarded")


def test_a_sent_job_is_remembered_for_a_week(engine, outbox, enqueue):
    ref = enqueue("old")
    outbox.relay(drain=True)
    for days, state in ((6, "waiting"), (2, "unknown")):
        with engine.begin() as tx:
            tx.exec_driver_sql(f"UPDATE kraft_outbox_jobs SET left_ms = left_ms - {days * 86_400_000}")
        outbox.relay(drain=True)
        assert outbox.state(ref).state == state
    assert outbox.cancel(ref) == "unknown"
    with pytest.raises(ValueError, match="ask its queue"):
        outbox.state("mails:0:17:0123456789abcdef")


def test_the_job_of_an_eager_queue_is_finished_without_a_row(outbox, queue, enqueue, calls):
    queue.eager = True
    ref = enqueue("at once")
    assert (calls, outbox.state(ref).state, outbox.cancel(ref)) == (["at once"], "finished", "finished")
    assert outbox.status().waiting_count == 0
