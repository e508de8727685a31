"""A partition changes hands between two records (G5), however the application takes and commits its records."""

import contextlib
import threading

import pytest
from confluent_kafka import Consumer

from kraft_log import Message, Record
from tests.python.harness.both_clients import take, values
from tests.waiting import wait_until

COUNT = 10


@pytest.fixture
def topic(kraft_client, kraft_cluster, monkeypatch):
    """Two partitions, each with the numbers below `COUNT`."""
    monkeypatch.setattr("kraft_log.core.consuming.member.HEARTBEAT_S", 0.1)
    name = kraft_cluster.create_topic(partitions=2)
    kraft_client.send_many(name, [Message(n, partition=partition) for partition in (0, 1) for n in range(COUNT)])
    return name


@pytest.fixture
def second_member(kraft_client, topic):
    """A function that starts another member, and waits until `first` knows of it. Both add their records to `done`."""
    records = kraft_client.consume(topic, group=topic)
    threads = []

    def start(first, done):
        def work():
            with records:
                for record in records:
                    done.append(record)

        threads.append(threading.Thread(target=work))
        threads[0].start()
        held = getattr(first, "_twin", first)._member._held
        wait_until(lambda: held.must_release)

    yield start
    records.stop()
    for thread in threads:
        thread.join()


def finish_all(records, done, after_each=lambda: None):
    def has_all():
        if (record := records.poll(0.05)) is not None:
            done.append(record)
        after_each()
        return len({(one.partition, one.offset) for one in done}) == 2 * COUNT

    wait_until(has_all)


def assert_once_and_in_order(done):
    for partition in (0, 1):
        assert [record.offset for record in done if record.partition == partition] == [*range(COUNT)]


def test_a_joining_member_waits_for_the_record_in_hand_and_nothing_comes_twice(kraft, topic, second_member):
    done = []
    with kraft.consume(topic, group=topic) as records:
        done += take(records, 2)
        slow = next(records)
        second_member(records, done)
        assert len(done) == 2
        done.append(slow)
        finish_all(records, done)
    assert_once_and_in_order(done)


def test_poll_gives_a_program_that_commits_by_hand_the_chance_to_commit(kraft, topic, second_member):
    done = []
    with kraft.consume(topic, group=topic, auto_commit=False) as records:
        collected = take(records, 2)
        second_member(records, done)
        assert records.poll(60) is None
        done += collected
        assert records.commit()
        finish_all(records, done, records.commit)
    assert_once_and_in_order(done)


@pytest.mark.long
def test_a_program_that_never_commits_does_not_hold_the_group_up(kraft, topic, second_member, caplog):
    done = []
    with kraft.consume(topic, group=topic, auto_commit=False) as records:
        assert len(take(records, 2 * COUNT)) == 2 * COUNT
        second_member(records, done)
        done.append(next(records))
        finish_all(records, done)
        assert not records.commit()
    assert_once_and_in_order(done)
    assert "will be delivered again" in caplog.text


@pytest.mark.long
def test_an_open_atomic_batch_is_completed_from_the_polled_records(kraft, topic, second_member, kraft_cluster):
    done, target = [], kraft_cluster.create_topic()
    with kraft.consume(topic, group=topic) as records:
        with kraft.atomic(commit=records) as batch:
            done.append(next(records))
            second_member(records, done)
            done.append(next(records))
            batch.send(target, "both")
        finish_all(records, done)
    assert values(kraft.read(target)) == ["both"]
    assert_once_and_in_order(done)


@pytest.mark.long
def test_a_member_that_takes_too_long_is_removed_and_commits_nothing(kraft, topic, second_member, caplog):
    done = []
    with kraft.consume(topic, group=topic, rebalance_timeout_s=2) as records:
        next(records)
        second_member(records, done)
        wait_until(lambda: len(done) == 2 * COUNT)
        assert not records.commit()
    assert_once_and_in_order(done)
    assert "a rebalance has waited 2 s for this member" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_kafka_client_that_joins_waits_for_the_record_in_hand_too(kraft_client, kraft_cluster, topic, protocol):
    done = []
    settings = {"bootstrap.servers": kraft_cluster.bootstrap_servers, "group.id": topic, "group.protocol": protocol}

    def poll_kafka():
        if (message := kafka.poll(0.05)) is not None:
            done.append(Record(partition=message.partition(), offset=message.offset()))

    with kraft_client.consume(topic, group=topic) as records, contextlib.closing(Consumer(settings)) as kafka:
        slow = next(records)
        kafka.subscribe([topic])
        wait_until(lambda: poll_kafka() or records._member._held.must_release)
        for _ in range(20):
            poll_kafka()
        assert done == []
        done.append(slow)
        finish_all(records, done, poll_kafka)
        assert kafka.assignment()
    assert_once_and_in_order(done)
