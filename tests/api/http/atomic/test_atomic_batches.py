"""Atomic batches on three real nodes: all or none (T1), exactly once, offsets with records (T5), outcomes (S15)."""

import asyncio
import itertools
import json
import re
from pathlib import Path

import pytest
import pytest_asyncio

from api.http.atomic.transactional_ids import AT_ONCE, TRANSACTIONAL_IDS
from broker.calls.broker_calls import BrokerCalls
from broker.errors import OutcomeUnknownError
from broker.transactions.calls import AbortTransaction
from tests.api.http.harness.real_groups import C
from tests.api.http.harness.transactional import BATCH, LONG_TIMEOUTS, consumed, entry, refusal, transaction_cluster
from tests.manual.blocks import blocks_of
from tests.programs import skip_without
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")

PAGE = Path(__file__).parents[4] / "docs" / "guides" / "atomic-batches.md"
MOVED = (409, 40908, "not_written")
_numbers = itertools.count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with transaction_cluster(tmp_path_factory.mktemp("atomic")) as made:
        await made.cluster.running_nodes[0].groups.make_topic()
        await until(lambda: all(node.groups.has_topic for node in made.cluster.running_nodes))
        yield made


async def new_topic(api, *leaders, **configs):
    name = f"t{next(_numbers)}"
    await api.replicated(name, [[leader] for leader in leaders], **configs)
    await api.cluster.led(name, len(leaders))
    return name


@pytest_asyncio.fixture(loop_scope="module")
async def out(api):
    return await new_topic(api, 2, 3)


@pytest_asyncio.fixture(loop_scope="module")
async def source(api):
    name = await new_topic(api, 3)
    await api.produce(name, 0, "a", "b", "c")
    return name


@pytest.fixture
def after(monkeypatch):
    """`after(name, then)`: awaits `then(call)` once, between the effect of such a call and its answer."""
    planned, send = {}, BrokerCalls.call

    async def call(self, broker_id, asked, **options):
        answer = await send(self, broker_id, asked, **options)
        is_of_a_request = asyncio.current_task().get_name() != "abort atomic batch"
        if is_of_a_request and (then := planned.pop(type(asked).__name__, None)) is not None:
            await then(asked)
        return answer

    monkeypatch.setattr(BrokerCalls, "call", call)
    yield planned.__setitem__
    assert not planned


@pytest.fixture
def waits_for_older(monkeypatch):
    for module in ("broker.appends.transaction_calls", "api.http.atomic.atomic_batches"):
        monkeypatch.setattr(f"{module}.STABLE_WAIT_MS", 60_000)


def both(topic, value="x"):
    return [entry(topic, value, partition_id=partition) for partition in (0, 1)]


async def values(api, topic):
    return [await api.values(topic, partition) for partition in (0, 1)]


def log_of(api, name, partition=0):
    topic = api.cluster.running_nodes[0].image.topic(name)
    return api.cluster.leader(topic, partition).node.replica(topic.topic_id, partition).log


async def until_ended(api, topic):
    logs = [log_of(api, topic, partition) for partition in (0, 1)]
    await until(lambda: all(0 < log.log_end_offset == log.last_stable_offset for log in logs))


# -- all or none ------------------------------------------------------------------------------------------------------


async def test_each_entry_is_where_the_answer_says_also_in_a_repeat_after_the_topic_has_grown(api, out):
    small = await new_topic(api, 1, max_message_bytes="200", message_timestamp_type="LogAppendTime")
    keys = [{"type": "STRING", "data": str(n)} if n % 3 else None for n in range(24)]
    entries = [entry((out, small)[n % 2], f"{n:050}", key=key) for n, key in enumerate(keys)]
    first = await api.atomic(*entries, writer=out, sequence=0)
    for sent, at in zip(entries, first.body["successes"], strict=True):
        found = (await api.fetch(sent["topic_name"], at["partition_id"], f"offset={at['offset']}")).body["records"][0]
        assert (found["value"], found["timestamp"]) == (sent["value"], at["timestamp"])
    plain = (await api("POST", f"{C}/topics/{out}/records", json={"key": keys[2]})).body
    assert first.body["successes"][2]["partition_id"] == plain["partition_id"]
    assert (await api("PATCH", f"{C}/topics/{out}", json={"partitions_count": 5}, node=2)).status == 200
    again = await api.atomic(*entries, writer=out, sequence=0, node=2)
    assert (again.body["successes"], again.body["duplicate"]) == (first.body["successes"], True)


