"""A consumer of either client commits only what its loop has finished, and with a batch exactly once."""

import itertools
import threading

import pytest

from kraft_log import Message, Refused
from tests.python.both_clients import values
from tests.waiting import wait_until


def committed(kraft, group):
    return [row["offset"] for row in kraft.api.list_consumer_group_offsets(group)["data"]]


def lose_instances(kraft, group):
    """As a change of the coordinator does."""
    for member in kraft.api.list_consumers(group)["data"]:
        kraft.api.delete_consumer_instance(group, member["client_id"])


def test_a_record_whose_handler_raises_comes_again(kraft, topic):
    kraft.send_many(topic, list("abcde"))
    with pytest.raises(ZeroDivisionError), kraft.consume(topic, group=topic) as records:  # noqa: PT012 - the subject
        assert ["a", "b"] == values(itertools.islice(records, 2))
        raise ZeroDivisionError
    assert [1] == committed(kraft, topic)
    with kraft.consume(topic, group=topic) as records:
        assert ["b", "c"] == values(itertools.islice(records, 2))
    assert ([3], []) == (committed(kraft, topic), kraft.api.list_consumers(topic)["data"])


def test_a_slow_handler_stays_a_member_and_its_record_stays_uncommitted(connect, proxy, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.member.INSTANCE_TIMEOUT_MS", 1_000)
    monkeypatch.setattr("kraft_log.core.member.HEARTBEAT_S", 0.1)
    kraft = connect(proxy.address)
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic) as records:
        assert ["a", "b"] == values(itertools.islice(records, 2))
        wait_until(
            lambda: sum(request.startswith("GET") and "/subscription" in request for request in proxy.requests) > 16
        )
        assert ([1], 1) == (committed(kraft, topic), len(kraft.api.list_consumers(topic)["data"]))
        assert "c" == next(records).text


def test_no_record_is_skipped_after_a_lost_answer_or_a_lost_instance(connect, proxy, topic):
    kraft = connect(proxy.address)
    kraft.send_many(topic, list("ab"))
    proxy.losses += ["POST /consumers", "/subscription", "/records?", "/offsets"]
    with kraft.consume(topic, group=topic) as records:
        assert ["a", "b"] == values(itertools.islice(records, 2))
        kraft.send(topic, "c")
        assert "c" == next(records).text
        lose_instances(kraft, topic)
        kraft.send(topic, "d")
        assert ["c", "d"] == values(itertools.islice(records, 2))
    assert ([], [4]) == (proxy.losses, committed(kraft, topic))


def test_stop_ends_a_waiting_loop_and_a_missing_topic_is_refused(kraft, topic):
    with pytest.raises(Refused, match="does not exist"), kraft.consume("missing", group=topic):
        pass
    with kraft.consume(topic, group=topic) as records:
        threading.Timer(0.05, records.stop).start()
        assert [] == list(records)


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
    assert [("a", True), ("b", False), ("b", True), ("c", True), ("d", True)] == outcomes
    assert (list("abcd"), [4]) == (values(kraft.read(target)), committed(kraft, topic))


def test_records_taken_inside_a_batch_that_raises_are_not_committed(kraft, topic):
    kraft.send_many(topic, list("abc"))
    with kraft.consume(topic, group=topic) as records:
        with pytest.raises(ZeroDivisionError), kraft.atomic(commit=records):  # noqa: PT012 - the block is the subject
            assert ["a", "b"] == values(itertools.islice(records, 2))
            raise ZeroDivisionError
        assert "a" == next(records).text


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
    assert [*range(300)] == sorted(record.json() for record in kraft.read(target))
