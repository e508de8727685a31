"""The pager of `read` and `kraft consume` lets no partition hold up another, and returns only the page that is due."""

import datetime as dt
import json

import msgspec
import pytest

from kraft_log import Message, Refused, Unavailable
from kraft_log.core.consuming.bookmark import Bookmark
from kraft_log.core.consuming.pager import Pager
from kraft_log.core.consuming.read_positions import ReadPositions
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.requester import Requester
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from tests.python.harness.both_clients import take, values


@pytest.fixture
def pair(kraft_client, kraft_cluster):
    """A topic whose two partitions have three records each, in batches of one."""
    topic = kraft_cluster.create_topic(partitions=2)
    for number in range(6):
        kraft_client.send(topic, f"{number % 2}.{number // 2}", partition=number % 2)
    return topic


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    monkeypatch.setattr("kraft_log.core.consuming.pager.FAR_PAGE_BYTES_MAX", 1)


def replace_first_partition(monkeypatch, part, status=None):
    """Let reads of partition 0 get `part`. With `status`, a read of only this partition is refused, as by a node."""
    send = Requester._send

    async def send_and_replace(requester, attempt):
        answer = await send(requester, attempt)
        call = attempt.call
        if status is not None and "/partitions/0/records?" in call.target:
            return Answer(status, {}, json.dumps(part).encode())
        if "records:consume" not in call.target or "offsets" not in json.loads(call.body):
            return answer
        parts = msgspec.msgpack.decode(answer.body)["partition_data_list"]
        parts = [part if found["partition_id"] == 0 else found for found in parts]
        if status is not None and parts == [part]:
            return Answer(status, {}, json.dumps(part).encode())
        return answer._replace(body=msgspec.msgpack.encode({"partition_data_list": parts}))

    monkeypatch.setattr(Requester, "_send", send_and_replace)
    monkeypatch.setattr(BlockingRuntime, "send_early", lambda *_, **__: None)


@pytest.mark.usefixtures("small_pages")
def test_a_partition_without_a_leader_holds_up_no_other(kraft_client, pair, monkeypatch):
    records = kraft_client.read(pair)
    with monkeypatch.context() as patch:
        replace_first_partition(patch, {"partition_id": 0, "error_code": 50003, "message": "no leader"}, 503)
        assert values(take(records, 3)) == ["1.0", "1.1", "1.2"]
    assert values(records) == ["0.0", "0.1", "0.2"]


@pytest.mark.usefixtures("small_pages")
def test_a_partition_without_a_leader_holds_up_no_other_in_a_range_of_time(kraft_client, pair, monkeypatch):
    send = Requester._send
    refused = []

    async def send_or_refuse(requester, attempt):
        if "/partitions/0/" not in attempt.call.target or "until=" not in attempt.call.target:
            return await send(requester, attempt)
        refused.append(attempt)
        return Answer(503, {}, json.dumps({"error_code": 50003, "message": "no leader"}).encode())

    records = kraft_client.read(pair, end=dt.datetime.now(dt.UTC) + dt.timedelta(hours=1))
    with monkeypatch.context() as patch:
        patch.setattr(Requester, "_send", send_or_refuse)
        patch.setattr(BlockingRuntime, "send_early", lambda *_, **__: None)
        assert values(take(records, 3)) == ["1.0", "1.1", "1.2"]
    assert len(refused) == 1
    assert values(records) == ["0.0", "0.1", "0.2"]


def test_damage_is_raised_after_the_other_records_of_its_page(kraft_client, pair, monkeypatch):
    replace_first_partition(monkeypatch, {"partition_id": 0, "error_code": 50002, "message": "damaged"}, 500)
    records = kraft_client.read(pair)
    assert values(take(records, 3)) == ["1.0", "1.1", "1.2"]
    for _ in range(2):
        with pytest.raises(Refused, match="damaged"):
            next(records)


@pytest.mark.ci
def test_a_read_gives_up_on_a_partition_that_no_longer_reaches_its_end(kraft_client, pair, monkeypatch):
    records = kraft_client.read(pair, partition=0)
    replace_first_partition(monkeypatch, {"partition_id": 0, "next_offset": 0, "last_stable_offset": 0})
    monkeypatch.setattr(records._reader._session, "timeout_s", 0)
    with pytest.raises(Unavailable, match="does not reach offset 3 any more"):
        next(records)


@pytest.mark.usefixtures("small_pages")
def test_a_backlog_does_not_hold_up_a_new_record_of_another_partition(kraft_client, pair):
    for number in range(3, 8):
        kraft_client.send(pair, f"0.{number}", partition=0)
    records = kraft_client.read(pair, start={0: 0, 1: 3}, follow=True)
    assert values(take(records, 1)) == ["0.0"]
    kraft_client.send_many(pair, [Message("new", partition=1)])
    assert "new" in values(take(records, 3))


@pytest.mark.usefixtures("small_pages")
def test_x1_a_page_that_was_asked_ahead_is_not_passed_on_for_another_partition(kraft_client, pair):
    positions = ReadPositions()
    for partition in range(2):
        positions.begin(partition, 0, range(3), 3)
    pager = Pager(kraft_client._parts.session, pair, positions, Bookmark(), schema=False)
    found = []
    for partition in (0, 1, 0):
        found += [part.columns.values for part in run(pager.next_page(0, only=partition))]
        run(pager.ask_ahead(1, only=partition))
    assert found == [[b"0.0"], [b"1.0"], [b"0.1"]]
