"""A record that fails holds up only its key, and nothing is lost or applied twice (P9).

A docstring that names a project's issue says which public report the test repeats.
"""

import random
import sys
import threading
from collections import Counter

import pytest
import sqlalchemy as sa

from kraft_log import Record, Reject, Retry
from kraft_log.core import vitals
from kraft_log.core.databases import parameter_lists
from kraft_log.core.inbox import attempts, verdicts
from tests.python.harness.leaks import places_of
from tests.python.inbox.shops import has_problem, note, parked, running
from tests.waiting import wait_until


def test_a_failed_record_holds_up_only_its_key(shop):
    """abpframework/abp#11210: one handler that throws blocks the whole inbox."""
    shop.bad = {"a2", "-1"}
    shop.send("a1 b1 a2 -1 b2 a3 -2 c1")
    inbox = shop.inbox()
    assert inbox.drain() == 5
    assert shop.notes() == "a1 b1 b2 -2 c1"
    assert parked(inbox) == {"a2": "failed", "-1": "failed", "a3": "blocked"}
    first = inbox.parked()[0]
    assert (first.error, first.failures_count, first.record.offset) == ("LookupError: no price for a2", 1, 2)
    status = inbox.status()
    assert (status.parked_count, status.failed_count, status.stopped_partitions) == (3, 2, {})


@pytest.mark.ci
def test_a_retry_keeps_the_order_of_its_key(shop):
    """abpframework/abp#10034: a retry goes to the queue's end. olucasandrade/kaptanto#8: later events are discarded."""
    shop.bad = {"a1", "a3"}
    shop.send("a1 a2 b1")
    inbox = shop.inbox()
    inbox.drain()
    shop.send("a3 a4")
    inbox.drain()
    shop.bad = {"a3"}
    assert inbox.retry("failed") == 1
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("b1 a1 a2", {"a3": "failed", "a4": "blocked"})
    failed, blocked = inbox.parked()
    assert (inbox.retry([blocked.id]), inbox.drop(["unknown"])) == (0, 0)
    shop.bad = set()
    assert inbox.retry([failed.id]) == 1
    shop.send("a5")
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("b1 a1 a2 a3 a4 a5", {})


@pytest.mark.ci
def test_a_drop_of_many_records_frees_each_of_their_keys(shop, monkeypatch):
    monkeypatch.setattr(parameter_lists, "PARAMETERS_MAX", 3)
    shop.bad = {"a1", "b1", "c1", "d1", "e1", "-1"}
    shop.send("a1 b1 c1 d1 e1 -1 a2 b2 c2 d2 e2 a3")
    inbox = shop.inbox()
    inbox.drain()
    ids = [found.id for found in inbox.parked() if found.status == "failed" and found.record.key != b"e"]
    assert inbox.drop([*ids, ids[0]]) == 5
    freed = dict.fromkeys(["a2", "b2", "c2", "d2"], "retrying")
    assert parked(inbox) == {**freed, "a3": "blocked", "e1": "failed", "e2": "blocked"}
    inbox.drain()
    assert sorted(shop.notes().split()) == ["a2", "a3", "b2", "c2", "d2"]


@pytest.mark.ci
def test_a_drop_lets_the_key_continue_in_a_running_instance(shop):
    """avifenesh/glide-mq#206: the deletion of a waiting job blocks its key for good."""
    shop.bad = {"a1", "b1"}
    shop.send("a1 a2 a3 b1")
    inbox = shop.inbox()
    with running(inbox):
        wait_until(lambda: len(parked(inbox)) == 4)
        assert inbox.drop([found.id for found in inbox.parked() if found.record.offset == 1]) == 1
        assert parked(inbox) == {"a1": "failed", "b1": "failed", "a3": "blocked"}
        assert inbox.drop("failed") == 2
        shop.send("b2")
        wait_until(lambda: sorted(shop.notes().split()) == ["a3", "b2"])
    assert shop.query("SELECT parked_count FROM kraft_inbox_positions") == [(0,)]