@pytest.mark.ci
async def test_one_refusal_refuses_all_before_anything_is_written(api, out):
    strict = await new_topic(api, 3, cleanup_policy="compact", max_message_bytes="200")
    twice = consumed(out, 0, 1)
    twice["partitions"] *= 2
    for status, words, wrong, fields in [
        (404, "no partition 2", [entry(out, "", partition_id=2)], {}),
        (400, "__transaction_state", [entry("__transaction_state", "")], {}),
        (413, "max.message.bytes", [entry(strict, "x" * 300)], {}),
        (400, "timestamp", [entry(out, "", timestamp=2**63 - 1)], {}),
        (400, "topic_name", [{}], {}),
        (422, "1000 are allowed", [entry(out, "", partition_id=n) for n in range(1001)], {}),
        (400, '"atomic":true', [], {"atomic": False}),
        (400, "go together", [], {"writer": "w"}),
        (400, "no @", [], {"writer": "w@User:root", "sequence": 1}),
        (400, "must be higher", [], {"offsets": consumed(out, 1, 1)}),
        (400, "name it once", [], {"offsets": twice}),
        (404, "no consumer instance", [], {"offsets": consumed(out, 0, 1)}),
        (400, "key", [entry(strict, "")], {}),
    ]:
        answer = await api.atomic(*both(out), *wrong, **fields)
        assert (answer.status, answer.body["outcome"]) == (status, "not_written"), answer
        assert words in answer.body["message"]
    assert [one["index"] for one in answer.body["record_errors"]] == [2]
    assert log_of(api, out).log_end_offset == 0


async def test_an_empty_batch_uses_up_its_sequence_unless_another_batch_has(api, out):
    assert (await api.atomic(writer=out, sequence=1)).body["duplicate"] is False
    assert (await api.atomic(writer=out, sequence=1, node=2)).body["duplicate"] is True
    assert refusal(await api.atomic(*both(out), writer=out, sequence=1)) == (409, 40907, "not_written")
    assert await values(api, out) == [[], []]
    assert (await api.atomic(*both(out), writer=out, sequence=2)).status == 200
    too_late = await api.atomic(writer=out, sequence=2)
    assert (too_late.status, too_late.body["sequence"]) == (409, 2)
    assert (await api.atomic()).status == 422


async def test_a_failure_in_the_middle_aborts_what_was_written(api, out, after):
    async def fail(_):
        raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")

    after("AppendInTransaction", fail)
    assert refusal(await api.atomic(*both(out))) == (507, 50003, "not_written")
    await until_ended(api, out)
    assert await values(api, out) == [[], []]


@pytest.mark.ci
@pytest.mark.usefixtures("waits_for_older")
async def test_batches_side_by_side_can_be_read_after_their_answers_and_use_few_producers(api, out):
    async def write(value):
        assert (await api.atomic(*both(out, value))).body["is_readable"]
        assert all(value in found for found in await values(api, out))

    await asyncio.gather(*(write(str(n)) for n in range(2 * AT_ONCE)))
    hosts = [node.transactions for node in api.cluster.running_nodes]
    names = [one.transactional_id for host in hosts for one in host.transactions()]
    assert sum(name.startswith("__http.node.1.") for name in names) < 2 * AT_ONCE


@pytest.mark.ci
@pytest.mark.usefixtures("waits_for_older")
async def test_the_answer_waits_for_an_older_transaction_but_not_for_a_long_one(api, out, monkeypatch):
    older = await api.open(out, "older")
    writing = asyncio.ensure_future(api.atomic(*both(out)))
    await until(lambda: log_of(api, out).high_watermark == 3)
    assert not (await asyncio.wait([writing], timeout=0.1))[0]
    await older.end(commits=False)
    assert (await writing).body["is_readable"]
    monkeypatch.setattr("broker.appends.transaction_calls.STABLE_WAIT_MS", 1)
    older = await api.open(out, "older")
    assert not (await api.atomic(*both(out, "y"))).body["is_readable"]
    await older.end(commits=False)
    assert await values(api, out) == [["x", "y"]] * 2


