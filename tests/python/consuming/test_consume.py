"""A consumer of either client commits only what its loop has finished, and with a batch exactly once."""

import asyncio
import contextlib
import itertools
import re
import threading
import time

import pytest

from kraft_log import AsyncClient, KraftError, Message, Refused
from kraft_log.core.consuming.instance import Instance
from kraft_log.testing import cluster
from tests.python.harness.both_clients import take, values
from tests.waiting import wait_until


def committed(kraft, group):
    return [row["offset"] for row in kraft.api.list_consumer_group_offsets(group)["data"]]


def lose_instances(kraft, group):
    """Remove the members, so that they can't be resumed."""
    for member in kraft.api.list_consumers(group)["data"]:
        kraft.api.delete_consumer_instance(group, member["client_id"])


def test_a_record_whose_handler_raises_comes_again(kraft, topic):
    kraft.send_many(topic, list("abcde"))
    with pytest.raises(ZeroDivisionError), kraft.consume(topic, group=topic) as records:  # noqa: PT012 - the subject
        assert values(take(records, 2)) == ["a", "b"]
        raise ZeroDivisionError
    assert committed(kraft, topic) == [1]
    with kraft.consume(topic, group=topic) as records:
        assert values(take(records, 2)) == ["b", "c"]
    assert (committed(kraft, topic), kraft.api.list_consumers(topic)["data"]) == ([3], [])


@pytest.mark.sampled(1)
def test_a_slow_handler_stays_a_member_and_its_record_stays_uncommitted(connect, proxy, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.instance.SESSION_TIMEOUT_S_MIN", 1)
    monkeypatch.setattr("kraft_log.core.consuming.member.HEARTBEAT_S", 0.1)
    kraft = connect(proxy.address)
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic, session_timeout_s=1) as records:
        assert values(take(records, 2)) == ["a", "b"]
        wait_until(
            lambda: sum(request.startswith("GET") and "/assignments" in request for request in proxy.requests) > 16
        )
        assert (committed(kraft, topic), len(kraft.api.list_consumers(topic)["data"])) == ([1], 1)
        assert next(records).text == "c"


@pytest.mark.sampled(1)
def test_no_record_is_skipped_after_a_lost_answer_or_a_lost_instance(connect, proxy, topic):
    kraft = connect(proxy.address)
    kraft.send_many(topic, list("ab"))
    proxy.losses += ["POST /consumers", "/subscription", "/records?", "/offsets"]
    with kraft.consume(topic, group=topic) as records:
        assert values(take(records, 2)) == ["a", "b"]
        kraft.send(topic, "c")
        assert next(records).text == "c"
        lose_instances(kraft, topic)
        kraft.send(topic, "d")
        assert values(take(records, 2)) == ["c", "d"]
    assert (proxy.losses, committed(kraft, topic)) == ([], [4])


def test_lost_answers_cost_neither_the_membership_nor_uncommitted_records(connect, proxy, topic, caplog):
    """The client numbers its requests (P3)."""
    kraft = connect(proxy.address)
    kraft.send(topic, "a")
    with kraft.consume(topic, group=topic, auto_commit=False) as records:
        next(records)
        kraft.send(topic, "b")
        proxy.losses += ["/records?", "/offsets"]
        assert records.poll(30).text == "b"
        assert records.commit()
    assert (proxy.losses, committed(kraft, topic), caplog.messages) == ([], [2], [])
    numbered = [request for request in proxy.requests if "&received=" in request]
    assert len(set(numbered)) == len(numbered), "a retry with a used number would only be refused"


@pytest.mark.parametrize("start", ["earliest", "latest"])
def test_deleted_records_are_skipped_with_a_warning(kraft_client, topic, caplog, start):
    kraft = kraft_client
    kraft.send_many(topic, list("abcd"))
    kraft.api.commit_consumer_group_offsets(topic, {"offsets": [{"topic_name": topic, "partition_id": 0, "offset": 1}]})
    kraft.api.trim_partition(topic, 0, {"before_offset": 3})
    with kraft.consume(topic, group=topic, start=start) as records, kraft.atomic(commit=records) as batch:
        wait_until(lambda: records.poll(0.05) or caplog.messages)
        kraft.send(topic, "e")
        assert "e" in (record.text for record in records)
    assert (batch.is_written, committed(kraft, topic)) == (True, [5])
    assert caplog.text.count(f"skipped offsets 1 to 2 of {topic}-0") == 1


