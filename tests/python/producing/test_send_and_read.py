"""Both clients write each record once and in order, read it back, and say exactly what a failure has left."""

import dataclasses
import datetime as dt
import json
import math
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import msgspec
import pydantic
import pytest

from kraft_log import Message, OutcomeUnknown, Progress, Refused, Retry, Unavailable
from kraft_log.core.partitioner import partition_for_key
from tests.cli.harness.closed_port import closed_port
from tests.python.harness.both_clients import values

NOW_MS = int(dt.datetime.now(dt.UTC).timestamp()) * 1000
ORDER_SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}


@dataclasses.dataclass
class Order:
    id: int


class Payment(pydantic.BaseModel):
    paid_on: dt.date = pydantic.Field(alias="paidOn")


def test_values_keys_and_headers_come_back_as_bytes(kraft, topic):
    payment = Payment(paidOn=dt.date(2026, 1, 2))
    sent = [b"\xff\0", "grüße", None, "", {"id": 1}, Order(2), payment, [payment], 0]
    assert kraft.send_many(topic, sent) == len(sent)
    receipt = kraft.send(
        topic, bytearray(b"x"), key=7, headers={"trace": "7", "raw": b"\xff", "null": None}, timestamp=NOW_MS
    )
    *records, last = kraft.read(topic)
    paid = b'{"paidOn":"2026-01-02"}'
    stored = [b"\xff\0", "grüße".encode(), None, b"", b'{"id":1}', b'{"id":2}', paid, b"[%b]" % paid, b"0"]
    assert [record.value for record in records] == stored
    assert (records[2].json(), records[5].json(Order), records[6].json(Payment)) == (None, Order(2), payment)
    assert receipt == (last.topic, last.partition, last.offset) == (topic, 0, 9)
    assert (last.key, last.headers, last.timestamp) == (b"7", {"trace": b"7", "raw": b"\xff", "null": None}, NOW_MS)
    with pytest.raises(ValueError, match="offset 1 of"):
        records[1].json()


def test_a_message_is_written_with_its_own_fields_unless_the_call_replaces_them(kraft, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=2)
    message = Message("tea", key="alice", headers={"trace": "7"}, partition=1, timestamp=NOW_MS)
    kraft.send(topic, message)
    kraft.send(topic, message, key="bob", headers={})
    with kraft.atomic() as batch:
        batch.send(topic, message)
    alice, bob = (1, b"alice", b"tea", {"trace": b"7"}, NOW_MS), (1, b"bob", b"tea", {}, NOW_MS)
    assert [(r.partition, r.key, r.value, r.headers, r.timestamp) for r in kraft.read(topic)] == [alice, bob, alice]


def test_records_that_were_read_are_written_as_copies(kraft, kraft_cluster):
    source, copy = kraft_cluster.create_topic(partitions=3), kraft_cluster.create_topic()
    kraft.send(source, None, key="gone", partition=2, timestamp=NOW_MS)
    twice = [{"name": "via", "value": "YQ=="}, {"name": "via", "value": "Yg=="}]
    kraft.api.produce_record(source, {"partition_id": 2, "value": {"type": "STRING", "data": "tea"}, "headers": twice})
    records = list(kraft.read(source))
    kraft.send_many(copy, iter(records))
    kraft.send(copy, records[1])
    kraft.send_many(copy, [Message(records[1], key="other")])
    expected = [*records, records[1], msgspec.structs.replace(records[1], key=b"other")]
    assert len(records[1].all_headers) == 2
    assert [(r.key, r.value, r.all_headers, r.timestamp) for r in kraft.read(copy)] == [
        (r.key, r.value, r.all_headers, r.timestamp) for r in expected
    ]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("key", [uuid.UUID(int=7), dt.date(2026, 1, 2)], ids=lambda key: type(key).__name__)
def test_a_key_that_gets_quotes_keeps_them_and_the_warning_says_what_to_write(kraft, topic, key):
    with pytest.warns(UserWarning, match=rf"{type(key).__name__} is written as JSON.*key=str\(key\)") as caught:
        kraft.send(topic, "tea", key=key)
    assert "/kraft_log/" not in caught[0].filename
    kraft.send(topic, "tea", key=msgspec.json.encode(key))
    assert [record.key for record in kraft.read(topic)] == [f'"{key}"'.encode()] * 2


