"""S17: a reader whose topic is recreated raises, or warns and gets every record of the new topic."""

import contextlib

import pytest

from cli.main import run
from cli.records.outputs.printer import Printer
from kraft_log import Message, Refused
from kraft_log.core.consuming.instance import Instance
from tests.python.harness.both_clients import take, values

NEW = [f"new {number}" for number in range(5)]
WARNING = "was deleted and recreated; reading the new topic from its start"


def fill(kraft, topic, count, *, partitions=1):
    kraft.api.delete_topic(topic)
    kraft.create_topic(topic, partitions=partitions)
    kraft.send_many(topic, [Message(f"old {number}", partition=0) for number in range(count)])


def recreate(kraft, topic):
    kraft.api.delete_topic(topic)
    create(kraft, topic)


def create(kraft, topic):
    kraft.create_topic(topic, partitions=1)
    for value in NEW:  # without a producer's state, which belongs to the old topic
        kraft.api.produce_records_batch(topic, {"entries": [{"id": "0", "value": {"type": "STRING", "data": value}}]})


@pytest.mark.parametrize(("start", "is_atomic"), [("latest", False), ("earliest", True)])
def test_a_member_commits_no_old_record_for_the_new_topic(kraft_client, topic, caplog, start, is_atomic):
    kraft = kraft_client
    with kraft.consume(topic, group=topic, start=start) as records:
        kraft.send_many(topic, ["old 0", "old 1"])
        assert values(take(records, 2)) == ["old 0", "old 1"]
        with kraft.atomic(commit=records) if is_atomic else contextlib.nullcontext() as batch:
            recreate(kraft, topic)
        assert not (is_atomic and batch.is_written)
        assert values(records.poll(30) for _ in NEW) == NEW
        records.commit()
    assert caplog.text.count(WARNING) == 1


def test_a_busy_member_outlasts_the_time_without_its_topic(kraft_client, topic, monkeypatch, caplog):
    kraft, join = kraft_client, Instance.join

    async def create_and_join(instance, is_wanted):
        if instance.name is None:  # the worst moment, because the member has just found no topic
            create(kraft, topic)
        await join(instance, is_wanted)

    with kraft.consume(topic, group=topic, start="latest") as records:
        kraft.send(topic, "old")
        assert records.poll(30).text == "old"
        kraft.api.delete_topic(topic)
        monkeypatch.setattr(Instance, "join", create_and_join)
        assert [record and record.text for record in (records.poll(10) for _ in NEW)] == NEW
    assert "was deleted; if it is recreated" in caplog.text


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("old_count", "partitions"), [(2, 1), (9, 1), (2, 3)])
def test_a_reader_with_follow_raises(kraft_client, topic, old_count, partitions):
    fill(kraft_client, topic, old_count, partitions=partitions)
    records = kraft_client.read(topic, follow=True)
    assert len(values(take(records, old_count))) == old_count
    recreate(kraft_client, topic)
    for _ in range(2):
        with pytest.raises(Refused, match="deleted and recreated"):
            next(records)


def test_a_reader_with_an_end_raises(kraft_client, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    fill(kraft_client, topic, 0)
    for number in range(4):
        kraft_client.send(topic, f"old {number}")
    records = kraft_client.read(topic)
    next(records)
    recreate(kraft_client, topic)
    with pytest.raises(Refused, match="deleted and recreated"):
        list(records)


@pytest.fixture
def consume(kraft_client, kraft_cluster, topic, monkeypatch, capfd):
    """Run `kraft consume`, and recreate the topic when it has printed its first records."""
    write, pending = Printer.write, [topic]

    def write_and_recreate(printer, records):
        write(printer, records)
        if pending:
            recreate(kraft_client, pending.pop())

    def consume(*options):
        code = run(["-b", kraft_cluster.http_url, "--timeout", "20", "consume", topic, *options])
        out, err = capfd.readouterr()
        return code, [line for line in out.splitlines() if line.startswith("new")], err

    monkeypatch.setattr(Printer, "write", write_and_recreate)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    return consume


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("old_count", "has_group"), [(2, False), (9, False), (2, True)])
def test_the_command_starts_again(kraft_client, topic, consume, old_count, has_group):
    fill(kraft_client, topic, old_count)
    code, new, err = consume("--from-beginning", "-n", str(old_count + len(NEW)), *(["-g", topic] if has_group else []))
    assert (code, new, err.count(WARNING)) == (0, NEW, 1)


def test_the_command_fails_if_its_range_has_an_end(kraft_client, topic, consume, monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    fill(kraft_client, topic, 3)
    code, new, err = consume("--from-beginning")
    assert (code, new) == (1, [])
    assert "recreated before all records of the range were read" in err
