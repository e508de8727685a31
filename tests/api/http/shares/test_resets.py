"""A reset, a retry and a discard do what their dry run has shown, and a reset forwards runs no job again (Q1)."""

import os
import random

import pytest
import pytest_asyncio

from broker.groups.share.resets import after_reset
from broker.groups.share.state import ShareState, StoredRange
from tests.api.http.harness.queues import HttpQueue, retry, run_command
from tests.api.http.harness.real_groups import C, group_cluster

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.ci]
SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
COUNTS = ("replayed_count", "skipped_count", "dead_count")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("resets"), size=3, replicas=1) as api:
        yield api


@pytest.fixture(autouse=True)
def workers_leave_at_once(monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)


class Jobs:
    """A queue of one partition, and the state of each of its jobs as its worker and its operator know it."""

    def __init__(self, queue):
        self.queue = queue
        self.states = []

    @classmethod
    async def create(cls, nodes, *fates):
        jobs = cls(await HttpQueue(nodes).create())
        await jobs.produce(len(fates))
        await jobs.work(*fates)
        return jobs

    def offsets(self, *states):
        return [offset for offset, state in enumerate(self.states) if state in states]

    async def produce(self, count):
        await self.queue.produce(*"x" * count)
        self.states += ["waiting"] * count

    async def work(self, *fates):
        """Give the next waiting jobs these fates, and check that the queue delivers exactly those jobs."""
        for fate, offset in zip(fates, self.offsets("waiting"), strict=False):
            (job,) = await self.queue.acquire(1, timeout=30_000)
            assert job["offset"] == offset, self.states
            verdict = {"done": "accept", "dead": "reject", "delayed": "release"}[fate]
            await self.queue.acknowledge(verdict, [job], **{"delay_ms": 3_600_000} if fate == "delayed" else {})
            self.states[offset] = fate
        await self.queue.described(lag=len(self.offsets("waiting", "delayed")), dying_count=0)

    async def dead_count(self):
        return (await self.queue.described())["dead_count"]

    async def reset(self, **body):
        return await self.queue.api("POST", f"{self.queue.path}/offsets:reset", json=body)

    def after(self, row):
        """Return the states that the manual promises after a reset, and the numbers of replayed and skipped jobs."""
        offset = row["new_offset"]
        passed = ["done" if state in ("waiting", "delayed") else state for state in self.states[:offset]]
        later = self.states[offset:]
        skipped_count = sum(at < offset for at in self.offsets("waiting", "delayed"))
        if not row["is_replay"]:
            return passed + later, 0, skipped_count
        return passed + ["waiting"] * len(later), sum(state in ("done", "dead") for state in later), skipped_count


def shown(row):
    """The entry of `offsets` that applies a row of a dry run."""
    return {name: row[name] for name in ("topic_name", "partition_id", "is_replay", *COUNTS)} | {
        "offset": row["new_offset"]
    }


def random_target(chance, end):
    targets = (
        {"to": chance.choice(["earliest", "latest"])},
        {"shift": chance.randint(-3, 3)},
        {"offset": chance.randint(0, end)},
    )
    return chance.choice(targets)


async def test_q1_a_seek_forwards_skips_a_stuck_job_and_keeps_all_other_states(nodes, capfd):
    jobs = await Jobs.create(nodes, "delayed", "done", "delayed", "done", "dead", "dead")
    seek = "group", "seek", jobs.queue.name
    code, output = await run_command(nodes, capfd, *seek, "--by", 1, "--dry-run")
    assert (code, "This skips up to 1 unfinished job." in output) == (0, True)
    assert ("This runs" in output, "This clears" in output) == (False, False)
    for shift in (0, 1):
        assert (await run_command(nodes, capfd, *seek, "--by", shift, "-y"))[0] == 0
    await jobs.queue.described(lag=1, delayed_count=1, dead_count=2)
    assert await jobs.queue.acquire() == []
    assert (await retry(jobs.queue))["cleared_count"] == 2
    assert [job["offset"] for job in await jobs.queue.acquire(timeout=30_000)] == [4, 5]


async def test_a_seek_to_the_start_replays_even_from_the_present_offset_and_says_so_first(nodes, capfd):
    jobs = await Jobs.create(nodes, "delayed", "done", "done", "dead")
    code, output = await run_command(nodes, capfd, "group", "seek", jobs.queue.name, "--to", "start")
    assert code == 0
    assert "This runs up to 3 finished jobs again. This clears 1 dead letter," in output
    await jobs.queue.described(lag=4, delayed_count=0, dead_count=0)


async def test_q1_a_repeated_skip_is_no_replay_although_the_start_has_passed_its_offset(nodes):
    jobs = await Jobs.create(nodes, "delayed", "done", "done", "dead")
    for _ in range(3):
        assert (await jobs.reset(offset=1)).body["data"][0]["is_replay"] is False
        await jobs.queue.described(lag=0, dead_count=1)
    assert (await jobs.reset(offset=1, is_replay=True)).body["data"][0]["replayed_count"] == 3


async def test_a_seek_to_a_time_says_that_it_skips_an_older_job_and_can_replay(nodes, capfd):
    jobs = await Jobs.create(nodes, "delayed", "done")
    code, output = await run_command(nodes, capfd, "group", "seek", jobs.queue.name, "--to", "@2100-01-01")
    assert (code, "skips up to 1 unfinished job" in output, "--replay" in output) == (1, True, True)
    jobs = await Jobs.create(nodes, "delayed", "done", "done")
    assert (await run_command(nodes, capfd, "group", "seek", jobs.queue.name, "--to", 2, "--replay", "-y"))[0] == 0
    assert [job["offset"] for job in await jobs.queue.acquire(timeout=30_000)] == [2]


