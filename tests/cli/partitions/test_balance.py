"""`kraft partition balance`, a kept leader, and disks past the mark, against real nodes."""

import json
import re

import pytest

from cli.partitions import balance_plan, disk_space, partition_balance
from kraft_log import Client, Message
from metadata.requests import CreateTopicRequest
from tests.cli.backups.conftest import folder, kraft
from tests.cli.backups.sites import running_site
from tests.waiting import until

__all__ = ["folder", "kraft"]


@pytest.fixture
async def site(tmp_path):
    async with running_site(tmp_path / "site", 3) as running:
        await running.node.admin(CreateTopicRequest(name="t", replicas_assignments=((1, 2),) * 6), timeout_s=30)
        for partition in range(6):
            await running.read("t", partition)
        yield running


def states(site):
    return site.node.image.topic("t").partitions


@pytest.mark.ci
async def test_the_measured_load_is_evened_out_and_the_json_is_a_plan(site, kraft, monkeypatch, tmp_path):
    sample = partition_balance._sample

    def sample_after_traffic(*arguments):
        with Client(site.servers) as client:
            for receipt in [client.send("t", Message(bytes(10_000), partition=at)) for at in range(6)]:
                list(client.read("t", partition=receipt.partition, start=receipt.offset))
        rows = sample(*arguments)
        assert all(min(row["bytes_in"], row["bytes_out"]) >= 10_000 for row in rows.values())
        return rows

    monkeypatch.setattr(partition_balance, "_sample", sample_after_traffic)
    monkeypatch.setattr(balance_plan, "QUIET", balance_plan.Load(1, 1))
    balance, plan = ("partition", "balance", "--sample", "1ms"), tmp_path / "plan.json"

    async def planned_moves():
        plan.write_text((await kraft(site, *balance, "--dry-run", "--format", "json")).out)
        return json.loads((await kraft(site, "partition", "move", f"--plan={plan}", "--dry-run", "--format=json")).out)

    assert [broker for move in await planned_moves() for broker in move["copied_to"]] == [3] * 4
    with monkeypatch.context() as filling:
        left = iter([10**9, 30_000])

        def shrinking_spaces(*arguments):
            space_bytes = next(left)
            return {at: one._replace(space_bytes=space_bytes) for at, one in disk_space.read_spaces(*arguments).items()}

        filling.setattr(partition_balance, "read_spaces", shrinking_spaces)
        assert "no space for the plan" in (await kraft(site, *balance, "-y", code=4)).err
    shown = (await kraft(site, *balance, "-y", "--throttle", "50MB")).out
    assert "copies 4 replicas" in shown
    assert len(re.findall(r"(?m)^t-\d +\d,\d +\d,\d +3$", shown)) == 4
    assert "overrides a leader that you have kept" in shown
    await until(lambda: sorted(state.leader for state in states(site)) == [1, 1, 2, 2, 3, 3])
    assert await planned_moves() == []


async def test_a_leader_is_kept_and_a_disk_past_the_mark_is_spared(site, kraft, monkeypatch):
    advice = "kraft partition transfer-leader t-0 --to 2 --keep"
    assert advice in (await kraft(site, "partition", "move", "t:0", "--to", "2,1")).err
    assert advice in (await kraft(site, "partition", "transfer-leader", "t-0", "--to", "2")).err
    await kraft(site, *advice.split()[1:])
    await kraft(site, "partition", "transfer-leader", "--preferred")
    await until(lambda: (states(site)[0].leader, states(site)[0].replicas) == (2, (2, 1)))

    read = disk_space.read_spaces
    monkeypatch.setattr(disk_space, "read_spaces", lambda *given: {3: read(*given)[3]._replace(space_bytes=-1)})
    for options, copies in ((("--to", "1,2,3"), 0), (("-r", "3"), 6)):
        shown = await kraft(site, "partition", "move", "--all", *options, "--dry-run", "--format", "json")
        assert sum(len(move["copied_to"]) for move in json.loads(shown.out)) == copies