def test_stop_ends_a_waiting_loop_and_a_missing_topic_is_refused(kraft, topic):
    with pytest.raises(Refused, match="does not exist"), kraft.consume("missing", group=topic):
        pass
    with kraft.consume(topic, group=topic) as records:
        threading.Timer(0.05, records.stop).start()
        assert list(records) == []


@pytest.mark.sampled(1)
def test_a_batch_moves_each_record_exactly_once(connect, proxy, topic, kraft_cluster):
    kraft, target = connect(proxy.address), kraft_cluster.create_topic()
    kraft.send_many(topic, list("abcd"))
    outcomes = []
    proxy.losses.append("records:batch")
    with kraft.consume(topic, group=topic) as records:
        for record in records:
            with kraft.atomic(commit=records) as batch:
                batch.send(target, record.value)
                if len(outcomes) == 1:
                    lose_instances(kraft, topic)
            outcomes.append((record.text, batch.is_written))
            if record.text == "d":
                break
    assert outcomes == [("a", True), ("b", False), ("b", True), ("c", True), ("d", True)]
    assert (values(kraft.read(target)), committed(kraft, topic)) == (list("abcd"), [4])


def test_records_taken_inside_a_batch_that_raises_are_not_committed(kraft, topic):
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic) as records:
        with pytest.raises(ZeroDivisionError), kraft.atomic(commit=records):  # noqa: PT012 - the block is the subject
            assert values(take(records, 2)) == ["a", "b"]
            raise ZeroDivisionError
        assert next(records).text == "a"


@pytest.mark.long
def test_members_that_come_and_go_move_each_record_once(kraft, kraft_cluster):
    source, target = kraft_cluster.create_topic(partitions=4), kraft_cluster.create_topic()
    kraft.send_many(source, [Message(number, key=number) for number in range(300)])
    moved, consumers = [], []

    def move(count):
        with kraft.consume(source, group=source) as records:
            consumers.append(records)
            for record in itertools.islice(records, count):
                with kraft.atomic(commit=records) as batch:
                    batch.send(target, record.value)
                moved.extend(batch.receipts)

    threads = [threading.Thread(target=move, args=(count,)) for count in (None, 20, 20, None)]
    for index, thread in enumerate(threads):
        wait_until(lambda index=index: len(moved) >= 30 * index)
        thread.start()
    wait_until(lambda: len(moved) >= 300 and len(consumers) == 4)
    for records in consumers:
        records.stop()
    for thread in threads:
        thread.join()
    assert sorted(record.json() for record in kraft.read(target)) == [*range(300)]


# ---- batches, polls and commits by hand


@pytest.mark.sampled(1)
def test_a_batch_is_finished_as_a_whole(kraft, topic):
    kraft.send_many(topic, list("abcde"))
    with pytest.raises(ZeroDivisionError), kraft.consume(topic, group=topic) as records:  # noqa: PT012 - the subject
        batches = records.batches(2, 60)
        assert [values(next(batches)), values(next(batches))] == [["a", "b"], ["c", "d"]]
        raise ZeroDivisionError
    assert committed(kraft, topic) == [2]
    with kraft.consume(topic, group=topic) as records:
        assert values(next(records.batches(4, 0.05))) == list("cde"), "a batch that does not fill up comes after wait_s"
        threading.Timer(0.05, kraft.send_many, (topic, list("fg"))).start()
        kraft.send(topic, "h")
        assert sorted(values(next(records.batches(3, 60)))) == list("fgh"), "a batch is filled by several polls"
        records.stop()
        assert list(records.batches()) == []
    assert committed(kraft, topic) == [8]


def test_a_batch_of_records_is_committed_with_an_atomic_batch_or_comes_again(kraft, topic, kraft_cluster):
    target = kraft_cluster.create_topic()
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic) as records:
        batches = records.batches(3, 60)
        next(batches)
        with pytest.raises(ZeroDivisionError), kraft.atomic(commit=records):
            raise ZeroDivisionError
        again = next(batches)
        with kraft.atomic(commit=records) as batch:
            batch.send(target, "".join(values(again)))
        assert (values(kraft.read(target)), committed(kraft, topic)) == (["abc"], [3])


