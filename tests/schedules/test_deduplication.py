"""A deduplication id stores one schedule, whoever sends it and wherever (D6)."""

import asyncio
import datetime as dt
from functools import partial
from unittest.mock import patch
from uuid import UUID

import pytest
from msgspec import defstruct, msgpack

from broker.schedules import changes, client, core, host
from broker.schedules.calls import Stored, StoreSchedules
from broker.schedules.deliveries import Deliveries
from broker.schedules.records import RECEIPTS, deduplicated_id
from broker.schedules.target import Target
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.logins import basic
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.schedules.sites import HOUR_S, SchedulingSite, eventually, scheduling_site, text
from tests.waiting import until


async def is_duplicate(site, value="v", name="t", *, delay_s=0, **more):
    return (await site.schedule(value, name, deduplication_id="order-17", delay_s=delay_s, **more))["is_duplicate"]


@pytest.mark.long
async def test_d6_deduplication_id_lasts_ten_minutes_from_its_first_use(site):
    key = {"Idempotency-Key": "1"}
    first = await site.schedule("first", deduplication_id="order-17", delay_s=0, by=key)
    assert await site.delivered() == ["first"]
    assert await site.schedule("first", deduplication_id="order-17", delay_s=0, by=key) == first
    assert not await site.cancel(first["id"])
    site.move_time(590)
    assert await site.schedule("second", deduplication_id="order-17", delay_s=9) == first | {"is_duplicate": True}
    site.move_time(21)
    assert not await is_duplicate(site, "third")
    assert await is_duplicate(site, "fourth")
    assert await site.delivered() == ["first", "third"]


@pytest.mark.ci
@pytest.mark.parametrize("step", [(Deliveries, "_serve"), (Target, "answer")], ids=["before a delivery", "during it"])
async def test_deduplicated_job_and_its_duplicate_wait_for_the_record_but_succeed_without_it(site, monkeypatch, step):
    write, is_writing, may_write, waiting = getattr(*step), asyncio.Event(), asyncio.Event(), []

    async def write_late(*arguments):
        is_writing.set()
        await may_write.wait()
        return await write(*arguments)

    async def end_offset_after_response():
        await is_duplicate(site)
        return site.replica("t", 0).high_watermark

    async def watch(wait, *arguments):
        waiting.append(wait)
        try:
            await wait(*arguments)
        finally:
            waiting.remove(wait)

    monkeypatch.setattr(*step, write_late)
    for name in ("_wait_until_written", "_wait_until_free"):  # a duplicate waits in the second during a delivery
        monkeypatch.setattr(changes, name, partial(watch, getattr(changes, name)))
    with patch.multiple(changes, WRITE_WAIT_S=600, ANSWER_S=600):
        await site.schedule("later", deduplication_id="later", delay_s=HOUR_S)  # is not due, and so does not wait
        calls = []
        for _ in range(2):
            calls.append(asyncio.create_task(end_offset_after_response()))
            await until(lambda: is_writing.is_set() and len(waiting) == len(calls), "each request waits")
        may_write.set()
        assert await asyncio.gather(*calls) == [1, 1]

    may_write.clear()
    monkeypatch.setattr(changes, "WRITE_WAIT_S", 0.01)
    assert not (await site.schedule("w", deduplication_id="slow", delay_s=0))["is_duplicate"]
    assert (await site.schedule("w", deduplication_id="slow", delay_s=0))["is_duplicate"]
    may_write.set()
    await until(lambda: site.replica("t", 0).high_watermark == 2)


@pytest.mark.long
async def test_d4_repeated_cancel_leaves_a_newer_job_with_the_same_deduplication_id(site):
    path, key = f"/topics/t/schedules/{deduplicated_id('order-17')}", {"Idempotency-Key": "1"}
    for value in "first", "second":
        assert not await is_duplicate(site, value, delay_s=HOUR_S)
        assert (await site.http("DELETE", path, headers=key))["is_cancelled"]
    assert (await site.http("GET", path))["value"]["data"] == "second"


def test_deduplicated_id_and_older_messages_stay_the_same():
    assert deduplicated_id("order-17") == "ac2caa56c6c132e19c53226f9f8a41dc"
    former = defstruct("Stored", ["due_ms", "is_replacement", "missed_count"], array_like=True)
    stored = Stored(5, is_replacement=False, missed_count=0)
    assert msgpack.decode(msgpack.encode(stored), type=former) == former(5, False, 0)  # noqa: FBT003 - an array
    assert msgpack.decode(msgpack.encode([5, False, 0]), type=Stored) == stored
    call = StoreSchedules(0, UUID(int=1), [], b"", [])
    assert b"deduplicated_ids" not in msgpack.encode(call)


