"""Cancelled jobs keep their dead letters through a seek, a trim or a deletion, or each lost one is reported (Q2)."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio
from structlog.testing import capture_logs

from broker.shares import letter_writer
from tests.api.http.harness.queues import HttpQueue, run_command
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")
JOBS_COUNT = 6


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("letters"), size=1, replicas=1) as api:
        yield api


class Letters:
    """Lets a test decide when dead letters are written. Each batch has two."""

    def __init__(self, monkeypatch):
        self.delay_s = 0.0
        self.is_refused = False
        self.is_sending = False
        send_letters = letter_writer.send_letters

        async def send_slowly(*arguments, **options):
            self.is_sending = True
            await asyncio.sleep(self.delay_s)  # sleeps: a slow disk
            if self.is_refused:
                raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "no leader")
            return await send_letters(*arguments, **options)

        monkeypatch.setattr(letter_writer, "send_letters", send_slowly)
        monkeypatch.setattr(letter_writer, "LETTERS_MAX", 2)
        monkeypatch.setattr(letter_writer, "COPY_PAUSE_S", 0.02)


@pytest.fixture
def letters(monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    for module in ("coordinator_driver", "leader"):
        monkeypatch.setattr(f"broker.shares.{module}.LETTERS_WAIT_S", 60)
    return Letters(monkeypatch)


async def with_waiting_jobs(nodes):
    queue = await HttpQueue(nodes).create(share_order="key")
    await queue.produce_keyed(*(f"a{number}" for number in range(JOBS_COUNT)))
    await queue.acknowledge("release", await queue.acquire(timeout=30_000), delay_ms=3_600_000)
    return queue


async def with_cancelled_jobs(nodes):
    queue = await with_waiting_jobs(nodes)
    key = {"topic_name": queue.name, "partition_id": 0, "key": "a", "end_offset": JOBS_COUNT}
    assert (await nodes("POST", f"{queue.path}/jobs:cancel-key", json=key)).body["cancelled_count"] == JOBS_COUNT
    return queue


def seek(queue):
    return queue.api("POST", f"{queue.path}/offsets:reset", json={"topics": [queue.name], "to": "latest"})


def delete_group(queue):
    return queue.api("DELETE", queue.path)


def trim(queue):
    return queue.api("POST", f"{C}/topics/{queue.name}/partitions/0/records:trim", json={"before_offset": None})


@pytest.mark.sampled(1)
@pytest.mark.parametrize("change", [seek, delete_group, trim])
async def test_a_change_lets_the_letters_be_written_first(nodes, letters, change):
    letters.delay_s = 0.1
    queue = await with_cancelled_jobs(nodes)
    assert (await change(queue)).status < 300
    assert len(await queue.dead_letters()) == JOBS_COUNT


@pytest.mark.sampled(1)
@pytest.mark.parametrize("change", [seek, delete_group])
async def test_a_change_is_refused_while_letters_cannot_be_written_and_its_advice_works(
    nodes, letters, change, monkeypatch, capfd
):
    monkeypatch.setattr("broker.shares.coordinator_driver.LETTERS_WAIT_S", 0)
    letters.is_refused = True
    queue = await with_cancelled_jobs(nodes)
    refused = await change(queue)
    assert refused.status == 409
    assert "the dead letters of 6 jobs, so nothing was changed" in refused.body["message"]

    _, *advice = refused.body["message"].split("`")[-2].split()
    assert (await run_command(nodes, capfd, *advice, "-y"))[0] == 0
    await queue.described(dying_count=0, dropped_count=JOBS_COUNT)
    monkeypatch.setattr("broker.shares.coordinator_driver.LETTERS_WAIT_S", 60)
    assert (await change(queue)).status < 300


async def test_a_queue_without_dead_letters_is_deleted_although_no_leader_drops_its_dying_jobs(nodes, letters):
    letters.delay_s = 600
    queue = await with_cancelled_jobs(nodes)
    await until(lambda: letters.is_sending)
    await queue.configure(errors_deadletterqueue_topic_name="")
    assert (await delete_group(queue)).status == 204


async def test_a_trim_counts_the_jobs_whose_letters_cannot_be_written(nodes, letters):
    letters.is_refused = True
    queue = await with_cancelled_jobs(nodes)
    assert (await trim(queue)).status == 200
    await queue.described(dying_count=0, dead_count=0, expired_count=JOBS_COUNT)


async def test_the_letters_that_go_with_their_topic_are_reported_once(nodes, letters):
    letters.is_refused = True
    queue = await with_cancelled_jobs(nodes)
    (node,) = nodes.cluster.running_nodes
    with capture_logs() as logged:
        assert (await nodes("DELETE", f"{C}/topics/{queue.name}")).status == 204
        await node.shares.coordinator.watch()
        assert (await delete_group(queue)).status == 204
    assert [line["count"] for line in logged if line["event"] == "dead letters lost with their topic"] == [JOBS_COUNT]
    await until(lambda: f"has dropped 6 jobs of {queue.name}: the topic was deleted" in str(node.health().notices))


@pytest.mark.ci
@pytest.mark.parametrize(("jobs", "count"), [(("--key", "a"), JOBS_COUNT), (("-o", "0"), 1)])
async def test_the_command_ends_when_the_letters_are_written_or_says_how_many_are_not(
    nodes, letters, capfd, monkeypatch, jobs, count
):
    cancel = partial(run_command, nodes, capfd, "group", "cancel", "-y", "-p", 0, *jobs)
    letters.delay_s = 0.1
    queue = await with_waiting_jobs(nodes)
    code, printed = await cancel(queue.name)
    assert code == 0
    assert "not written" not in printed
    assert len(await queue.dead_letters()) == count

    monkeypatch.setattr("cli.jobs.job_actions.LETTERS_STALL_S", 0.3)
    letters.is_refused = True
    code, printed = await cancel((await with_waiting_jobs(nodes)).name)
    assert code == 0
    assert f"{count} dead letter{'s' * (count > 1)} not written yet" in printed


@pytest.mark.ci
async def test_the_command_does_not_wait_for_the_letter_of_another_job_that_is_refused(nodes, capfd):
    queue = await with_waiting_jobs(nodes)
    compaction = {"data": [{"name": "cleanup.policy", "value": "compact"}]}
    assert (await nodes("POST", f"{C}/topics/dlq.{queue.name}/configs:alter", json=compaction)).status == 204
    await queue.produce_keyed("-without a key")
    await queue.acknowledge("reject", await queue.acquire(timeout=30_000))
    cancelled = await run_command(nodes, capfd, "group", "cancel", queue.name, "--key", "a", "-y")
    assert cancelled == (0, "Cancelled 6 jobs.")
    await queue.described(dying_count=1, dead_count=JOBS_COUNT)
