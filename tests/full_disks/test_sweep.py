"""Whatever has filled small disks leaves them again, or health names a step that works (L12, H3).

Each seed fills the disks with a mix of work (`harness/mixes.py`). Then new work stops, and new workers start. Other
seeds fill them with a compacted topic and schedules, of which little stays alive (`harness/tables.py`).
"""

import asyncio
import base64
import contextlib
import json
import re
import time

import pytest

from kraft_log import Client, KraftError
from tests.full_disks.harness.mixes import Mix
from tests.full_disks.harness.small_disks import MIB, RESERVED_MIB, small_disks, working
from tests.full_disks.harness.tables import RESERVED_BYTES, ROOM_BYTES, Table
from tests.waiting import until
from wire.errors import RefusedError

SEEDS_COUNT = 20
CI_SEEDS = (7,)
ENLARGEMENT_BYTES = 24 * MIB
STUCK = re.compile(r"is stuck.* nodes (\[[\d, ]+\]) have no space .*: enlarge their disks")
PRODUCER_ID = 1 << 40


def settings_for(mix, shared_percent):
    replicas = len(mix.sizes_mib)
    factors = ("default", "offsets.topic", "transaction.state.log")
    return [
        f"log.dir.shared.percent={shared_percent}",
        f"min.insync.replicas={min(replicas, 2)}",
        *(f"{name}.replication.factor={replicas}" for name in factors),
    ]


def dead_letters(client, mix):
    names = set()
    for queue_name in mix.queue_names:
        with contextlib.suppress(KraftError):  # the topic is created for its first letter
            names |= {record.json()["kwargs"]["name"] for record in client.read(f"dlq.{queue_name}")}
    return names


def has_recovered(client, mix):
    """Whether all jobs have ended, and the cluster accepts new work again."""
    if not mix.expected <= mix.succeeded:
        return False
    try:
        for name in mix.queue_names:
            if client.api.get_share_group(name)["lag"] != 0:
                return False
            if [schedule.id for schedule in client.schedules(name)] != ["task:nightly"]:
                return False
        for name in mix.queue_names:
            client.send(name, {"task": "nightly", "padding": "x" * 200_000})
        client.send("prices", "x" * 200_000, key="probe")
    except KraftError:
        return False
    return True


async def recover(disks, client, mix):
    """Wait until the cluster has recovered, and meanwhile do what health advises. Return how often that was needed."""
    steps_count = 0
    deadline_s = time.monotonic() + 120
    step_due_s = 0.0
    while not await asyncio.to_thread(has_recovered, client, mix):
        missing_count = len(mix.expected - mix.succeeded)
        free = [round(disks.free_mib(node_id), 1) for node_id in disks.nodes]
        assert time.monotonic() < deadline_s, f"{missing_count} jobs wait, {free} MiB free: {mix}\n{disks.health()}"
        if mix.may_get_stuck and time.monotonic() > step_due_s and (stuck := STUCK.search(disks.health())):
            for node_id in json.loads(stuck[1]):
                disks.resize(node_id, ENLARGEMENT_BYTES)
            steps_count += 1
            step_due_s = time.monotonic() + 2
        await asyncio.sleep(0.25)  # sleeps: until the next requests
    return steps_count