@pytest.mark.ci
def test_a_record_runs_once_after_each_delay_and_then_waits(shop):
    """tomas-samek/tiko-di#313: a poison record is retried for ever."""
    shop.bad = {"a1"}
    shop.send("a1")
    inbox = shop.inbox(retry_delays_s=[0, 0])
    inbox.drain()
    assert (shop.runs, [(found.status, found.failures_count) for found in inbox.parked()]) == (
        3 * ["a1"],
        [("failed", 3)],
    )


@pytest.mark.long
def test_a_handler_chooses_its_verdict(shop):
    def handle(_, event):
        raise {"a1": Reject("never"), "b1": Retry(delay_s=3600), "c1": Retry(delay_s=3600, uses_delivery=False)}[event]

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle, retry_delays_s=[0])
    inbox.drain()
    found = [(record.status, record.failures_count) for record in inbox.parked()]
    assert found == [("failed", 1), ("retrying", 1), ("retrying", 0)]


@pytest.mark.ci
def test_a_record_that_cannot_be_decoded_is_parked_as_it_is(shop):
    """vert-x3/vertx-kafka-client#220: an endless loop. spring-projects/spring-kafka#2000: it grows at each retry.

    ecotoneframework/ecotone-dev#438: it never gets into the dead letters. apache/pulsar#23182: a retry loses its key.
    """
    key = random.Random(1).randbytes(20_000)
    shop.client.send(shop.topic, b"\xff\0{", key=key, headers={"h": b"\0", "null": None})
    shop.send("b1")
    inbox = shop.inbox(retry_delays_s=[0, 0, 0])
    inbox.drain()
    [found] = inbox.parked()
    assert (found.record, found.failures_count) == (next(shop.client.read(shop.topic)), 4)
    assert shop.notes() == "b1"


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


@pytest.mark.regression
def test_any_error_can_be_stored(shop):
    """AxonIQ/AxonFramework#2752 and JasperFx/jasper#669: a long error can't be stored, so the processor is stuck.

    LogicLabs-OU/OpenArchiver#464: PostgreSQL refuses a text with a NUL or a lone surrogate.
    """
    errors = {
        "a1": ValueError("x" * 10**6),
        "b1": ValueError("\0 \ud800"),
        "c1": UnprintableError(),
        "d1": SystemExit(3),
    }

    def handle(_, event):
        raise errors[event]

    shop.send("a1 b1 c1 d1")
    inbox = shop.inbox(handle)
    inbox.drain()
    texts = [found.error for found in inbox.parked()]
    assert texts == ["ValueError: " + "x" * 488, r"ValueError: \x00 ?", "UnprintableError", "SystemExit: 3"]


@pytest.mark.regression
def test_a_tombstone_is_none_or_is_parked(shop):
    """yahoo/CMAK#643: a tombstone crashes the reader."""
    shop.client.send(shop.topic, None, key="a", headers={"h": "v"})
    seen = []
    shop.inbox(lambda _, event, record: seen.append((event, record.key, record.headers)), model=str | None).drain()
    shop.inbox(lambda _, record: seen.append(record.value), model=Record, name=f"{shop.topic}-raw").drain()
    assert seen == [(None, b"a", {"h": b"v"}), None]
    strict = shop.inbox(name=f"{shop.topic}-strict")
    strict.drain()
    assert "Expected `str`, got `null`" in strict.parked()[0].error


@pytest.mark.ci
def test_a_list_is_divided_until_the_failing_record_is_found(shop):
    events = [f"{key}{number}" for number in range(20) for key in "abcde"]
    shop.bad = {"c7", "e19"}
    shop.send(" ".join(events))
    inbox = shop.inbox(many=True)
    inbox.drain()
    left = [f"c{number}" for number in range(7, 20)] + ["e19"]
    assert shop.notes().split() == [event for event in events if event not in left]
    assert sorted(parked(inbox)) == sorted(left)


