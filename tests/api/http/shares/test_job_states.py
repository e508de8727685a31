"""An operator can see what has become of each job, with the route and with the commands."""

import asyncio
import time

import pytest
import pytest_asyncio

from api.http.shares import dead_letters
from broker.shares.leader import ShareLeader
from broker.transactions.calls import AwaitEnd, EndTransaction
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.cli.jobs.workers import KRAFT
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOUR_MS = 3_600_000
LONG_TEXT = "x" + "ä" * 1000


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000"]
    async with group_cluster(tmp_path_factory.mktemp("states"), size=3, replicas=1, settings=settings) as api:
        yield api


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def queue(nodes):
    """Partition 0 has a job in each state, and partition 1 has the job that has run longest."""
    queue = await HttpQueue(nodes).create(partitions=2, share_delivery_count_limit=2)
    await queue.produce("hangs", partition=1)
    await queue.acquire(lock_ms=HOUR_MS, timeout=60_000, headers={"User-Agent": "mailer"})
    await queue.produce("done", LONG_TEXT, "later", "soon", "last", "new")
    done, dead, later, soon, last = await queue.acquire(5, timeout=60_000)
    await queue.acknowledge("accept", [done])
    await queue.acknowledge("reject", [dead], reason="no address")
    for job, delay_ms in (later, 2 * HOUR_MS), (soon, HOUR_MS), (last, 0):
        await queue.acknowledge("release", [job], delay_ms=delay_ms, reason="\x1b[2Jbusy")
    await queue.described(dead_count=1)
    return queue


async def listed(queue, status=200, **query):
    answer = await queue.api("GET", f"{queue.path}/jobs", params=query, node=2)
    assert answer.status == status, answer
    return answer.body


async def found(queue, offset):
    (job,) = (await listed(queue, partition=0, offset=offset))["jobs"]
    return job


async def test_the_list_has_running_jobs_first_and_delayed_jobs_by_their_next_try(queue):
    running, waiting, soon, later = (await listed(queue))["jobs"]
    assert (running["partition_id"], running["state"], running["worker"]) == (1, "running", "mailer at 127.0.0.1")
    assert (waiting["state"], waiting["delivery_count"]) == ("waiting", 1)
    assert "idle worker" in waiting["note"]
    assert HOUR_MS / 2 < soon["next_try_ms"] <= HOUR_MS < later["next_try_ms"]
    first = await listed(queue, state="delayed", limit=1)
    assert ([job["offset"] for job in first["jobs"]], first["total_count"]) == ([3], 2)


async def test_each_record_has_a_state(queue):
    states = [await found(queue, offset) for offset in range(7)]
    expected = ["finished", "dead", "delayed", "delayed", "waiting", "waiting", "unwritten"]
    assert [job["state"] for job in states] == expected
    assert states[1]["reason"] == "no address"
    assert "behind offset 4" in states[5]["note"]
    assert "2 partitions" in (await listed(queue, 400, offset=0))["message"]
    assert "'other'" in (await listed(queue, 404, topic="other"))["message"]


async def test_a_job_whose_letter_is_not_found_is_not_called_finished(queue, monkeypatch):
    monkeypatch.setattr(dead_letters, "WORK_S", -1)
    assert (await found(queue, 1))["state"] == "dead"


async def test_a_leader_that_does_not_answer_is_named(queue, monkeypatch):
    async def refuse(*_):
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "not now")

    monkeypatch.setattr(ShareLeader, "list_jobs", refuse)
    assert (await listed(queue, partition=1))["unanswered"] == [f"{queue.name}-1"]


@pytest.mark.ci
async def test_a_record_of_an_open_or_aborted_transaction_says_so(nodes):
    queue, transactions = await HttpQueue(nodes).create(), await Transactions(nodes.cluster).start()
    producer = await transactions.begin("aborted", queue.name)
    await queue.acquire()
    await queue.described(lag=1)
    assert "still open" in (await found(queue, 0))["note"]
    await transactions.ask(
        EndTransaction(transactional_id="aborted", producer=producer, commits=False, raises_epoch=True)
    )
    await transactions.ask(AwaitEnd("aborted"))
    assert (await found(queue, 0))["state"] == "gone"