# -- overload (L9) ----------------------------------------------------------------------------------------------------


@pytest.fixture
def one_slot(api, monkeypatch):
    monkeypatch.setattr(api.cluster.members[1].http._app[TRANSACTIONAL_IDS].slots, "count", 1)


@pytest.mark.usefixtures("one_slot")
async def test_a_writers_batch_that_gets_no_slot_is_refused_and_keeps_its_sequence(api, out, after):
    second, refusals = {"writer": f"{out}-2", "sequence": 1}, []

    async def send_second(_):
        refusals.append(refusal(await api.atomic(*both(out, "y"), query={"timeout": 30}, **second)))

    after("AppendInTransaction", send_second)
    await api.atomic(*both(out), writer=out, sequence=1)
    assert refusals == [(429, 42901, "not_written")]
    assert not (await api.atomic(*both(out, "y"), **second)).body["duplicate"]
    assert await values(api, out) == [["x", "y"]] * 2


@pytest.mark.usefixtures("one_slot")
async def test_a_batch_that_waits_for_an_offline_partition_holds_no_slot(api, out, monkeypatch):
    node, is_waiting = api.cluster.members[1].node, asyncio.Event()
    leader_of = node.presumed_leader
    with monkeypatch.context() as offline:
        offline.setattr(
            node,
            "presumed_leader",
            lambda *named: is_waiting.set() if named[1].name == out and named[2] else leader_of(*named),
        )
        waiting = asyncio.create_task(api.atomic(*both(out, "y")))
        await is_waiting.wait()
        assert (await api.atomic(both(out)[0])).status == 200
    assert (await waiting).status == 200
    assert await values(api, out) == [["x", "y"], ["y"]]


@pytest.mark.parametrize(
    ("is_overloaded", "query", "timeout_ms"),
    [(False, {}, 3000), (True, {}, 15_000), (True, {"transaction_timeout": 3000}, 3000)],
)
async def test_overload_extends_only_the_default_timeout(
    api, out, after, monkeypatch, is_overloaded, query, timeout_ms
):
    monkeypatch.setattr(api.cluster.members[1].node.reporter, "is_any_node_overloaded", lambda: is_overloaded)
    after("InitProducer", (calls := asyncio.Queue()).put)
    assert (await api.atomic(*both(out), writer=out, sequence=1, query=query)).status == 200
    assert calls.get_nowait().timeout_ms == timeout_ms


# -- lost answers -----------------------------------------------------------------------------------------------------


async def send_and_disconnect(api, after, step, body):
    _, connection = await asyncio.open_connection("127.0.0.1", api.cluster.members[1].http.port)
    is_cut = asyncio.Event()

    async def disconnect(_):
        connection.close()
        await connection.wait_closed()
        is_cut.set()

    after(step, disconnect)
    text = json.dumps({"atomic": True, **body})
    head = f"POST {BATCH}?transaction_timeout=120000 HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(text)}"
    connection.write(f"{head}\r\n\r\n{text}".encode())
    await is_cut.wait()


@pytest.mark.ci
async def test_a_writer_whose_connection_breaks_after_the_commit_repeats_through_any_node(api, out, after):
    await send_and_disconnect(api, after, "EndTransaction", {"entries": both(out), "writer": out, "sequence": 7})
    for node in (1, 2, 3):
        answer = (await api.atomic(*both(out), writer=out, sequence=7, node=node)).body
        assert (answer["duplicate"], [one["offset"] for one in answer["successes"]]) == (True, [0, 0])
    for sequence, value in ((6, "x"), (7, "other")):
        answer = await api.atomic(*both(out, value), writer=out, sequence=sequence)
        assert (refusal(answer), answer.body["sequence"]) == ((409, 40907, "not_written"), 7)
    assert await values(api, out) == [["x"]] * 2