def test_a_mistake_is_refused_and_writes_nothing(kraft, topic):
    for mistake, error, text in [
        (lambda: kraft.send("", "tea"), Refused, "a name is empty"),
        (lambda: list(kraft.read("")), Refused, "a name is empty"),
        (lambda: kraft.api.get_topic(""), Refused, "a name is empty"),  # its path would be that of the list of topics
        (lambda: kraft.send({"id": 1}, topic), TypeError, "name of the topic"),
        (lambda: kraft.send_many(None, ["tea"]), TypeError, "name of the topic"),
        (lambda: kraft.send(topic, [Message("tea")]), TypeError, "pass it to send_many"),
        (lambda: kraft.send(topic, "tea", headers=[("trace", b"7")]), TypeError, "headers must be a dict"),
        (lambda: Retry(60), TypeError, r"write Retry\(delay_s=SECONDS\)"),
        (lambda: Retry(dt.timedelta(minutes=1)), TypeError, r"write Retry\(delay_s=SECONDS\)"),
        (lambda: Retry(delay_s="1m"), TypeError, "a number of seconds"),
    ]:
        with pytest.raises(error, match=text):
            mistake()
    assert list(kraft.read(topic)) == []
    assert Retry(delay_s=Decimal("1.5")).delay_s == 1.5


@pytest.mark.sampled(1)
def test_a_key_has_kafkas_partition_and_keeps_its_order(kraft, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=5)
    kraft.send_many(topic, (Message(number, key="k" * (number % 23)) for number in range(12_000)))
    by_key = {}
    for record in kraft.read(topic):
        assert record.partition == partition_for_key(record.key, 5)
        by_key.setdefault(len(record.key), []).append(record.json())
    assert by_key == {length: list(range(length, 12_000, 23)) for length in range(23)}


@pytest.mark.sampled(1)
def test_concurrent_sends_share_requests_and_a_bad_record_fails_alone(connect, proxy, kraft_cluster):
    kraft, topic = connect(proxy.address), kraft_cluster.create_topic(configs={"max.message.bytes": 10_000})
    with ThreadPoolExecutor(32) as threads:
        sends = [threads.submit(kraft.send, topic, "x" * 20_000 if number == 100 else number) for number in range(200)]
    assert sends.pop(100).exception().status == 413
    stored = {record.offset: record.json() for record in kraft.read(topic)}
    assert [stored.pop(send.result().offset) for send in sends] == [*range(100), *range(101, 200)]
    assert not stored
    assert sum("POST" in request for request in proxy.requests) < 150


def test_a_send_is_written_once_over_lost_answers_and_refusals(connect, proxy, topic, kraft_cluster):
    kraft = connect(proxy.address)
    proxy.losses += ["/producers", "/records", "/records", "/records"]
    assert kraft.send(topic, "a").offset == 0
    kraft_cluster.fail_next("produce", "NOT_ENOUGH_REPLICAS", times=2)
    assert kraft.send(topic, "b").offset == 1
    assert (proxy.losses, values(kraft.read(topic))) == ([], ["a", "b"])


@pytest.mark.sampled(1)
def test_after_an_unknown_outcome_the_next_record_is_not_taken_for_a_repetition(connect, proxy, topic):
    kraft = connect(proxy.address, timeout_s=2)
    kraft.send(topic, "a")
    proxy.losses += ["/records"] * 1000
    with pytest.raises(OutcomeUnknown) as failure:
        kraft.send_many(topic, ["b", "c"])
    assert failure.value.progress == Progress(0, (), (0, 1))
    proxy.losses.clear()
    kraft.send_many(topic, ["d", "e"])
    assert values(kraft.read(topic)) == list("abcde")


def test_a_failed_send_many_says_what_is_written(kraft, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=2, configs={"max.message.bytes": 1_000})
    texts = ["a" * 600, "b", "c" * 600, "d" * 2_000, "e", "f"]
    with pytest.raises(Refused) as failure:
        kraft.send_many(topic, [Message(text, partition=int(text in "be")) for text in texts])
    assert failure.value.progress == Progress(3, (4,), ())
    assert sorted(text[0] for text in values(kraft.read(topic))) == list("abce")