async def test_a_letter_shows_the_beginning_of_its_value_and_when_its_job_failed(queue):
    (letter,) = (await queue.api("GET", f"{queue.path}/dead-letters")).body["letters"]
    assert (letter["key"], letter["value"]) == (None, {"type": "STRING", "data": LONG_TEXT[:256], "size": 2001})
    assert abs(time.time() * 1000 - letter["failure_timestamp"]) < HOUR_MS


@pytest.mark.ci
async def test_a_letter_that_is_written_late_still_names_its_worker(nodes):
    queue = await HttpQueue(nodes).create("a")
    held = await queue.acquire(timeout=60_000)
    await queue.configure(errors_deadletterqueue_topic_name="dlq.missing")
    await queue.acknowledge("reject", held)
    await queue.described(dying_count=1)
    assert (await found(queue, 0))["state"] == "dying"
    await queue.configure(errors_deadletterqueue_topic_name=f"dlq.{queue.name}")
    await queue.described(dead_count=1)
    assert (await found(queue, 0))["worker"].endswith(" at 127.0.0.1")


@pytest.mark.parametrize("kind", ["consumer", "share"])
async def test_the_lists_of_groups_have_workers_and_dead_letters(queue, kind):
    for node in 1, 2:
        rows = (await queue.api("GET", f"{C}/{kind}-groups", node=node)).body["data"]
        (row,) = (row for row in rows if row[f"{kind}_group_id"] == queue.name)
        assert row["workers_count"] > 0
        assert row["dead_count"] == 1


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("jobs {}", r"delayed 1 of 2 - in 5"),
        *(
            pytest.param(*case, marks=pytest.mark.long)
            for case in (
                ("jobs {} --state waiting", r"\x1b[2Jbusy"),
                ("jobs {} -p 0 -o 1", "`kraft group retry {} 0`"),
                ("retry {} --dry-run", "no address xää"),
                ("list --state stable", "{} STABLE"),
                ("describe {} --members", "mailer 127.0.0.1 1"),
            )
        ),
    ],
)
async def test_the_commands_show_it(queue, words, expected):
    server = f"127.0.0.1:{queue.api.cluster.nodes[0].http.port}"
    pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.STDOUT}
    process = await asyncio.create_subprocess_exec(
        KRAFT, "-b", server, "group", *words.format(queue.name).split(), **pipes
    )
    assert expected.format(queue.name) in " ".join((await process.communicate())[0].decode().split())


@pytest.mark.ci
async def test_a_dead_letter_has_the_end_of_the_traceback_of_its_last_delivery_only(nodes, monkeypatch):
    for node in nodes.cluster.running_nodes:
        monkeypatch.setattr(node.shares.context.tracebacks, "_count_max", 2)
    queue = await HttpQueue(nodes).create(*"abcde", share_delivery_count_limit=2, share_retry_delays_ms=0)
    response = (await queue.ask(5, timeout=60_000)).body
    assert response["traceback_bytes_max"] == 8192
    retried, rejected, *many = response["records"]
    await queue.acknowledge("reject", many, traceback="only the last two fit")
    await queue.described(dead_count=3)
    await queue.acknowledge("release", [retried], traceback="of the first delivery")
    await queue.acknowledge("reject", [rejected], traceback="ä" * 9_000 + "\nKeyError")
    await queue.acknowledge("release", await queue.acquire(timeout=60_000))
    await queue.described(dead_count=5)
    expected = [None, "ä" * 4_091 + "\nKeyError", None, *["only the last two fit"] * 2]
    assert [(await found(queue, offset))["dead_letter"]["traceback"] for offset in range(5)] == expected
    assert not any(node.shares.context.tracebacks._texts for node in nodes.cluster.running_nodes)


async def test_a_dead_letter_without_its_record_has_no_traceback(nodes):
    queue = await HttpQueue(nodes).create("secret", errors_deadletterqueue_copy_record_enable="false")
    response = (await queue.ask(timeout=60_000)).body
    assert response["traceback_bytes_max"] == 0
    await queue.acknowledge("reject", response["records"], traceback="KeyError: secret")
    await queue.described(dead_count=1)
    assert (await found(queue, 0))["dead_letter"]["traceback"] is None