async def end_transaction(disks, *, commits):
    """Write the marker of the open transaction, as its coordinator would as soon as the partition takes it."""
    while True:
        with contextlib.suppress(RefusedError, AssertionError):
            return await disks.end(PRODUCER_ID, "prices", commits=commits)
        await asyncio.sleep(0.25)  # sleeps: until the next attempt


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("shared_percent", [0, 10])
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.ci] if seed in CI_SEEDS else []) for seed in range(SEEDS_COUNT)]
)
async def test_l12_full_disks_recover_and_lose_no_job(tmp_path, monkeypatch, record_property, seed, shared_percent):
    monkeypatch.setattr("broker.shares.admin.stuck_queues.NO_SPACE_MS", 5_000)
    monkeypatch.setattr("broker.schedules.deliveries.PROBE_PAUSE_MS", 500)
    mix = Mix(seed)
    async with contextlib.AsyncExitStack() as stack:
        settings = settings_for(mix, shared_percent)
        disks = await stack.enter_async_context(small_disks(tmp_path, monkeypatch, mix.sizes_mib, settings))
        client = stack.enter_context(Client(disks.servers, timeout_s=20))
        brief_client = stack.enter_context(Client(disks.servers, timeout_s=3))
        await disks.create("prices", 1, len(disks.nodes), cleanup_policy="compact")
        await disks.schedule(name="prices", key={"type": "STRING", "data": "later"}, delay_s=3600)
        await asyncio.to_thread(mix.declare, client, brief_client)
        if mix.open_transaction:
            await disks.write([(b"open", b"0 ", (), int(time.time() * 1000))], "prices", producer_id=PRODUCER_ID)

        with monkeypatch.context() as patch:  # as if the writers were faster than the cleaner's rounds
            patch.setattr("broker.disks.log_cleaning.WORTHWHILE_BYTES", 1 << 40)
            await asyncio.to_thread(mix.fill, lambda: disks.lowest_free_bytes < (RESERVED_MIB + 10) * MIB)
        await asyncio.to_thread(mix.stop_new_work)
        if mix.open_transaction:
            ending = asyncio.create_task(end_transaction(disks, commits=mix.open_transaction == "commit"))
            stack.callback(ending.cancel)
        for queue in mix.queues.values():
            await stack.enter_async_context(working(queue, concurrency=3))
        record_property("steps", await recover(disks, brief_client, mix))
        letters = await asyncio.to_thread(dead_letters, client, mix)
        assert mix.failing <= letters
        assert [name for name in letters if not name.startswith(("rejected", "failing"))] == []
        prices = await asyncio.to_thread(lambda: {record.key.decode(): record for record in client.read("prices")})
        for key, numbers in mix.prices.items():
            assert (int(prices[key].value.split()[0]) if key in prices else None) in numbers
        assert disks.lowest_free_bytes >= 7 * MIB  # a copy looks at the free space only after each step


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.regression] if seed < 3 else []) for seed in range(9)]
)
async def test_l12_compacted_logs_leave_unequal_disks_and_no_deleted_value_returns(tmp_path, monkeypatch, seed):
    monkeypatch.setattr("broker.disks.log_cleaning.CLOSING_PAUSE_MS", 500)
    table = Table(seed)
    count = table.nodes_count
    settings = [f"log.dir.reserved.bytes={RESERVED_BYTES}", f"default.replication.factor={count}"]
    async with small_disks(tmp_path, monkeypatch, [200] * count, settings) as disks:
        await disks.create("t", 1, count, cleanup_policy="compact", delete_retention_ms="0")
        followers = disks.replica().follower_states()
        small_id = followers[0].broker_id if followers else 1
        disks.resize(small_id, RESERVED_BYTES + ROOM_BYTES - disks.free_bytes(small_id))
        with monkeypatch.context() as patch:  # as if the writer were faster than the cleaner's rounds
            patch.setattr("broker.disks.log_cleaning.LogCleaning._may_clean", lambda *_: False)
            await (table.outgrow_and_shrink(disks) if followers else table.bury_garbage(disks))
            await until(lambda: small_id in disks.node.short_disks.full_ids)

        def has_recovered():
            is_in_sync = all(disks.is_in_sync(name, small_id) for name in disks.node.image.topic_ids)
            return is_in_sync and disks.free_bytes(small_id) > RESERVED_BYTES + MIB

        await until(has_recovered)
        if followers:
            await disks.transfer_leadership("t", small_id)
        values = {}
        for record in (await disks.read())[2]:
            values[base64.b64decode(record["key"]["data"])] = record["value"] and record["value"]["data"]
        assert {key: base64.b64decode(data) for key, data in values.items() if data} == table.values