def test_what_came_before_a_bad_message_is_written(kraft, topic):
    with pytest.raises(TypeError, match="has written the 2 messages"):
        kraft.send_many(topic, ["a", "b", object(), "c"])
    with pytest.raises(TypeError, match="use send"):
        kraft.send_many(topic, {"id": 1})
    assert values(kraft.read(topic)) == ["a", "b"]


def test_errors_say_whether_to_try_again(kraft, connect, topic):
    with pytest.raises(Refused, match="does not exist") as missing:
        kraft.send("missing", "x")
    assert missing.value.code == 40401
    with pytest.raises(Refused, match="no partition 3"):
        kraft.send(topic, "x", partition=3)
    with pytest.raises(Refused, match="exists"):
        kraft.create_topic(topic)
    kraft.create_topic(topic, partitions=9, exist_ok=True)
    with pytest.raises(Refused, match="nonsense"):
        kraft.create_topic("other", configs={"nonsense": 1}, exist_ok=True)
    with pytest.raises(Unavailable, match="connection refused"):
        connect(f"127.0.0.1:{closed_port()}").send(topic, "x")


def test_a_request_that_is_not_repeatable_is_sent_once(connect, proxy, kraft_cluster):
    kraft, topic = connect(proxy.address, timeout_s=math.inf), kraft_cluster.create_topic()
    proxy.losses += ["GET /v3/clusters/-/topics", "DELETE"]
    assert kraft.api.get_topic(topic)["partitions_count"] == 1
    with pytest.raises(OutcomeUnknown, match="may have carried out"):
        kraft.api.delete_topic(topic)
    assert sum(request.startswith("DELETE") for request in proxy.requests) == 1


def test_a_list_has_all_its_pages(kraft, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=5)
    assert [row["partition_id"] for row in kraft.api.list_all_partitions(topic=topic, limit=2)["data"]] == [*range(5)]
    assert len(kraft.api.using(first_page=True).list_all_partitions(topic=topic, limit=2)["data"]) == 2


def test_a_read_starts_where_it_is_asked_to_and_ends_at_the_end_that_it_met(kraft, topic):
    assert list(kraft.read(topic)) == []
    kraft.send_many(topic, [Message(letter, timestamp=NOW_MS + 1000 * index) for index, letter in enumerate("abc")])
    second = dt.datetime.fromtimestamp(NOW_MS / 1000 + 0.5, dt.UTC)
    for start in (1, {0: 1}, second):
        assert values(kraft.read(topic, start=start)) == ["b", "c"]
    assert list(kraft.read(topic, start="latest")) == list(kraft.read(topic, start=3)) == []
    with pytest.raises(Refused) as beyond:
        list(kraft.read(topic, start=9))
    assert beyond.value.details["latest_offset"] == 3
    records = kraft.read(topic)
    assert next(records).text == "a"
    kraft.send(topic, "d")
    assert values(records) == ["b", "c"]


def test_a_following_read_gets_new_records(kraft, topic):
    kraft.send(topic, b"\xff", headers={"h": "1"})
    records = kraft.read(topic, follow=True)
    assert next(kraft.read(topic)) == next(records)
    kraft.send(topic, "b")
    assert next(records).text == "b"


def test_a_batch_is_written_once_or_not_at_all(connect, proxy, topic, kraft_cluster):
    kraft, other = connect(proxy.address), kraft_cluster.create_topic()
    with pytest.raises(ZeroDivisionError), kraft.atomic() as batch:  # noqa: PT012 - the block is the subject
        batch.send(topic, "never")
        raise ZeroDivisionError
    with pytest.raises(Refused), kraft.atomic() as batch:  # noqa: PT012 - as above
        batch.send(topic, "never")
        batch.send("missing", "never")
    proxy.losses.append("records:batch")
    with kraft.atomic() as batch:
        batch.send(topic, "a", key="k", headers={"h": None})
        batch.send(other, None)
    assert batch.receipts == [(topic, 0, 0), (other, 0, 0)]
    assert [(record.key, record.value, record.headers) for record in kraft.read(topic)] == [(b"k", b"a", {"h": None})]
    assert [record.value for record in kraft.read(other)] == [None]