@pytest.mark.ci
async def test_a_move_whose_connection_breaks_after_the_commit_is_not_made_again(api, source, out, after):
    path, offsets = await api.instance(source), consumed(source, 0, 1)
    await api.poll(path)
    await send_and_disconnect(api, after, "EndTransaction", {"entries": both(out, "a"), "offsets": offsets})
    for node in (1, 2, 3):
        answer = await api.atomic(*both(out, "a"), offsets=offsets, node=node)
        assert (refusal(answer), answer.body["offsets"][0]["offset"]) == (MOVED, 1)
    assert await api.poll(path) == {1: "b", 2: "c"}
    await api("DELETE", path)
    assert refusal(await api.atomic(*both(out, "a"), offsets=offsets)) == MOVED
    await until_ended(api, out)
    assert await values(api, out) == [["a"]] * 2


async def test_a_client_that_disconnects_in_the_middle_leaves_no_open_transaction(api, out, after):
    await send_and_disconnect(api, after, "AppendInTransaction", {"entries": both(out)})
    await until_ended(api, out)
    assert await values(api, out) in ([[], []], [["x"], ["x"]])


@pytest.mark.sampled(2)
@pytest.mark.parametrize("step", ["InitProducer", "CommitConsumed", "AppendInTransaction", "EndTransaction"])
async def test_a_lost_answer_between_brokers_writes_nothing_twice(api, source, after, step):
    async def lose(_):
        raise OutcomeUnknownError(ErrorCode.NETWORK_EXCEPTION, "lost")

    small = await new_topic(api, 2, max_message_bytes="150")  # more batches than a log remembers of a producer
    sent = [f"{n:050}" for n in range(7)]
    await api.instance(source)
    after(step, lose)
    entries = [entry(small, value) for value in sent]
    assert (await api.atomic(*entries, offsets=consumed(source, 0, 3), writer=small, sequence=1)).status == 200
    assert (await api.values(small), await api.committed(source)) == (sent, {(source, 0): 3})


@pytest.mark.ci
async def test_a_repeat_fences_the_attempt_that_it_overtakes_and_a_late_copy_fences_nothing(api, out, after):
    async def repeat(_):
        assert (await api.atomic(*both(out), writer=out, sequence=1, node=2)).status == 200

    after("AppendInTransaction", repeat)
    assert refusal(await api.atomic(*both(out), writer=out, sequence=1)) == (503, 50003, "unknown")
    after("AppendInTransaction", repeat)
    assert (await api.atomic(*both(out, "y"), writer=out, sequence=2)).status == 200
    assert await values(api, out) == [["x", "y"]] * 2


@pytest.mark.ci
async def test_a_writer_notices_a_commit_between_its_check_and_its_start(api, out, after):
    await api.atomic(*both(out), writer=out, sequence=1)
    after("AwaitEnd", lambda _: api.atomic(*both(out, "y"), writer=out, sequence=2, node=2))
    assert (await api.atomic(*both(out, "y"), writer=out, sequence=2)).body["duplicate"]
    assert await values(api, out) == [["x", "y"]] * 2


@pytest.mark.ci
async def test_a_transaction_that_its_coordinator_aborts_is_followed_by_another(api, out, after):
    async def abort(call):
        name = call.transactional_id
        await api.cluster.running_nodes[0].transactions.call_coordinator(name, AbortTransaction(name))

    for value, fields in (("x", {}), ("y", {"writer": out, "sequence": 1})):
        after("AppendInTransaction", abort)
        assert (await api.atomic(entry(out, value, partition_id=0), **fields)).status == 200
    assert (await api.values(out), log_of(api, out).log_end_offset) == (["x", "y"], 8)


@pytest.mark.ci
async def test_the_outcome_at_the_deadline_is_what_the_node_knows(api, out, after, monkeypatch):
    async def expire(_):
        raise TimeoutError

    await api.atomic(*both(out), writer=out, sequence=1)

    async def expire_in_next_step(_):
        after("AwaitEnd", expire)
        monkeypatch.setattr("api.http.atomic.atomic_write.wait_until_stable", lambda *_: asyncio.Event().wait())

    after("EndTransaction", expire_in_next_step)
    assert refusal(await api.atomic(*both(out), writer=out, sequence=2)) == (503, 50003, "written")
    after("EndTransaction", expire)
    assert refusal(await api.atomic(*both(out))) == (503, 50003, "unknown")


