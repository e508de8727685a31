"""S17: a read from a position gets exactly the records after it, or raises an error that says why it can't."""

import asyncio
import shutil
from pathlib import Path
from subprocess import PIPE

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from api.http.settings import HttpSettings
from kraft_log import AsyncClient, Client, Message, Record, Refused
from kraft_log.core.consuming.bookmark import Bookmark
from metadata.requests import CreateTopicRequest, ElectLeadersRequest
from tests.broker.nodes import leader_on, ready, send
from tests.clusters import RealCluster
from tests.faults.harness.cluster import KRAFT
from tests.python.harness.both_clients import take, values
from tests.waiting import until

TOPIC_ID = "A" * 22


def write(kraft, topic, prefix, counts):
    messages = [Message(f"{prefix}{at}.{n}", partition=at) for at, count in enumerate(counts) for n in range(count)]
    kraft.send_many(topic, messages)
    return sorted(message.value for message in messages)


def grow(kraft, topic, count):
    kraft.api.update_partition_count(topic, {"partitions_count": count})


def position_at_end(kraft, topic, **options):
    records = kraft.read(topic, **options)
    list(records)
    return records.position


@pytest.mark.sampled(1)
@pytest.mark.parametrize("follow", [False, True])
def test_a_read_continues_after_each_record(kraft, topic, follow):
    grow(kraft, topic, 3)
    written = write(kraft, topic, "order ", [2, 0, 2])
    records = kraft.read(topic, follow=follow)
    assert records.position is None
    seen = []
    for _ in written:
        seen += values(take(records, 1))
        assert sorted(seen + values(kraft.read(topic, start=records.position))) == written


@pytest.mark.long
def test_a_position_covers_added_partitions_unless_its_read_chose_some(kraft, topic):
    write(kraft, topic, "old ", [2])
    whole = position_at_end(kraft, topic, start="latest")
    partial = position_at_end(kraft, topic, partition=0)
    grow(kraft, topic, 2)
    new = write(kraft, topic, "new ", [1, 1])
    assert kraft.read(topic, start=whole).position == whole
    assert sorted(values(kraft.read(topic, start=whole))) == new
    assert values(kraft.read(topic, start=whole, partition=0)) == new[:1]
    assert values(kraft.read(topic, start=partial)) == new[:1]
    assert sorted(values(kraft.read(topic, start=partial, other_partitions="earliest"))) == new


@pytest.mark.sampled(1)
def test_a_position_of_a_recreated_topic_is_refused(kraft, topic):
    write(kraft, topic, "old ", [2])
    position = position_at_end(kraft, topic)
    kraft.delete_topic(topic)
    kraft.create_topic(topic, partitions=1)
    kraft.api.produce_records_batch(topic, {"entries": [{"id": str(number)} for number in range(3)]})
    records = kraft.read(topic, start=position)
    for _ in range(2):
        with pytest.raises(Refused, match="was recreated or restored") as raised:
            next(records)
    assert (raised.value.code, records.position) == (40921, position)


@pytest.mark.long
def test_retention_ends_a_position_only_if_it_deletes_unread_records(kraft, topic):
    with kraft.atomic() as batch:  # its marker takes an offset after the last record
        batch.send(topic, "first")
    position = position_at_end(kraft, topic)
    second = kraft.send(topic, "second")
    kraft.api.trim_partition(topic, 0, {"before_offset": second.offset})
    assert values(kraft.read(topic, start=position)) == ["second"]
    kraft.api.trim_partition(topic, 0, {"before_offset": second.offset + 1})
    with pytest.raises(Refused) as raised:
        list(kraft.read(topic, start=position))
    assert raised.value.details["earliest_offset"] == second.offset + 1


@pytest.mark.ci
def test_a_running_read_reports_the_deleted_records_of_an_added_partition(kraft, topic):
    write(kraft, topic, "old ", [1])
    records = kraft.read(topic, follow=True)
    take(records, 1)
    grow(kraft, topic, 2)
    write(kraft, topic, "new ", [0, 10])
    kraft.api.trim_partition(topic, 1, {"before_offset": 5})
    with pytest.raises(Refused) as running:
        next(records)
    with pytest.raises(Refused) as resumed:
        next(kraft.read(topic, start=records.position))
    assert running.value.details["earliest_offset"] == resumed.value.details["earliest_offset"] == 5