@pytest.mark.regression
def test_an_error_at_the_commit_is_traced_to_its_record(shop):
    """JasperFx/wolverine#3327: a record counts as handled in memory although its commit has failed."""
    if shop.engine.name == "sqlite":
        sa.event.listen(shop.engine, "connect", lambda driver, _: driver.execute("PRAGMA foreign_keys = ON"))
    shop.query("CREATE TABLE links (note INTEGER REFERENCES notes DEFERRABLE INITIALLY DEFERRED)")

    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            tx.execute(sa.text("INSERT INTO links VALUES (-1)"))

    shop.send("a1 b1 c1 b2 d1")
    inbox = shop.inbox(handle)
    assert inbox.drain() == 3
    assert (shop.notes(), parked(inbox)) == ("a1 c1 d1", {"b1": "failed", "b2": "blocked"})


@pytest.mark.regression
def test_a_handler_that_hides_the_end_of_its_transaction_fails_alone(shop):
    """superfly/corrosion#307: SQLite rolls back, and the later statements commit without the earlier ones.

    hackers-pub/hackerspub#359: the failure can't be stored in the aborted transaction of PostgreSQL.
    """
    insert = "INSERT OR ROLLBACK" if shop.engine.name == "sqlite" else "INSERT"

    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            with pytest.raises(sa.exc.IntegrityError):
                tx.execute(sa.text(f"{insert} INTO notes SELECT * FROM notes"))

    shop.send("a1 b1 c1 d1")
    inbox = shop.inbox(handle)
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("a1 c1 d1", {"b1": "failed"})


@pytest.mark.parametrize(
    "end",
    [
        pytest.param(lambda tx: tx.commit(), id="commit", marks=pytest.mark.long),
        pytest.param(lambda tx: tx.rollback(), id="rollback", marks=pytest.mark.long),
        pytest.param(lambda tx: tx.connection().commit(), id="connection", marks=pytest.mark.long),
        pytest.param(lambda tx: tx.get_transaction().commit(), id="transaction", marks=pytest.mark.long),
        pytest.param(lambda tx: tx.execute(sa.text("COMMIT")), id="COMMIT", marks=pytest.mark.ci),
        pytest.param(lambda tx: tx.execute(sa.text("ROLLBACK")), id="ROLLBACK", marks=pytest.mark.long),
    ],
)
def test_a_handler_cannot_end_its_transaction(shop, end):
    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            end(tx)

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle)
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "failed"})


@pytest.mark.ci
def test_a_function_that_fails_after_the_commit_is_logged_with_its_record_which_counts_as_applied(shop, caplog):
    def handle(tx, event):
        note(tx, event)
        sa.event.listen(tx, "after_commit", lambda _: shop.runs.append({"a1": 1, "c1": 3}[event]))

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle)
    assert inbox.drain() == 3
    assert (shop.notes(), shop.runs, parked(inbox)) == ("a1 b1 c1", [1, 3], {})
    [entry] = [entry for entry in caplog.records if entry.levelname == "ERROR"]
    assert f"{shop.topic}-0 offset 1 is applied, but a function has failed" in entry.getMessage()
    assert entry.exc_info[0] is KeyError
    with pytest.raises(KeyError):
        inbox.handle(shop.topic, '"b1"')


@pytest.mark.regression
def test_the_functions_after_a_commit_have_a_time_limit_of_their_own(shop, monkeypatch, caplog):
    monkeypatch.setattr(attempts, "GRACE_S", 0.1)
    has_ended = threading.Event()

    def after_commit(event):
        has_ended.wait(60 if event == "b1" else 1.2)
        shop.runs.append(event)

    def handle(tx, event):
        note(tx, event)
        has_ended.wait(1.2 if event == "a1" else 0)
        sa.event.listen(tx, "after_commit", lambda _: after_commit(event))

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle, time_limit_s=2)
    try:
        assert inbox.drain() == 3
        assert (shop.notes(), shop.runs, parked(inbox)) == ("a1 b1 c1", ["a1", "c1"], {})
    finally:
        has_ended.set()
    assert "offset 1 is applied" in caplog.text
    assert "longer than its time limit of 2 s" in caplog.text


