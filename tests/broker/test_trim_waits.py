"""For which followers a trim waits (S36)."""

from types import SimpleNamespace

import pytest

from broker.record_deletion import low_watermark
from tests.api.http.harness.queues import run_command
from tests.full_disks.harness.small_disks import small_disks
from tests.waiting import until


@pytest.mark.parametrize(
    ("adding", "eligible", "is_joining", "expected"),
    [((), (), False, 0), ((2,), (), False, 50), ((2,), (), True, 0), ((2,), (2,), False, 0)],
)
def test_s36_a_trim_waits_for_an_added_replica_only_once_it_may_get_readers(adding, eligible, is_joining, expected):
    state = SimpleNamespace(adding_replicas=adding, eligible_leader_replicas=eligible)
    image = SimpleNamespace(partition=lambda *_: state, brokers={2: SimpleNamespace(fenced=False)})
    replica = SimpleNamespace(
        key=("topic", 0),
        log=SimpleNamespace(stored_start_offset=50),
        follower_states=lambda: [SimpleNamespace(broker_id=2, log_start_offset=0)],
        waits_for=lambda _: is_joining,
    )
    assert low_watermark(replica, image) == expected


@pytest.mark.long
async def test_s36_a_replica_that_was_added_during_a_trim_leads_without_the_trimmed_records(
    tmp_path, monkeypatch, capfd
):
    async def kraft(command):
        code, output = await run_command(site, capfd, *command.split())
        assert code == 0, output

    async with small_disks(tmp_path, monkeypatch, [2000] * 3) as site:
        await site.create("t", 1, 2)
        (added_id,) = set(site.nodes) - set(site.node.image.topic("t").partitions[0].replicas)
        for _ in range(4):
            await site.write([(None, bytes(900_000), (), 1)])
        await kraft("partition move t --to 1,2,3 -r 3 --throttle 1KB/s --no-wait -y")
        await until(lambda: any(replica.log.log_end_offset for replica in site.nodes[added_id].replicas()))
        await kraft("topic trim t -o 3 -y")
        assert (site.log("t", added_id).log_start_offset, site.is_in_sync("t", added_id)) == (0, False)
        await kraft("partition move t --to 1,2,3 -r 3 --throttle none -y")
        await until(lambda: site.is_in_sync("t", added_id))
        await until(lambda: not site.node.image.topic("t").partitions[0].adding_replicas)
        await kraft(f"partition transfer-leader t-0 --to {added_id}")
        await until(lambda: site.replica().log is site.log("t", added_id))
        assert site.log("t", added_id).log_start_offset == 3