@pytest.mark.ci
async def test_a_position_is_refused_after_a_start_from_an_old_copy_but_not_after_a_restart(tmp_path: Path):
    cluster = RealCluster(tmp_path / "cluster", 1, http=HttpSettings())

    async def write_and_read(orders, start):
        async with cluster.running() as node, AsyncClient(cluster.url("")) as kraft:
            await ready(node)
            await kraft.create_topic("t", partitions=1, exist_ok=True)
            await kraft.send_many("t", [Message(str(order), timestamp=4_000_000 + order) for order in orders])
            records = kraft.read("t", start=start)
            return [int(record.text) async for record in records], records.position

    _, position = await write_and_read([1], "earliest")
    shutil.copytree(tmp_path / "cluster", tmp_path / "copy")
    orders, position = await write_and_read([2, 3], position)
    assert orders == [2, 3]
    shutil.rmtree(tmp_path / "cluster")
    shutil.copytree(tmp_path / "copy", tmp_path / "cluster")
    for orders in ([], [4, 5, 6]):
        with pytest.raises(Refused, match="no longer has the record that was read at offset 2"):
            await write_and_read(orders, position)


@pytest.mark.regression
async def test_an_unclean_election_ends_only_the_reads_beyond_its_loss(tmp_path: Path):
    quick = ("broker.session.timeout.ms=2500", "replica.lag.time.max.ms=2500", "min.insync.replicas=1")
    async with RealCluster(tmp_path, 3, quick, http=HttpSettings()) as cluster, AsyncClient(cluster.url("")) as kraft:
        node = cluster.members[1].node
        request = CreateTopicRequest(name="t", replicas_assignments=((2, 3),))
        topic_id = (await node.admin(request, timeout_s=30)).topic_id
        await cluster.led("t", 1)

        async def append(node_id, *texts):
            for text in texts:
                await send(await leader_on(cluster.members[node_id].node, topic_id), text.encode())

        async def read(start):
            records = kraft.read("t", start=start)
            return [record.text async for record in records], records.position

        await append(2, "kept")
        _, before = await read("earliest")
        await cluster.members[3].leave()
        await append(2, "lost")
        _, beyond = await read("latest")  # it names no last record, so only its epoch can tell
        follower = kraft.read("t", follow=True)
        assert [(await anext(follower)).text for _ in range(2)] == ["kept", "lost"]
        command = [KRAFT, "-b", cluster.url(""), "consume", "t", "--from-beginning", "--timeout", "60", "-n", "5"]
        printing = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE)
        assert [await printing.stdout.readline() for _ in range(2)] == [b"kept\n", b"lost\n"]
        await cluster.members[2].stop()
        await ready((await cluster.start_node(3)).node)
        await until(lambda: node.image.brokers[2].fenced and node.image.topic("t").partitions[0].leader == -1)
        await node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
        await append(3, "new 1", "new 2", "new 3")
        printed, notices = await printing.communicate()
        assert printed.decode().splitlines() == ["new 1", "new 2", "new 3"]
        assert b"has lost its records from offset 1 on" in notices
        with pytest.raises(Refused, match="has lost its records from offset 1 on"):
            await read(beyond)
        with pytest.raises(Refused, match="has lost its records from offset 1 on"):
            await asyncio.wait_for(anext(follower), 60)
        for start, count in ((before, 3), ("latest", 0)):
            texts, after = await read(start)
            assert (len(texts), await read(after)) == (count, ([], after))


@settings(max_examples=50)
@given(st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3), st.integers(0, 2)), max_size=5), st.booleans())
def test_a_bookmark_is_always_just_before_the_records_that_are_left(runs, asks_often):
    bookmark = Bookmark.parse(f"{TOPIC_ID}/all/0:0:0,1:0:0,2:0:0.")
    ends = [0, 0, 0]
    page = []
    for partition, count, markers_count in runs:
        records = [Record(partition=partition, offset=ends[partition] + n, timestamp=-1) for n in range(count)]
        ends[partition] += count + markers_count
        bookmark.add(partition, records, ends[partition])
        page += records
    for handed_count in range(0, len(page), 1 if asks_often else 3):
        bookmark.hand_out(len(page) - handed_count)
        offsets = Bookmark.parse(bookmark.text()).offsets
        assert [record for record in page if record.offset >= offsets[record.partition]] == page[handed_count:]
    bookmark.hand_out(0)
    assert list(bookmark.offsets.values()) == ends


def test_a_position_that_was_cut_off_or_is_no_position_is_refused():
    position = f"{TOPIC_ID}/all/0:15:0:14:1700000000000,1:27:3."
    with Client("127.0.0.1:1") as kraft:
        assert kraft.read("orders", start=position).position == position
        for text in ("oldest", "17", f"{position}\n", *(position[:length] for length in range(len(position)))):
            with pytest.raises(ValueError, match="a whole position"):
                kraft.read("orders", start=text)