@pytest.mark.ci
def test_a_record_that_waits_for_the_inboxs_own_lock_is_parked_with_growing_delays(sqlite_shop, monkeypatch, caplog):
    shop = sqlite_shop
    monkeypatch.setattr(verdicts, "DOUBTFUL_DELAYS_S", [0, 0.001, 3600])
    hasty = sa.create_engine(shop.engine.url, connect_args={"timeout": 0})

    def handle(tx, event):
        shop.handle(tx, event)
        if event == "b1":
            with hasty.begin() as other:
                note(other, "audit")

    shop.send("a1 b1 c1 b2")
    inbox = shop.inbox(handle)
    with running(inbox):
        wait_until(lambda: "runs again in 3600 s" in caplog.text and len(parked(inbox)) == 2)
    hasty.dispose()
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "retrying", "b2": "blocked"})
    assert shop.runs.count("b1") == 7
    assert inbox.parked()[0].failures_count == 0


@pytest.mark.ci
def test_an_error_in_one_partition_leaves_the_others_their_turn(sqlite_shop, caplog):
    shop = sqlite_shop
    shop.recreate_topic(partitions=2)
    inbox = shop.inbox()
    shop.query(
        "CREATE TRIGGER refusal BEFORE UPDATE ON kraft_inbox_positions WHEN NEW.partition_id = 0 "
        "BEGIN SELECT RAISE(ABORT, 'this row is broken'); END"
    )
    shop.send("a1", partition=0)
    shop.send("b1", partition=1)
    with running(inbox):
        wait_until(lambda: shop.notes() == "b1" and "this row is broken" in caplog.text)
    with pytest.raises(sa.exc.IntegrityError, match="this row is broken"):
        inbox.drain()


@pytest.mark.regression
def test_a_handler_that_hangs_is_parked_and_can_write_nothing_later(shop, monkeypatch):
    """kurrent-io/KurrentDB#1400: a writer that has survived its stop writes beside its successor."""
    monkeypatch.setattr(attempts, "GRACE_S", 0.3)
    may_continue = threading.Event()
    has_continued = threading.Event()

    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            try:
                may_continue.wait(60)
                note(tx, "late")
            finally:
                has_continued.set()

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle, time_limit_s=0.5)
    inbox.drain()
    may_continue.set()
    assert has_continued.wait(60)
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "failed"})
    assert "time limit of 0.5 s" in inbox.parked()[0].error


@pytest.mark.ci
def test_a_partition_stops_at_its_limit_of_parked_records_and_continues_by_itself(shop, caplog):
    """kurrent-io/KurrentDB#1330: a projection has stopped, and its status does not show it."""
    shop.bad = {"a1", "b1"}
    shop.send("a1 a2 b1 a3 a4 c1")
    inbox = shop.inbox(max_parked=4)
    with pytest.raises(RuntimeError, match="4 parked records, which is its limit"):
        inbox.drain()
    assert (shop.notes(), list(inbox.status().stopped_partitions)) == ("", [f"{shop.topic}-0"])
    with running(inbox):
        wait_until(lambda: has_problem("has stopped"))
        shop.bad = set()
        inbox.retry("failed")
        wait_until(lambda: len(shop.notes().split()) == 6)
        wait_until(lambda: not vitals.problems)
    assert [event for event in shop.notes().split() if event[0] == "a"] == ["a1", "a2", "a3", "a4"]
    assert "has stopped" in caplog.text


@pytest.mark.regression
def test_the_records_behind_a_retry_share_transactions(sqlite_shop):
    shop = sqlite_shop
    shop.bad = {"a0"}
    events = [f"a{number}" for number in range(1200)]
    shop.send(" ".join(events))
    lists = []
    inbox = shop.inbox(lambda tx, some: lists.append(some) or shop.handle_many(tx, some), many=True)
    inbox.drain()
    shop.bad = set()
    lists.clear()
    inbox.retry("failed")
    inbox.drain()
    assert ([len(some) for some in lists], shop.notes().split()) == ([500, 500, 200], events)