def test_without_auto_commit_only_commit_commits(kraft, topic):
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic, auto_commit=False) as records:
        assert records.poll(60).text == "a"
        assert records.commit()
        assert committed(kraft, topic) == [1]
        assert [records.poll(60).text, records.poll(60).text] == ["b", "c"]
        assert [records.poll(0), records.poll(0.05)] == [None, None]
    assert committed(kraft, topic) == [1]


def test_latest_skips_old_records_but_not_one_whose_handler_raises(kraft, topic):
    kraft.send(topic, "old")
    with pytest.raises(ZeroDivisionError), kraft.consume(topic, group=topic, start="latest") as records:  # noqa: PT012 - the subject
        kraft.send(topic, "new")
        assert next(records).text == "new"
        raise ZeroDivisionError
    with kraft.consume(topic, group=topic, start="latest") as records:
        assert records.poll(30).text == "new"


def test_the_coordinator_gets_the_session_timeout(kraft, topic, monkeypatch):
    sent = []
    real = Instance._settings
    monkeypatch.setattr(Instance, "_settings", lambda *arguments: sent.append(real(*arguments)) or sent[-1])
    for options in ({}, {"session_timeout_s": 6}):
        with kraft.consume(topic, group=topic, **options):
            pass
    assert [settings["consumer.instance.timeout.ms"] for settings in sent] == [30_000, 6_000]


def test_bad_arguments_are_refused_at_once(kraft):
    for arguments in ({"start": 5}, {"isolation": "none"}, {"rebalance_timeout_s": 0}, {"session_timeout_s": 5}):
        with pytest.raises(ValueError, match=next(iter(arguments))):
            kraft.consume("t", group="g", **arguments)
    records = kraft.consume("t", group="g")
    for call in (lambda: records.batches(0), lambda: records.batches(1, -1), lambda: records.poll(float("nan"))):
        with pytest.raises(ValueError, match="must be"):
            call()
    with pytest.raises(RuntimeError, match="`with` block"):
        records.commit()


# ---- records that may not have been processed


def test_a_loop_that_is_left_gets_its_record_again_unless_it_was_committed(kraft_client, topic, caplog):
    kraft_client.send_many(topic, list("abc"))
    with kraft_client.consume(topic, group=topic) as records:
        for confirms in (False, True, False):
            for _ in records:
                if confirms:
                    records.commit()
                break
    named = [re.search(r"the record at offset (\d) of (.*)-0, .*`commit\(\)`", one).groups() for one in caplog.messages]
    assert (named, committed(kraft_client, topic)) == ([("0", topic), ("1", topic)], [1])


@pytest.mark.parametrize("in_batches", [False, True])
@pytest.mark.parametrize("then", ["exit", "loop", "poll", "next", "stop"])
def test_a_record_whose_exception_is_caught_around_the_loop_is_not_committed(kraft, topic, in_batches, then):
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic) as records:
        with contextlib.suppress(ConnectionError):
            for taken in records.batches(1) if in_batches else records:
                if (taken[0] if in_batches else taken).text == "b":
                    raise ConnectionError
        if then == "stop":  # as by a signal handler
            records.stop()
        elif then == "loop":
            assert values(itertools.islice(records, 1)) == ["b"]
        elif then != "exit":
            assert (records.poll(30) if then == "poll" else next(records)).text == "b"
    assert committed(kraft, topic) == [2 if then in ("poll", "next") else 1]


def test_latest_does_not_apply_to_a_partition_that_was_added_while_the_group_was_away(kraft_client, topic):
    kraft_client.send(topic, "old")
    with kraft_client.consume(topic, group=topic, start="latest") as records:
        kraft_client.send(topic, "new")
        assert records.poll(30).text == "new"
    kraft_client.api.update_partition_count(topic, {"partitions_count": 2})
    kraft_client.send(topic, "added", partition=1)
    with kraft_client.consume(topic, group=topic, start="latest") as records:
        assert records.poll(30).text == "added"