# -- offsets ----------------------------------------------------------------------------------------------------------


@pytest.mark.ci
async def test_of_many_batches_for_the_same_records_one_is_written(api, source, out):
    await api.instance(source)
    racing = [api.atomic(*both(out), offsets=consumed(source, 0, 3), node=1 + n % 3) for n in range(6)]
    assert sorted(answer.status for answer in await asyncio.gather(*racing)) == [200] + [409] * 5
    assert await values(api, out) == [["x"]] * 2


@pytest.mark.ci
async def test_a_range_may_skip_markers_and_aborted_or_deleted_records_but_no_others(api, source):
    await api.abort(source, "aborted")
    await api.produce(source, 0, "d")
    path = await api.instance(source)
    assert await api.poll(path) == {0: "a", 1: "b", 2: "c", 5: "d"}
    answer = await api.atomic(offsets=consumed(source, 1, 2))
    assert (refusal(answer), answer.body["offsets"][0]["offset"]) == (MOVED, None)
    assert await api.poll(path, max_records=1) == {0: "a"}
    assert (await api.atomic(offsets=consumed(source, 0, 2))).status == 200
    assert await api.poll(path) == {2: "c", 5: "d"}
    assert refusal(await api.atomic(offsets=consumed(source, 5, 6))) == MOVED
    await api("POST", f"{C}/topics/{source}/partitions/0/records:trim", json={"before_offset": 3})
    assert (await api.atomic(offsets=consumed(source, 5, 6))).status == 200


@pytest.mark.ci
async def test_only_the_owner_of_a_partition_commits_it_and_not_beside_automatic_commits(api, source):
    await api.instance(source, "auto", settings={"auto.commit.enable": True})
    assert (await api.atomic(offsets=consumed(source, 0, 1, "auto"))).status == 400
    await api.instance(source, "alone")
    await api.poll(await api.instance(source, "b", subscribes=True))
    assert refusal(await api.atomic(offsets=consumed(source, 0, 1, "alone"))) == (409, 40905, "not_written")
    await api.instance(source, "a", subscribes=True)  # the range assignor prefers the first name
    assert (await api.atomic(offsets=consumed(source, 0, 1, "a"))).status == 200
    assert refusal(await api.atomic(offsets=consumed(source, 1, 2, "b"))) == (409, 40904, "not_written")


@pytest.mark.ci
async def test_a_batch_waits_for_a_pending_offset(api, source):
    await api.instance(source)
    pending = await api.open(source, offset=2)
    late = await api.atomic(offsets=consumed(source, 0, 1), query=LONG_TIMEOUTS | {"timeout": 100})
    assert refusal(late) == (503, 50003, "unknown")
    await pending.end(commits=False)
    assert (await api.atomic(offsets=consumed(source, 0, 1))).status == 200


# -- the manual -------------------------------------------------------------------------------------------------------


async def test_the_lines_of_the_page_print_what_it_shows(api):
    skip_without("curl")
    # The fixture's three nodes stand in for the node that the page starts.
    lines = "".join(block.text for block in blocks_of(PAGE) if block.text != "kraft up\n").splitlines()
    shown = [line for line in lines if line.startswith("{")]
    script = "\n".join("echo ' shown'" if line in shown else re.sub("^curl", "echo; curl", line) for line in lines)
    script = script.replace("http://127.0.0.1:8082", api.cluster.url(""))
    script = script.replace("records:batch", "records:batch?transaction_timeout=120000")  # see LONG_TIMEOUTS
    shell = await asyncio.create_subprocess_exec(
        "bash", "-ec", f"export no_proxy=127.0.0.1\n{script}", stdout=asyncio.subprocess.PIPE
    )
    printed = re.findall(r"(.*) shown", (await shell.communicate())[0].decode())
    for expected, found in zip(shown, printed, strict=True):
        assert re.fullmatch(".*".join(map(re.escape, expected.split("..."))), found), (expected, found)
    assert await api.values("invoices") == ["two lamps"]