@pytest.mark.long
async def test_d6_pending_schedule_is_a_duplicate_until_it_is_cancelled(site):
    key = {"Idempotency-Key": "1"}
    assert not await is_duplicate(site, "first", delay_s=HOUR_S, by=key)
    assert await site.cancel(deduplicated_id("order-17"))
    assert not await is_duplicate(site, "first", delay_s=HOUR_S, by=key)  # a retry, which stores nothing (D4)
    assert not await is_duplicate(site, "second", delay_s=HOUR_S)
    site.move_time(HOUR_S / 2)
    assert await is_duplicate(site, "third")
    site.move_time(HOUR_S)
    assert await site.delivered() == ["second"]


@pytest.mark.long
async def test_d6_batch_stores_the_first_entry_of_each_deduplication_id(site):
    entries = [{"deduplication_id": str(at % 20), "value": text(f"{at:02}"), "delay_s": 0} for at in range(40)]
    entries.append({"value": text("plain"), "delay_s": 0})
    receipts = (await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries}))["data"]
    assert [receipt["is_duplicate"] for receipt in receipts] == [False] * 20 + [True] * 20 + [False]
    assert await site.delivered() == [*(f"{at:02}" for at in range(20)), "plain"]
    clash = [entries[0], {"id": receipts[0]["id"], "delay_s": 0}]
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": clash}, status=422)


@pytest.mark.long
async def test_deduplication_id_belongs_to_one_topic_and_not_to_its_successor(site):
    await site.create("u")
    assert not await is_duplicate(site)
    assert not await is_duplicate(site, name="u")
    await site.http("DELETE", "/topics/t")
    await site.create("t")
    assert not await is_duplicate(site)


@pytest.mark.long
async def test_d6_removal_of_an_expired_receipt_spares_its_successor(site):
    await is_duplicate(site, "first")
    await site.delivered()
    remove, may_remove = Deliveries._write_surely, asyncio.Event()

    async def remove_late(deliveries, records):
        await may_remove.wait()
        await remove(deliveries, records)

    with patch.object(Deliveries, "_write_surely", remove_late):
        site.move_time(HOUR_S)
        await until(lambda: any(one.timetables[RECEIPTS].held for one in site.cores() if RECEIPTS in one.timetables))
        second = asyncio.create_task(is_duplicate(site, "second"))
        await asyncio.wait([second], timeout=0.3)  # it must wait for the removal
        may_remove.set()
        assert not await second
    await site.delivered()
    assert await is_duplicate(site, "third")


@pytest.mark.long
@pytest.mark.parametrize(("back_s", "expected"), [(100, True), (HOUR_S, False)])
async def test_deduplication_id_is_forgotten_only_if_the_clock_goes_far_back(site, back_s, expected):
    site.move_time(back_s)
    await is_duplicate(site)
    await site.delivered()
    site.move_time(-back_s)
    assert await is_duplicate(site) == expected


@pytest.mark.long
async def test_deduplication_id_is_refused_where_it_cannot_work(site, monkeypatch):
    for fields in ({"id": "a", "delay_s": 1}, {"every_s": 5}, {"cron": "* * * * *"}):
        assert "does not go with" in (await site.schedule(deduplication_id="a", status=400, **fields))["message"]
    for useless in ("", "x" * 201):
        assert "1 to 200" in (await site.schedule(deduplication_id=useless, delay_s=0, status=400))["message"]
    monkeypatch.setattr(core, "SCHEDULES_MAX", 1)
    monkeypatch.setattr(client, "_shard_of", lambda *_: 0)
    await is_duplicate(site)
    await site.delivered()
    assert await is_duplicate(site)
    entry = {"deduplication_id": "another", "delay_s": 0}
    assert "deduplication ids and requests" in (await site.schedule(status=400, **entry))["message"]


@pytest.mark.long
async def test_d6_another_user_neither_sees_nor_replaces_the_first_record(tmp_path):
    async with scheduling_site(tmp_path, settings=CLOSED) as site:
        for user in ("root", "alice"):
            request = AlterUserRequest(name=user, credentials=credentials_of(user, salt=b"salt"))
            await site.node.admin(request, timeout_s=30)
        site.login, fields = basic("root"), {"deduplication_id": "a", "delay_s": HOUR_S}
        await site.create("t")
        first = await site.schedule("secret", **fields)
        await set_acls(site.node, allow("alice", Operation.DESCRIBE, ResourceType.TOPIC, "t"))
        await site.schedule("other", by=basic("alice"), status=403, **fields)
        await set_acls(site.node, allow("alice", Operation.WRITE, ResourceType.TOPIC, "t"))
        assert await site.schedule("other", by=basic("alice"), **fields) == first | {"is_duplicate": True}
        kept = await site.http("GET", f"/topics/t/schedules/{first['id']}")
        assert (kept["owner"], kept["value"]["data"]) == ("User:root", "secret")