@pytest.mark.sampled(2)
@pytest.mark.parametrize("end", ["cancelled", "catches the cancellation", "raises", "still runs"])
async def test_the_record_of_a_task_that_has_not_finished_it_is_not_committed(kraft_client, kraft_cluster, topic, end):
    kraft_client.send_many(topic, list("abc"))
    reached = asyncio.Event()

    async def work(records):
        with contextlib.suppress(*[asyncio.CancelledError] * (end == "catches the cancellation")):
            while (await anext(records)).text != "b":
                pass
            reached.set()
            if end == "raises":
                raise ZeroDivisionError
            await asyncio.Event().wait()

    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        task = asyncio.create_task(work(records))
        await reached.wait()
        if end != "still runs":
            task.cancel()
            await asyncio.wait([task])
    task.cancel()
    assert committed(kraft_client, topic) == [1]


async def test_a_poll_that_runs_after_its_task_has_failed_does_not_finish_that_tasks_record(
    kraft_client, kraft_cluster, topic
):
    kraft_client.send_many(topic, list("abc"))
    polls = []

    async def work(records):
        await anext(records)
        polls.append(asyncio.create_task(records.poll(60)))
        raise ZeroDivisionError

    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        await asyncio.wait([asyncio.create_task(work(records))])
        assert (await polls[0]).text == "a"


async def test_the_next_task_gets_the_batch_of_a_task_that_has_failed(kraft_client, kraft_cluster, topic, caplog):
    kraft_client.send_many(topic, list("abc"))

    async def work(records):
        async for _ in records.batches(2):
            raise ZeroDivisionError

    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        await asyncio.wait([asyncio.create_task(work(records))])
        assert values(await anext(records.batches(3))) == list("abc")
    assert "not committing the batch of 2 records" in caplog.text
    assert "ZeroDivisionError" in caplog.text


async def test_the_next_task_gets_the_record_of_a_cancelled_task_that_still_cleans_up(
    kraft_client, kraft_cluster, topic
):
    kraft_client.send_many(topic, list("ab"))
    reached, is_rolled_back = asyncio.Event(), asyncio.Event()

    async def work(records):
        async for _ in records:
            try:
                reached.set()
                await asyncio.Event().wait()
            finally:
                await is_rolled_back.wait()

    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        task = asyncio.create_task(work(records))
        await reached.wait()
        task.cancel()
        await asyncio.sleep(0)
        record = await anext(aiter(records))
        is_rolled_back.set()
        await asyncio.wait([task])
    assert record.text == "a"


# ---- a cluster that is away


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_stop_does_not_wait_for_a_cluster_that_is_away(connect, fault):
    with cluster(nodes=1) as own:
        kraft, name = connect(own.http_servers, timeout_s=600), own.create_topic()
        kraft.send(name, "a")
        with kraft.consume(name, group=name) as records:
            next(records)
            records.commit()
            getattr(own, fault)(1)
            threading.Timer(0.5, records.stop).start()
            began_s = time.monotonic()
            assert list(records) == []
        assert time.monotonic() - began_s < 10, "far below the client's timeout, and above the delays of a busy machine"


def test_polled_records_are_held_back_while_the_coordinator_does_not_confirm_them(connect, proxy, topic, monkeypatch):
    """The process may have been paused or isolated, and another member may have its partitions by now."""
    monkeypatch.setattr("kraft_log.core.consuming.member.CONFIRMED_S", 0.5)
    kraft = connect(proxy.address)
    kraft.send_many(topic, list("ab"))
    with contextlib.suppress(KraftError), kraft.consume(topic, group=topic, auto_commit=False) as records:
        next(records)
        proxy.close()
        time.sleep(0.5)  # sleeps: until the last confirmation has expired
        polled = records.poll(0.1)
        records.stop()
    assert polled is None


@pytest.mark.ci
async def test_a_task_that_never_waits_commits_within_a_poll(kraft_client, kraft_cluster, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.member.HEARTBEAT_S", 0.1)
    monkeypatch.setattr("kraft_log.core.consuming.member.CONFIRMED_S", 1000)
    kraft_client.send_many(topic, [b"x"] * 2000)
    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        async for record in records:
            time.sleep(0.001)  # noqa: ASYNC251 - the subject  # sleeps: as a handler that blocks the event loop
            if any(offsets := committed(kraft_client, topic)) or record.offset == 1999:
                break
    assert 0 < offsets[0] <= record.offset < 1999
