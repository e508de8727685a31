"""A queue that moves from Kraft keeps its finished jobs and its dead letters, or the promotion refuses (M5)."""

import pytest

from cli.mirroring import groups
from metadata.access.acls import Operation, ResourceType
from tests.api.kafka.harness.rights import allow, set_acls
from tests.cli.backups.queues import Q, acknowledge, acquire
from tests.cli.backups.sites import records
from tests.waiting import until

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("queue")]


@pytest.fixture
async def queue(source):
    """In `t`, job 0 has a dead letter, job 1 has failed once, job 2 is finished, and job 3 has not run."""
    await source.create("t")
    await source.write(records(b"0", b"1", b"2", b"3"))
    await source.http("PUT", Q, json={"topics": ["t"], "configs": {"share.retry.delays.ms": "0"}})
    jobs = await acquire(source, max_records=3, timeout=30_000)
    await acknowledge(source, reject=[jobs[0, 1]], release=[jobs[1, 1]], accept=[jobs[2, 1]])
    await until(lambda: source.node.shares.coordinator.group("q").partitions()[0][1].dead_count)


async def test_m5_a_promotion_carries_dead_letters_and_finished_jobs(kraft, mirror, promote, target):
    assert "may run again" not in (await mirror()).err
    assert "mirror its dead-letter topic dlq.q, and name" in (await promote("t", code=4)).err
    await promote("t", "dlq.q")
    await kraft(target, "group", "retry", "q")
    assert sorted(await acquire(target, timeout=30_000)) == [(0, 1), (1, 2), (3, 1)]


async def test_m4_a_job_that_is_retried_at_the_source_after_a_copy_runs_here(kraft, mirror, promote, source, target):
    await mirror()
    await kraft(source, "group", "retry", "q")
    await promote("t", "dlq.q")
    assert sorted(await acquire(target, timeout=30_000)) == [(0, 1), (1, 2), (3, 1)]
    assert (await target.http("POST", f"{Q}/dead-letters:retry", json={}))["cleared_count"] == 0


async def test_m5_a_promotion_refuses_while_the_state_here_lacks_a_letter(kraft, mirror, promote, source, target):
    await mirror()
    await kraft(target, "group", "seek", "q", "--to", "3", "-y")
    jobs = await acquire(source, timeout=30_000)
    await acknowledge(source, reject=[jobs[3, 1]])
    await until(lambda: source.node.shares.coordinator.group("q").partitions()[0][1].dead_count == 2)
    assert "queue q: it keeps the state that it has here" in (await promote("t", "dlq.q", code=4)).err
    await kraft(source, "group", "retry", "q", "--discard", "-y")
    await promote("t", "dlq.q")
    assert sorted(await acquire(target, timeout=30_000)) == [(3, 1)]


async def test_m5_a_source_that_tells_no_states_must_have_no_letters(kraft, mirror, promote, source, monkeypatch):
    monkeypatch.setattr(groups, "_states_in", lambda *_: {})  # as 0.15.0 responds
    assert "may run again: q" in (await mirror()).err
    assert "`kraft topic trim dlq.q -o end`" in (await promote("t", "dlq.q", code=4)).err
    await kraft(source, "topic", "trim", "dlq.q", "-o", "end", "-y")
    await promote("t", "dlq.q")


async def test_q6_the_source_gives_the_key_of_the_seals_only_to_a_reader_of_the_group(mirror, promote, source):
    anonymous = [allow("ANONYMOUS", Operation.ALL, ResourceType.TOPIC, "*")]
    anonymous += [
        allow("ANONYMOUS", operation, ResourceType.GROUP, "q")
        for operation in (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)
    ]
    await set_acls(source.node, *anonymous)
    await source.http("PUT", "/access-control", json={"control": "on", "force": True})
    await mirror()
    assert "the source's user needs Read on the group" in (await promote("t", "dlq.q", code=4)).err