@pytest.mark.regression
@pytest.mark.parametrize("many", [False, True])
def test_random_failures_leave_each_key_applied_once_and_in_order(shop, many):
    chance = random.Random(7)
    events = [f"{chance.choice('abcdefgh-')}{number}" for number in range(300)]
    failures = Counter({event: chance.randint(1, 3) for event in chance.sample(events, 40)})

    def handle(tx, given):
        for event in given if many else [given]:
            note(tx, event)
            failures[event] -= 1
            if failures[event] >= 0:
                raise LookupError

    shop.send(" ".join(events))
    inbox = shop.inbox(handle, many=many, retry_delays_s=[0, 0, 0], max_parked=20)
    assert inbox.drain() == len(events)
    notes = shop.notes().split()
    assert sorted(notes) == sorted(events)
    for key in "abcdefgh":
        assert [event for event in notes if event[0] == key] == [event for event in events if event[0] == key]


@pytest.mark.ci
def test_only_the_handlers_frame_shows_the_record_of_a_failure(sqlite_shop, caplog):
    """N3"""
    shop = sqlite_shop
    shop.client.send(shop.topic, '"top-secret"', headers={"token": "top-secret"})
    shop.client.send(shop.topic, "top-secret, and no JSON")
    shop.inbox(lambda _, __: sys.exit(1)).drain()
    errors = [entry.exc_info[1] for entry in caplog.records if entry.exc_info]
    assert [places_of(["top-secret"], error) for error in errors] == [{f"{__name__}:<lambda>"}, set()]


@pytest.mark.ci
def test_the_record_during_which_processes_die_is_found_and_parked(sqlite_shop):
    """KeyboardInterrupt stands for the death, because the inbox stores nothing after it."""
    shop = sqlite_shop

    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            raise KeyboardInterrupt

    shop.send("a1 b1 c1 b2")
    inbox = shop.inbox(handle, retry_delays_s=[0])
    for _ in ("unnoticed", "on trial", "its retry"):
        with pytest.raises(KeyboardInterrupt):
            inbox.drain()
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "failed", "b2": "blocked"})
    assert inbox.parked()[0].error == "ChildProcessError: its process has ended while it ran, 2 times in a row"


@pytest.mark.regression
@pytest.mark.parametrize(("many", "hangs_count"), [(False, 1), (True, 2)])
def test_a_record_that_hangs_costs_few_processes(postgres_shop, monkeypatch, many, hangs_count):
    """Each run stands for a process of `kraft work`, which ends after a handler that can't be stopped."""
    shop = postgres_shop
    monkeypatch.setattr(attempts, "GRACE_S", 0.3)
    has_ended = threading.Event()

    def handle(_, events):
        if "c1" in events:
            has_ended.wait(60)

    shop.send("a1 b1 c1 d1 e1 f1 g1 h1")
    inbox = shop.inbox(handle, many=many, time_limit_s=0.5)
    try:
        for _ in range(hangs_count):
            inbox._run(threading.Event(), drain=False, ends_if_stuck=True)
    finally:
        has_ended.set()
    assert parked(inbox) == {"c1": "failed"}


@pytest.mark.regression
def test_the_applications_short_statement_timeout_makes_a_wait_for_a_lock_use_no_retry(postgres_shop):
    shop = postgres_shop
    hasty = sa.create_engine(shop.engine.url, connect_args={"options": "-c statement_timeout=600"})
    shop.send("a1")
    inbox = shop.inbox(engine=hasty)
    with shop.engine.begin() as migration:
        migration.exec_driver_sql("LOCK notes")
        inbox.drain()
    assert parked(inbox) == {"a1": "retrying"}
    hasty.dispose()
