"""A retry is stored once, also by a leader that has begun an empty log after the batch was deleted (S13)."""

import pytest

from broker.replication.replica import ACKS_ALL
from logstore.log_answers import AppendResult
from tests.logstore.harness.idempotent_writes import idempotent
from tests.simulation.harness.one_partition import Partition, scenario

PAYER = 7
OTHER = 8


async def send(one: Partition, producer_id: int) -> AppendResult:
    """Send the producer's first batch, which has two records."""
    leader_id = one.state.leader
    one.cluster.watch.of(one.key).sent.update(range(2))
    batch = idempotent(0, 2, producer_id=producer_id)
    sending = one.replica(leader_id).append(batch, acks=ACKS_ALL, timeout_ms=20_000)
    return await one.cluster.loop.create_task(sending, context=one.cluster.processes[leader_id].os_process.context)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("start_offset", [33, 32, 34], ids=["within a batch", "between batches", "at the end"])
@pytest.mark.parametrize("fault", ["replace_disk", "kill"])
def test_s13_a_leader_that_began_an_empty_log_recognises_the_retry_of_a_deleted_batch(fault: str, start_offset: int):
    @scenario
    async def run(one: Partition) -> None:
        cluster = one.cluster
        getattr(cluster, fault)(one.second)
        await cluster.until(lambda: one.second not in one.state.in_sync_replicas, "out of sync", 30)
        assert [(await send(one, producer_id)).base_offset for producer_id in (PAYER, OTHER)] == [30, 32]
        one.trim(start_offset)
        await cluster.run_for(1)
        cluster.start(one.second)
        await cluster.until(cluster.is_fully_replicated, "in sync", 60)
        cluster.kill(one.first)
        await one.led_by(one.second, 30)
        assert [(await send(one, producer_id)).base_offset for producer_id in (PAYER, OTHER)] == [30, 32]
        assert one.replica(one.second).log.log_end_offset == 34

    run()