@pytest.mark.long
async def test_d6_deduplication_id_outlives_compaction_and_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(host, "CONFIGS", host.CONFIGS | {"segment.bytes": 1024, "min.cleanable.dirty.ratio": 0})
    async with scheduling_site(tmp_path, settings=("log.cleaner.backoff.ms=20",)) as site:
        await site.create("t")
        await is_duplicate(site)
        await site.delivered()
        entries = [{"id": str(at), "delay_s": HOUR_S} for at in range(60)]
        for _ in range(8):
            await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
        await until(lambda: all(site.replica("__schedules", at).log.may_have_holes for at in range(6)))
        await site.cluster.members[1].stop()
        await site.start_again()
        assert await is_duplicate(site)


@pytest.mark.long
async def test_d6_restored_pending_schedule_keeps_its_deduplication_id(source, target, kraft, folder):
    original, restored = SchedulingSite(source.cluster), SchedulingSite(target.cluster)
    await original.create("t")
    await is_duplicate(original, delay_s=HOUR_S)
    await kraft(original, "backup", folder)
    await kraft(restored, "restore", folder)
    assert await is_duplicate(restored)


@pytest.mark.ci
async def test_d6_simultaneous_calls_at_three_nodes_store_one_job_also_for_the_next_coordinator(tmp_path):
    async with scheduling_site(tmp_path, 3, ("default.replication.factor=3",)) as site:
        await site.create("t", replicas=3)

        async def receipt_of(body, node):
            """Return None if the call was refused, because it had waited for 2 s behind an equal one."""
            url = site.cluster.url("/v3/clusters/-/topics/t/schedules", node=node)
            async with site.cluster.client.post(url, json=body) as response:
                document = await response.json()
            if response.status == 503 and "is being delivered or changed" in document["message"]:
                return None
            assert response.status < 300, document
            return document

        async def stored_count(nodes):
            bodies = [{"deduplication_id": str(at), "value": text(f"{at:02}"), "delay_s": 0} for at in range(24)]
            calls = [eventually(partial(receipt_of, body, node)) for body in bodies for node in nodes]
            return sum(not receipt["is_duplicate"] for receipt in await asyncio.gather(*calls))

        await site.cancel("creates the coordinators")
        assert await stored_count([1, 2, 3]) == 24
        await site.delivered()
        await site.cluster.members[3].stop()
        assert await stored_count([1, 2]) == 0
        await until(lambda: site.node.image.topic("t").partitions[0].leader != 3)
        await site.cluster.led("t", 1)
        assert await site.delivered() == [f"{at:02}" for at in range(24)]


@pytest.mark.long
async def test_command_says_that_a_schedule_is_a_duplicate(site, kraft):
    words = ("schedule", "create", "t", "v", "--deduplication-id", "a", "--delay", "0s")
    assert (await kraft(site, *words)).out.startswith("Scheduled ")
    assert (await kraft(site, *words)).out.startswith("Stored nothing: this is a duplicate of ")
    assert "does not go with --id" in (await kraft(site, *words, "--id", "b", code=2)).err


@pytest.mark.ci
@pytest.mark.parametrize("has_space", [True, False])
async def test_d6_a_cancelled_reference_names_no_successor_until_its_time_if_there_is_space(
    site, monkeypatch, has_space
):
    if not has_space:
        monkeypatch.setattr("broker.schedules.shard.SCHEDULES_MAX", 4)
    await site.http("PUT", "/share-groups/q", json={"topics": ["t"]})
    job = {"deduplication_id": "order-17", "at": (dt.datetime.now(dt.UTC) + dt.timedelta(days=1)).isoformat()}
    first = {"ref": (await site.schedule("same", **job))["ref"]}
    assert (await site.http("POST", "/share-groups/q/jobs:cancel-ref", json=first))["result"] == "cancelled"
    site.move_time(660)
    await until(lambda: sum(len(each.timetables.get(RECEIPTS, ())) for each in site.cores()) <= int(has_space))

    assert ((await site.schedule("same", **job))["ref"] != first["ref"]) == has_space
    assert (await site.http("GET", "/share-groups/q/jobs:state", params=first))["is_cancelled"] == has_space