@pytest.mark.sampled(1)
def test_a_node_encodes_and_decodes_by_the_topics_schema(kraft, topic):
    kraft.api.register_schema(f"{topic}-value", {"schema": json.dumps(ORDER_SCHEMA)})
    kraft.send(topic, Order(1), schema=True)
    with pytest.raises(Refused, match="does not fit the schema"):
        kraft.send(topic, {"id": "two"}, schema=True)
    kraft.send_many(topic, [{"id": 2}], schema=True)
    with kraft.atomic() as batch:
        batch.send(topic, Order(3), schema=True)
    assert [record.json(Order) for record in kraft.read(topic, schema=True)] == [Order(1), Order(2), Order(3)]
    assert {record.value[0] for record in kraft.read(topic)} == {0}
    with kraft.consume(topic, group=topic, schema=True) as records:
        assert next(records).json() == {"id": 1}
    jobs = []
    kraft.work(topic, lambda job: jobs.append(job.json()["id"]), group=f"{topic}-queue", drain=True, schema=True)
    assert jobs == [1, 2, 3]


@pytest.mark.sampled(1)
def test_a_read_from_offsets_reads_the_other_partitions_or_warns_of_them(kraft, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=3)
    kraft.send_many(topic, [Message(text, partition=int(text[0])) for text in ("0a", "0b", "2a")])

    def read(start, **more):
        return sorted(values(kraft.read(topic, start=start, **more)))

    assert read({0: 1}, other_partitions="earliest") == ["0b", "2a"]
    assert read({}, other_partitions="earliest") == ["0a", "0b", "2a"]
    assert read({0: 1}, other_partitions="latest") == read({0: 1}, other_partitions="skip") == ["0b"]
    assert read({0: 1}, partition=0) == read({0: 1, 1: 0, 2: 1}) == ["0b"]
    with pytest.warns(UserWarning, match="no offset for them: 1, 2"):
        assert read({0: 1}) == ["0b"]
    for start, others in (({}, "skip"), ("latest", "earliest"), ({0: 1}, "first")):
        with pytest.raises(ValueError, match="other_partitions"):
            read(start, other_partitions=others)


def test_a_following_read_from_offsets_notices_added_partitions(kraft_client, topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.requests.session.TOPIC_AGE_S", 0)
    kraft_client.send(topic, "a")
    whole, part = (kraft_client.read(topic, start={0: 0}, other_partitions=to, follow=True) for to in ("latest", None))
    assert next(whole).text == next(part).text == "a"
    kraft_client.api.update_partition_count(topic, {"partitions_count": 2})
    kraft_client.send(topic, "added", partition=1)
    assert next(whole).text == "added"
    kraft_client.send(topic, "b", partition=0)
    with pytest.warns(UserWarning, match="no offset for them: 1"):
        assert next(part).text == "b"


def test_small_request_leaves_in_one_write(kraft_client, topic, monkeypatch):
    writes, send = [], socket.socket.send
    monkeypatch.setattr(socket.socket, "send", lambda self, data: writes.append(bytes(data)) or send(self, data))
    kraft_client.send(topic, "a small value")
    assert [write[:4] for write in writes if b"a small value" in write] == [b"POST"]


@pytest.mark.parametrize("field", ["timestamp", "partition"])
def test_a_timestamp_or_partition_that_is_no_whole_number_is_refused(kraft_client, topic, field):
    """`time.time()` is the usual mistake: as milliseconds it lies in 1970, so retention would delete the record."""
    for number in (1_800_000_000.5, 0.0, False, "0", -1, 2**63):
        with pytest.raises(ValueError, match=f"{field} must be a whole number from 0"):
            kraft_client.send(topic, "x", **{field: number})
    assert list(kraft_client.read(topic)) == []


def test_messages_that_share_a_dict_of_headers_get_what_it_held_at_their_time(kraft_client, topic):
    def messages():
        headers = {"a": "x"}
        for change in ({}, {}, {}, {"a": "y"}, {"a": 1}, {"a": True}, {"a": (items := [])}, {}):
            headers.update(change)
            yield Message("v", headers=headers)
        items.append(1)
        yield Message("v", headers=headers)
        yield Message("v", "key")

    kraft_client.send_many(topic, messages())
    found = [record.headers.get("a") for record in kraft_client.read(topic)]
    assert found == [b"x", b"x", b"x", b"y", b"1", b"true", b"[]", b"[]", b"[1]", None]
