"""A record is retried until a fixed release applies it, and the group's commits show what waits meanwhile."""

import datetime as dt
import itertools
import json
import time

import pytest
import sqlalchemy as sa

from kraft_log import Reject, Retry
from kraft_log.core.inbox.series import Failure
from kraft_log.core.inbox.verdicts import History, RetryRules, verdict_of
from kraft_log.inbox import Inbox
from tests.python.inbox.shops import note, parked, running
from tests.waiting import wait_until

KILLED = ChildProcessError("its process has ended while it ran")


def delays_after(errors, delays_s, deliveries_max=None):
    history = History()
    found = []
    for error in errors:
        verdict = verdict_of(Failure(error), history, RetryRules(delays_s, deliveries_max), ())
        history = History(verdict.failures_count, verdict.error)
        found.append(verdict.delay_s)
    return found


@pytest.mark.parametrize(
    ("errors", "delays_s", "deliveries_max", "expected"),
    [
        pytest.param(5 * [KeyError()], [10, 60], None, [10, 60, 60, 60, 60], id="the last delay repeats"),
        pytest.param(5 * [KeyError()], [10, 60], 5, [10, 60, 60, 60, None], id="as in a queue"),
        pytest.param([KeyError()], [], 5, [None], id="no retry"),
        pytest.param([Reject("never")], [10], None, [None], id="rejected"),
        pytest.param(3 * [KILLED], [10, 60], None, [10, 60, None], id="it kills"),
        pytest.param([*3 * [KeyError()], KILLED, KeyError(), KILLED], [10], None, 6 * [10], id="kills from outside"),
    ],
)
def test_a_record_gets_its_delays_until_it_waits_for_a_person(errors, delays_s, deliveries_max, expected):
    assert delays_after(errors, delays_s, deliveries_max) == expected


def test_a_delay_that_repeats_without_end_must_last_a_second(sqlite_engine):
    with pytest.raises(ValueError, match="add max_deliveries=3"):
        Inbox(sqlite_engine, "billing", retry_delays_s=[5, 0.5])


def pass_time(shop, seconds):
    shop.query(f"UPDATE kraft_inbox_parked SET due_ms = due_ms - {seconds * 1000}")


@pytest.mark.regression
def test_a_new_release_applies_what_an_old_one_has_failed_at_for_an_hour(shop, caplog):
    defaults = {"retry_delays_s": (1, 10, 60, 300)}
    old = shop.inbox(**defaults)
    shop.query("ALTER TABLE notes RENAME COLUMN event TO name")
    shop.send("a1 b1 a2 b2")
    for _ in range(12):
        assert old.drain() == 0
        pass_time(shop, 300)
    assert parked(old) == {"a1": "retrying", "b1": "retrying", "a2": "blocked", "b2": "blocked"}
    assert min(found.failures_count for found in old.parked(2)) >= 12
    assert sum(entry.levelname == "ERROR" for entry in caplog.records) == 2
    new = shop.inbox(lambda tx, event: tx.execute(sa.text(f"INSERT INTO notes (name) VALUES ('{event}')")), **defaults)
    shop.send("a3")
    assert new.drain() == 5
    names = [name for (name,) in shop.query("SELECT name FROM notes ORDER BY number")]
    assert sorted(names, key=lambda name: name[0]) == ["a1", "a2", "a3", "b1", "b2"]


@pytest.mark.ci
def test_only_another_kind_of_error_gets_a_further_traceback(sqlite_shop, caplog):
    errors = [KeyError("order 1"), KeyError("order 2"), ValueError("order 3"), ValueError("order 4")]

    def handle(*_):
        raise errors.pop(0)

    sqlite_shop.send("a1")
    sqlite_shop.inbox(handle, retry_delays_s=[0], max_deliveries=4).drain()
    entries = [entry for entry in caplog.records if "has failed" in entry.getMessage()]
    assert [(entry.levelname, bool(entry.exc_info)) for entry in entries] == 2 * [("ERROR", True), ("WARNING", False)]


@pytest.mark.regression
def test_a_drain_ends_although_a_retry_is_always_due_and_failing_retries_leave_half_of_the_time(sqlite_shop):
    shop = sqlite_shop
    spans = []

    def handle(*_):
        began_s = time.monotonic()
        time.sleep(0.4)  # sleeps: four of these last longer than the delay
        spans.append((began_s, time.monotonic()))
        raise LookupError

    shop.send("a1 b1 c1 d1")
    inbox = shop.inbox(handle, retry_delays_s=[1])
    inbox.drain()
    spans.clear()
    pass_time(shop, 1)
    inbox.drain()
    assert len(spans) == 4
    assert min(following[0] - former[1] for former, following in itertools.pairwise(spans)) >= 0.4


