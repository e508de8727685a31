"""What HTTP readers see of transactions (T1, T5). Node 2 leads, and node 1 forwards."""

import asyncio
import itertools

import msgspec
import pytest
import pytest_asyncio

from api.http.protocol.media import JSON, JSON_V2, MSGPACK, NDJSON, RECORD_BATCH
from api.http.reads import answer_records
from tests.api.http.harness.real_groups import C
from tests.api.http.harness.transactional import entry, transaction_cluster
from tests.faults.harness.cluster import KRAFT
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

LEVELS = pytest.mark.parametrize(
    ("query", "offsets", "end"),
    [("", [0, 4, 6], 11), ("&isolation=read_uncommitted", [0, 1, 2, 4, 6, 8, 9, 11, 12], 13)],
)
_numbers = itertools.count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """In the topic `mixed` each value is its offset."""
    async with transaction_cluster(tmp_path_factory.mktemp("isolation")) as api:
        await create(api, "mixed")
        await api.produce("mixed", 0, "0")
        await api.abort("mixed", "1", "2")
        await api.atomic(entry("mixed", "4"))
        await api.atomic(entry("mixed", "6"))
        await api.abort("mixed", "8", "9")
        await api.open("mixed", "11")
        await api.produce("mixed", 0, "12")
        yield api


async def create(api, name):
    await api.replicated(name, [[2]])
    await api.cluster.led(name, 1)
    return name


@pytest_asyncio.fixture(loop_scope="module")
async def topic(api):
    return await create(api, f"t{next(_numbers)}")


def offsets_of(records):
    return [record["offset"] for record in records if "event" not in record]


@LEVELS
@pytest.mark.parametrize("node", [1, 2])
async def test_every_way_to_read_has_the_same_records_and_the_same_end(api, query, offsets, end, node):
    async def get(path, accept="application/json"):
        return await api("GET", path + query, headers={"Accept": accept}, node=node)

    v2 = "/topics/mixed/partitions/0"
    fetched = await get(f"{C}{v2}/records?offset=0")
    assert tuple(map(fetched.body.get, ("next_offset", "last_stable_offset", "high_watermark"))) == (end, 11, 13)
    assert fetched.headers["Stream-Up-To-Date"] == "true"
    pulled = await api("POST", f"{C}{v2}/records:consume?timeout=0{query}", json={"from_beginning": True}, node=node)
    for records in (
        fetched.body["records"],
        pulled.body["partition_data_list"][0]["records"],
        msgspec.msgpack.decode((await get(f"{C}{v2}/records?offset=0", MSGPACK)).body)["records"],
        (await get(f"{v2}/records?offset=0", JSON_V2)).body,
        (await get(f"{C}{v2}/records:stream?offset=0&timeout=0", NDJSON)).body,
    ):
        assert offsets_of(records) == offsets
    *found, last = (await get(f"{C}{v2}/records:stream?offset=0&timeout=0&contains=2", NDJSON)).body
    assert offsets_of(found) == [at for at in offsets if at in (2, 12)]
    assert (last["id"], last["remaining_records"]) == (str(end), 0)
    assert (await get(f"{C}{v2}/offset?timestamp={2**60}")).body["offset"] == end
    assert (await get(f"{v2}/offsets?")).body["end_offset"] == end
    assert (await get(f"{C}{v2}/records?offset=latest")).body["next_offset"] == end
    assert (await get(f"{C}{v2}/records?offset=99")).body["latest_offset"] == end


@pytest.mark.sampled(1)
@LEVELS
async def test_the_smallest_fetch_from_any_offset_has_the_next_record(api, query, offsets, end):
    for start in range(end):
        answer = (await api.fetch("mixed", 0, f"offset={start}&max_bytes=1{query}")).body
        while not answer["records"] and answer["next_offset"] < end:  # a busy node ends its search early
            answer = (await api.fetch("mixed", 0, f"offset={answer['next_offset']}&max_bytes=1{query}")).body
        assert offsets_of(answer["records"]) == [at for at in offsets if at >= start][:1]


@pytest.mark.sampled(1)
@LEVELS
async def test_an_instance_commits_the_end_with_its_last_record(api, query, offsets, end):
    path = await api.instance("mixed", str(end), settings={"isolation.level": "read_uncommitted"} if query else None)
    await api("POST", f"{path}/positions/beginning", json={"partitions": [{"topic": "mixed", "partition": 0}]})
    assert list(await api.poll(path, max_records=len(offsets))) == offsets
    await api("POST", f"{path}/offsets")
    assert await api.committed("mixed") == {("mixed", 0): end}


async def test_record_batches_can_be_copied(api, topic):
    data = (await api.fetch("mixed", headers={"Accept": RECORD_BATCH})).body
    await api("POST", f"{C}/topics/{topic}/partitions/0/records", data=data, headers={"Content-Type": RECORD_BATCH})
    assert await api.values(topic) == ["0", "4", "6"]


async def test_a_marker_without_records_is_no_record(api, topic):
    await api.abort(topic)
    assert tuple(map((await api.fetch(topic)).body.get, ("records", "next_offset"))) == ([], 1)