async def test_a_dry_run_counts_the_records_of_a_partition_without_a_commit(nodes):
    await nodes.ready("unread", 2)
    await nodes.produce("unread", 1, "a", "b")
    await nodes.commit("late", {("unread", 0): 0})
    answer = await nodes("POST", f"{C}/consumer-groups/late/offsets:reset", json={"to": "latest", "dry_run": True})
    assert [row["skipped_count"] for row in answer.body["data"]] == [0, 2]


async def test_a_skip_beyond_the_stored_jobs_is_not_taken_for_a_log_loss():
    old = ShareState(next_offset=5, log_epoch=3, ranges=[StoredRange(first_offset=1, count=3)])
    inside, beyond = (after_reset(old, ShareState(next_offset=at), 9, is_skip=True) for at in (2, 8))
    assert (inside.log_epoch, inside.next_offset, inside.ranges) == (3, 5, [StoredRange(first_offset=2, count=2)])
    assert (beyond.log_epoch, beyond.next_offset, beyond.ranges) == (-1, 8, [])


async def test_a_dry_run_fails_as_the_seek_does_while_a_worker_has_a_job(nodes, capfd):
    queue = await HttpQueue(nodes).create("a")
    await queue.acquire(timeout=30_000)
    seek = "group", "seek", queue.name, "--to", "end"
    planned = await run_command(nodes, capfd, *seek, "--dry-run")
    assert planned == await run_command(nodes, capfd, *seek)
    assert planned[0] == 4


async def test_a_dry_run_of_a_retry_ends_as_the_retry_does(nodes, capfd):
    jobs = await Jobs.create(nodes, "dead", "dead")
    assert (await run_command(nodes, capfd, "topic", "trim", jobs.queue.name, "--before", 1, "-y"))[0] == 0
    for words, code in ((["77"], 3), (["0"], 1), (["--since", "-1h"], 1), (["0", "--discard"], 0), ([], 0)):
        line = "group", "retry", jobs.queue.name, *words
        assert (await run_command(nodes, capfd, *line, "--dry-run"))[0] == code, words
        assert (await run_command(nodes, capfd, *line))[0] == code, words


@pytest.mark.parametrize("discard", [False, True])
async def test_the_cursor_of_a_dry_run_leaves_later_dead_letters_alone(nodes, discard):
    jobs = await Jobs.create(nodes, "dead", "dead")
    planned = await retry(jobs.queue, dry_run=True, discard=discard)
    await jobs.produce(3)
    await jobs.work("dead", "dead", "dead")
    done = await retry(jobs.queue, cursor=planned["cursor"], discard=discard)
    assert (planned["dead_count"], done["cleared_count"], done["dead_count"]) == (2, 2, 3)


async def test_random_resets_of_a_queue_do_no_more_than_their_dry_runs_have_shown(nodes):
    chance = random.Random(SEED)

    async def traffic(jobs):
        await jobs.produce(chance.randint(1, 3))
        await jobs.work(*chance.choices(["done", "done", "dead", "delayed"], k=chance.randint(0, 5)))

    for _ in range(6):
        jobs = await Jobs.create(nodes, chance.choice(["done", "delayed"]), "dead")
        for _ in range(6):
            await traffic(jobs)
            target = random_target(chance, len(jobs.states))
            start = min(jobs.offsets("waiting", "delayed"), default=len(jobs.states))
            (row,) = (await jobs.reset(**target, dry_run=True)).body["data"]
            assert row["old_offset"] == start
            assert row["is_replay"] == (target == {"to": "earliest"} or row["new_offset"] < start)
            assert jobs.after(row)[1:] == (row["replayed_count"], row["skipped_count"])
            is_busy = chance.random() < 0.5
            if is_busy:
                await traffic(jobs)
            states, replayed_count, _ = jobs.after(row)
            dead_count = await jobs.dead_count()
            answer = await jobs.reset(offsets=[shown(row)])
            cleared_count = dead_count - await jobs.dead_count()
            if replayed_count > row["replayed_count"]:
                assert (answer.status, answer.body["error_code"], cleared_count) == (409, 40908, 0)
            elif answer.status == 200:
                jobs.states = states
                assert cleared_count <= row["dead_count"] if is_busy else cleared_count == row["dead_count"]
            else:
                assert (is_busy, answer.body["error_code"]) == (True, 40908)
        await jobs.work(*["done"] * len(jobs.states))
        assert await jobs.queue.acquire() == []


async def test_random_resets_of_a_consumer_group_do_no_more_than_their_dry_runs_have_shown(nodes):
    chance = random.Random(SEED)
    await nodes.ready("read", 2)
    await nodes.commit("readers", {("read", 0): 0})
    path = f"{C}/consumer-groups/readers/offsets:reset"
    end = 0

    async def traffic():
        nonlocal end
        end += 2
        for partition in range(2):
            await nodes.produce("read", partition, "a", "b")
        await nodes.commit("readers", {("read", chance.randrange(2)): chance.randint(0, end)})

    for _ in range(30):
        await traffic()
        target = random_target(chance, end)
        rows = (await nodes("POST", path, json=target | {"dry_run": True})).body["data"]
        assert len(rows) == (len(await nodes.committed("readers")) if "shift" in target else 2)
        is_busy = chance.random() < 0.5
        if is_busy:
            await traffic()
        before = await nodes.committed("readers")
        answer = await nodes("POST", path, json={"offsets": list(map(shown, rows))})
        after = await nodes.committed("readers")
        if answer.status != 200:
            assert (is_busy, answer.body["error_code"], after) == (True, 40908, before)
            continue
        for row in rows:
            key = "read", row["partition_id"]
            assert -row["replayed_count"] <= after[key] - before.get(key, after[key]) <= row["skipped_count"]
            assert is_busy or after[key] == row["new_offset"]