@pytest.mark.ci
def test_parked_records_are_summed_up_and_selected_by_their_filters(shop):
    def handle(tx, event):
        if event[0] in shop.bad:
            raise Reject(f"no price for {event}") if event[0] < "c" else TimeoutError(f"Shop {event} is silent")
        note(tx, event)

    shop.bad = set("abc")
    shop.send("a1 b1 c1 c2")
    inbox = shop.inbox(handle, retry_delays_s=[3600])
    inbox.drain()
    soon = dt.datetime.now(dt.UTC) + dt.timedelta(hours=1)
    kinds = [(found.count, found.status, found.kind) for found in inbox.summary()]
    assert kinds == [(2, "failed", "Reject: no price for #"), (1, "retrying", "TimeoutError: Shop # is silent")]
    assert [found.record.offset for found in inbox.parked(key="c")] == [2, 3]
    assert (inbox.parked(since=soon), len(inbox.parked(until=soon))) == ([], 4)
    assert inbox.drop("all", dry_run=True) == 3
    assert inbox.retry("failed", reason="SHOP") == 0
    shop.bad = set()
    assert inbox.drop("all", kind=kinds[0][2], key="b") == 1
    assert inbox.retry("all", reason="SHOP") == 1
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("c1 c2", {"a1": "failed"})


@pytest.mark.parametrize(
    "filters",
    [{"reason": ""}, {"key": None}, {"task": "x"}, {"since": dt.datetime(2026, 1, 1)}, {"kind": 7}],  # noqa: DTZ001 - that is the mistake
)
def test_a_filter_that_must_be_a_mistake_selects_nothing(sqlite_engine, filters):
    with pytest.raises((TypeError, ValueError), match=next(iter(filters))):
        Inbox(sqlite_engine, "billing").drop("all", **filters)


@pytest.mark.ci
def test_a_commit_has_the_counts_of_parked_records_and_the_code_of_a_stop_but_no_content(sqlite_shop):
    shop = sqlite_shop

    def committed():
        rows = shop.client.api.list_consumer_group_offsets(shop.topic)["data"]
        assert not any("price" in row["metadata_text"] for row in rows)
        return [(row["offset"], json.loads(row["metadata_text"])["kraft_inbox"].get("trouble", {})) for row in rows]

    shop.bad = {"a1"}
    shop.send("a1 a2 b1")
    inbox = shop.inbox()
    began_ms = time.time() * 1000
    inbox.drain()
    [(offset, trouble)] = committed()
    assert began_ms - 1000 < trouble.pop("parked_since_ms") < time.time() * 1000 + 1000
    assert (offset, trouble) == (3, {"parked_count": 2, "failed_count": 1})
    with running(inbox):
        shop.bad = set()
        inbox.retry("failed")
        wait_until(lambda: committed() == [(3, {})])
    shop.send("c1 c2")
    shop.trim(4)
    stops = []
    for _ in range(2):
        with pytest.raises(RuntimeError, match="has stopped"):
            inbox.drain()
        stops += committed()
    assert stops == 2 * [(3, {"stop": "deleted", "stopped_since_ms": stops[0][1]["stopped_since_ms"]})]


@pytest.mark.regression
def test_the_failing_retries_of_one_partition_leave_another_its_turn(sqlite_shop):
    shop = sqlite_shop

    def handle(_, event):
        shop.runs.append(event)
        raise Retry(delay_s=0)

    shop.recreate_topic(partitions=2)
    shop.send("a1 b1", partition=0)
    shop.send("x1 y1", partition=1)
    with running(shop.inbox(handle, retry_delays_s=[1])):
        wait_until(lambda: len(set(shop.runs)) == 4)
        shop.runs.clear()
        wait_until(lambda: len(shop.runs) >= 60)
    assert min(map(shop.runs.count, ["a1", "b1", "x1", "y1"])) >= len(shop.runs) / 8


@pytest.mark.regression
def test_the_group_learns_of_a_stop_that_follows_a_resume_at_once(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1")
    inbox = shop.inbox()
    inbox.drain()
    inbox.resume(99, topic=shop.topic, partition=0)
    with pytest.raises(RuntimeError, match="ends before the stored offset 99"):
        inbox.drain()
    [row] = shop.client.api.list_consumer_group_offsets(shop.topic)["data"]
    assert json.loads(row["metadata_text"])["kraft_inbox"]["trouble"]["stop"] == "shortened"


def test_a_drain_does_not_wait_for_a_record_that_keeps_postponing_itself(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1")

    def handle(tx, event):
        shop.runs.append(event)
        if len(shop.runs) < 30:
            raise Retry(delay_s=0, uses_delivery=len(shop.runs) == 1)

    inbox = shop.inbox(handle, retry_delays_s=[1])
    inbox.drain()
    assert (len(shop.runs), parked(inbox)) == (2, {"a1": "retrying"})