@pytest.mark.ci
async def test_long_polls_sleep_through_aborted_and_open_transactions(api, topic):
    await api.abort(topic, "aborted")
    path, instance = f"{C}/topics/{topic}/partitions/0/records", await api.instance(topic)
    node = api.cluster.members[2].node
    counts = node.replica(node.image.topic(topic).topic_id, 0).counts
    waiting = [
        asyncio.ensure_future(read)
        for read in (
            api.fetch(topic, 0, "offset=0&timeout=60000"),
            api("POST", f"{path}:consume?timeout=60000", json={"from_beginning": True}),
            api("GET", f"{path}:stream?offset=0&max_records=1", headers={"Accept": NDJSON}),
            api("GET", f"{instance}/records?format=string&timeout=60000"),
        )
    ]
    await until(lambda: counts.fetches >= 3 * len(waiting))
    await api.abort(topic, "aborted")
    undecided = await api.open(topic, "wanted")
    fetches = counts.fetches
    assert not (await asyncio.wait(waiting, timeout=0.3))[0]
    assert counts.fetches - fetches < 20 * len(waiting)
    await undecided.end(commits=True)
    for answer in await asyncio.gather(*waiting):
        assert "wanted" in str(answer.body)
        assert "aborted" not in str(answer.body)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("commits", "offsets"), [(True, [1]), (False, [0, 1])])
async def test_an_instance_starts_when_a_pending_offset_is_decided(api, topic, commits, offsets):
    await api.produce(topic, 0, "a", "b")
    path = await api.instance(topic)
    pending = await api.open(topic, offset=1)
    assert await api.poll(path, timeout=0) == {}
    polled, _ = await asyncio.gather(api.poll(path), pending.end(commits=commits))
    assert list(polled) == offsets


async def test_the_states_of_transactions_are_shown_as_json(api):
    partition = api.cluster.running_nodes[0].transactions.partition_of("mixed")
    records = (await api.fetch("__transaction_state", partition, "format=decoded")).body["records"]
    *_, last = (one["value"]["data"] for one in records if one["key"]["data"] == {"transactional_id": "mixed"})
    assert (last["state"], last["partitions"]) == ("Ongoing", [{"topic": "mixed", "partition": 0}])


@pytest.mark.parametrize(
    ("options", "printed"),
    [
        ("-o -2", "4 6"),
        pytest.param("--from-beginning", "0 4 6", marks=pytest.mark.long),
        pytest.param("-o -5", "0 4 6", marks=pytest.mark.long),
        pytest.param("-o -3 --isolation read_uncommitted", "9 11 12", marks=pytest.mark.long),
        pytest.param("-g a --from-beginning -n 3", "0 4 6", marks=pytest.mark.long),
        pytest.param("-g b --from-beginning -n 3 --isolation read_uncommitted", "0 1 2", marks=pytest.mark.long),
    ],
)
async def test_kraft_consume_counts_records_and_ends_before_an_open_transaction(api, options, printed):
    command = [KRAFT, "-b", api.cluster.url(""), "consume", "mixed", *options.split()]
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    assert ((await process.communicate())[0].decode().split(), process.returncode) == (printed.split(), 0)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("isolation", ["read_committed", "read_uncommitted"])
async def test_a_compiled_node_gives_the_same_answers(api, monkeypatch, isolation):
    """The node's one pass runs as Python here. `test_column_pass.py` compares both ways for all kinds of batches."""
    partition = "/topics/mixed/partitions/0"
    records, stream = f"{C}{partition}/records", f"{C}{partition}/records:stream?offset=0&timeout=0"
    reads = [
        *[("GET", f"{records}?offset={offset}&max_records=2", JSON) for offset in range(11)],
        *[("GET", f"{records}?format={form}", JSON) for form in ("json", "binary", "schema", "decoded")],
        *[("GET", f"{records}?max_bytes=150", accept) for accept in (NDJSON, MSGPACK)],
        *[("GET", f"{partition}/records?offset=1", accept) for accept in (JSON_V2, MSGPACK)],
        *[("POST", f"{records}:consume?timeout=0", accept) for accept in (JSON, MSGPACK)],
        *[("GET", f"{stream}{more}", NDJSON) for more in ("", "&max_records=2", "&format=schema", "&contains=4")],
    ]
    answers = {}
    for is_compiled in (False, True):
        monkeypatch.setattr(answer_records, "IS_COMPILED", is_compiled)
        answers[is_compiled] = []
        for method, path, accept in reads:
            body = {"from_beginning": True} if method == "POST" else None
            found = await api(method, f"{path}&isolation={isolation}", json=body, headers={"Accept": accept})
            assert found.status == 200, (path, found)
            answers[is_compiled].append((found.body, found.headers.get("Stream-Next-Offset")))
    assert answers[True] == answers[False]


async def test_a_read_of_several_partitions_is_in_messagepack_only_for_a_client_that_prefers_it(api):
    async def consume(accept, query=""):
        path = f"{C}/topics/mixed/partitions/-/records:consume{query}"
        return await api("POST", path, json={"from_beginning": True}, headers={"Accept": accept})

    [part] = msgspec.msgpack.decode((await consume(f"{MSGPACK}, {JSON}")).body)["partition_data_list"]
    assert ([record["value"] for record in part["records"]], part["next_offset"]) == ([b"0", b"4", b"6"], 11)
    for accept, query in ((f"{JSON}, {MSGPACK}", ""), ("text/plain", ""), (MSGPACK, "?format=binary")):
        assert (await consume(accept, query)).headers["Content-Type"] == JSON
