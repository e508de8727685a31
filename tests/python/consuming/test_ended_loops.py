"""However and whenever a loop ends, no record is skipped, and none is committed before it was handled."""

import contextlib
import itertools
import os
import random
import signal
import sys
import threading

import pytest

from kraft_log import Message

PARTITIONS = 3
RECORDS = 60_000
ENDS = ("stop from a thread", "stop from a signal", "exception from a signal")


class AlarmError(Exception):
    pass


@pytest.fixture
def frequent_switches(monkeypatch):
    """The background work commits all the time, and takes over between any two steps of the loop."""
    monkeypatch.setattr("kraft_log.core.consuming.member.HEARTBEAT_S", 0.001)
    interval_s, handler = sys.getswitchinterval(), signal.getsignal(signal.SIGUSR1)
    sys.setswitchinterval(1e-5)
    yield
    sys.setswitchinterval(interval_s)
    signal.signal(signal.SIGUSR1, handler)


def handle_until_ended(kraft, topic, end, delay_s):
    """Return the records that a loop has handled until something ends it, `delay_s` after its first record."""

    def on_signal(*_):
        if end == "exception from a signal":
            raise AlarmError
        records.stop()

    handled = []
    with contextlib.suppress(AlarmError), kraft.consume(topic, group=topic) as records:
        signal.signal(signal.SIGUSR1, on_signal)
        send_signal = signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1)
        timer = threading.Timer(delay_s, *((records.stop,) if end == "stop from a thread" else send_signal))
        for record in records:
            handled.append((record.partition, record.offset))
            if len(handled) == 1:
                signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])  # the handler must not raise inside `start`
                timer.start()
                signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR1])
    timer.join()
    return handled


@pytest.mark.ci
@pytest.mark.usefixtures("frequent_switches")
@pytest.mark.parametrize("rounds", [15, pytest.param(200, marks=pytest.mark.regression)])
def test_loop_that_signals_and_threads_end_commits_only_handled_records(kraft_client, kraft_cluster, rounds):
    chance, topic = random.Random(rounds), kraft_cluster.create_topic(partitions=PARTITIONS)
    committed, written_count = dict.fromkeys(range(PARTITIONS), 0), 0
    for end in itertools.islice(itertools.cycle(ENDS), rounds):
        missing_count = RECORDS - (written_count - sum(committed.values()))
        kraft_client.send_many(topic, [Message(b"", partition=at % PARTITIONS) for at in range(missing_count)])
        written_count += missing_count
        next_offsets = dict(committed)
        for partition, offset in handle_until_ended(kraft_client, topic, end, chance.uniform(0, 0.01)):
            assert offset == next_offsets[partition], end
            next_offsets[partition] += 1
        rows = kraft_client.api.list_consumer_group_offsets(topic)["data"]
        committed |= {row["partition_id"]: row["offset"] for row in rows}
        uncommitted_counts = [next_offsets[partition] - committed[partition] for partition in committed]
        assert sorted(uncommitted_counts) in ([0, 0, 0], [0, 0, int(end == "exception from a signal")]), end


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_gets_none_of_its_parents_records(kraft_client, topic):
    kraft_client.send_many(topic, list("abc"))
    with kraft_client.consume(topic, group=topic) as records:
        next(records)
        if (child := os.fork()) == 0:
            try:
                next(records)
            except RuntimeError:
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        assert next(records).text == "b"
