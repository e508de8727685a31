"""Schedules over HTTP on real nodes: what is written and when, ids, retries, and refused records (D2, D3)."""

import asyncio
import datetime as dt

import pytest

from broker import steps
from broker.schedules import changes, core, deliveries, host, timetable
from kraft_log.celery.refusals import is_temporary
from kraft_log.core.partitioner import partition_for_key
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.logins import basic
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.schedules.sites import HOUR_S, eventually, scheduling_site, text
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


def due_ms(receipt):
    return round(dt.datetime.fromisoformat(receipt["due"]).timestamp() * 1000)


@pytest.mark.ci
async def test_a_record_is_written_at_its_time_with_its_key_and_headers(site):
    await site.create("keyed", partitions=5)
    began_ms, headers = site.node.clock.wall_ms(), [{"name": "h", "value": "eA=="}, {"name": "__schedule.missed"}]
    receipt = await site.schedule("soon", "keyed", key=text("alice"), headers=headers, delay_s=0.2)
    await site.schedule("much later", "keyed", delay_s=HOUR_S)
    assert await site.delivered("keyed", left=1) == ["soon"]
    (record,) = await site.records("keyed")
    assert began_ms + 200 <= due_ms(receipt) <= record["timestamp"]
    assert record["headers"] == {"h": "x", "__schedule.id": receipt["id"], "__schedule.due": str(due_ms(receipt))}
    assert record["partition_id"] == partition_for_key(b"alice", 5)


async def test_a_cluster_without_schedules_has_no_topic_for_them(site):
    assert await site.pending() == []
    assert (await site.http("GET", "/schedules"))["data"] == []
    assert list(site.node.image.topic_ids) == ["t"]


@pytest.mark.ci
async def test_a_repeated_cancel_spares_even_the_first_schedule_of_a_cluster(site):
    assert not await site.cancel("a", by={"Idempotency-Key": "1"})
    await site.schedule(id="a", delay_s=HOUR_S)
    assert not await site.cancel("a", by={"Idempotency-Key": "1"})
    assert len(await site.pending()) == 1


@pytest.mark.ci
async def test_an_id_replaces_and_a_cancel_says_whether_it_came_in_time(site):
    assert not (await site.schedule("first", id="a/b ü", delay_s=HOUR_S))["is_replacement"]
    assert (await site.schedule("second", id="a/b ü", at="2000-01-01T00:00:00Z"))["is_replacement"]
    await site.schedule("never", id="c", delay_s=HOUR_S)
    assert await site.delivered(left=1) == ["second"]
    assert [await site.cancel(name) for name in ("a%2Fb%20ü", "c", "c")] == [False, True, False]
    site.move_time(2 * HOUR_S)
    await site.schedule("last", delay_s=0)
    assert await site.delivered() == ["last", "second"]


@pytest.mark.ci
async def test_a_repeated_request_changes_nothing_and_gets_its_first_answer(site):
    store, cancel = {"Idempotency-Key": "1"}, {"Idempotency-Key": "2"}
    receipt = await site.schedule(delay_s=0, by=store)
    assert await site.delivered() == ["v"]
    assert await site.schedule(delay_s=0, by=store) == receipt
    await site.schedule(id="x", delay_s=HOUR_S)
    assert await site.cancel("x", by=cancel)
    await site.schedule(id="x", delay_s=HOUR_S)
    assert await site.cancel("x", by=cancel)
    assert await site.delivered(left=1) == ["v"]
    await site.schedule("another request with the same key", delay_s=0, by=store)
    assert len(await site.delivered(left=1)) == 2


@pytest.mark.ci
async def test_receipts_expire_and_leave_nothing_behind(site):
    await site.schedule(delay_s=0)
    await site.delivered()
    site.move_time((changes.RECEIPT_MS + changes.EXPIRY_STEP_MS) / 1000)
    await until(lambda: not any(one.timetables for one in site.cores()))


@pytest.mark.ci
async def test_a_repeating_schedule_keeps_its_time_and_counts_what_an_outage_misses(site):
    first = await site.schedule("old", id="r", every_s=HOUR_S)
    site.move_time(60)
    assert (await site.schedule("new", id="r", every_s=HOUR_S))["due"] == first["due"]
    site.move_time(3 * HOUR_S)
    (record,) = await eventually(site.records)
    assert (record["text"], record["headers"]["__schedule.missed"]) == ("new", "2")
    assert int(record["headers"]["__schedule.due"]) == due_ms(first) + 2 * HOUR_S * 1000
    again = await site.schedule("new", id="r", every_s=HOUR_S)
    assert (due_ms(again), again["missed_count"]) == (due_ms(first) + 3 * HOUR_S * 1000, 2)
    assert due_ms(await site.schedule(id="r", every_s=2 * HOUR_S)) > due_ms(again)


@pytest.mark.ci
async def test_many_records_are_listed_in_pages_and_written_once(site):
    await site.configure(max_message_bytes="5000")
    entries = [{"id": f"{at:03}", "value": text(f"{at:03}"), "delay_s": HOUR_S - at} for at in range(250)]
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
    listed, path = [], "/topics/t/schedules"
    while path:
        page = await site.http("GET", path)
        listed += [row["id"] for row in page["data"]]
        path = page["metadata"]["next"] and "/topics" + page["metadata"]["next"].partition("/topics")[2]
    assert listed == [entry["id"] for entry in reversed(entries)]
    site.move_time(HOUR_S)
    assert await site.delivered() == sorted(listed)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("fields", "status", "words"),
    [
        ({"at": "2030-01-01T09:00:00"}, 400, "has no time zone"),
        ({"at": 1_900_000_000}, 400, "at"),
        ({"delay_s": 1e300}, 400, "3,660 days"),
        ({"every_s": 10}, 400, "needs an id"),
        ({"delay_s": 1, "partition_id": 1}, 404, "has no partition 1"),
        ({"delay_s": 1, "value": "x" * 1_048_500}, 413, "max.message.bytes"),
        ({"delay_s": 1, "name": "compacted"}, 400, "give every record a key"),
        ({"delay_s": 1, "name": "__schedules"}, 400, "internal topic"),
    ],
)
async def test_a_useless_schedule_is_refused_at_once(site, fields, status, words):
    await site.create("compacted", cleanup_policy="compact")
    await site.schedule(delay_s=HOUR_S)
    assert words in (await site.schedule(status=status, **fields))["message"]
    assert sum(one.count for one in site.cores()) == 1


async def test_a_full_coordinator_refuses_new_schedules_but_not_replacements(site, monkeypatch):
    await site.schedule(id="a", delay_s=HOUR_S)
    monkeypatch.setattr(core, "SCHEDULES_MAX", 0)
    refusal = await site.schedule(id="b", delay_s=1, status=400)
    assert is_temporary(400, refusal), "a Celery task waits for space, and so keeps its retry"
    assert (await site.schedule(id="a", delay_s=HOUR_S))["is_replacement"]


@pytest.mark.ci
async def test_a_record_that_is_refused_at_its_time_stays_and_holds_up_no_other(site):
    await site.schedule("keyless", id="keyless", delay_s=HOUR_S)
    await site.schedule("x" * 2_000, id="large", key=text("k"), delay_s=HOUR_S)
    entries = [{"key": text("k"), "value": text("good"), "delay_s": HOUR_S}] * 30
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
    await site.configure(cleanup_policy="compact", max_message_bytes="2000")
    site.move_time(HOUR_S + 1)
    assert await site.delivered(left=2) == ["good"] * 30
    assert "has no key" in await site.obstacle("keyless")
    assert "above max.message.bytes=2000" in await site.obstacle("large")
    await until(lambda: any("2 schedules of topic t are overdue" in one for one in site.node.health().reasons))
    async with site.cluster.client.get(site.cluster.url("/metrics")) as answer:
        assert 'kraft_schedules_overdue{topic="t"} 2\n' in await answer.text()
    assert await site.cancel("large")
    await site.configure(cleanup_policy="delete")
    assert "keyless" in await site.delivered()
    await until(lambda: not site.node.health().reasons)


@pytest.mark.ci
async def test_a_schema_is_checked_when_the_record_is_scheduled_and_when_it_is_due(site):
    await site.schedule("plain", id="plain", delay_s=HOUR_S)
    async with site.cluster.client.post(
        site.cluster.url("/subjects/t-value/versions"), json={"schema": '"int"'}
    ) as got:
        assert got.status == 200
    await site.configure(confluent_value_schema_validation="true")
    assert "do not have the topic's schema" in (await site.schedule(delay_s=1, status=400))["message"]
    await site.http("POST", "/topics/t/schedules", json={"value": {"data": 7}, "delay_s": HOUR_S})
    site.move_time(HOUR_S + 1)
    assert await site.delivered(left=1) == ["\0\0\0\0\x01\x0e"]
    assert "does not begin with a byte 0" in await site.obstacle("plain")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("obstacle", "remedy"),
    [
        ({"cleanup_policy": "compact"}, {"cleanup_policy": "delete"}),
        ({"max_message_bytes": "210"}, {"max_message_bytes": None}),
        ({"mirror_source": "other:x"}, {"mirror_source": None}),
    ],
)
async def test_refused_records_do_not_wait_for_a_retry_when_their_topic_changes(site, monkeypatch, obstacle, remedy):
    monkeypatch.setattr(timetable, "PAUSE_MS_MIN", 1000 * HOUR_S)
    monkeypatch.setattr(deliveries, "POLL_INTERVAL_S", HOUR_S)
    if "mirror_source" in obstacle:  # only a new topic can get this setting
        await site.http("DELETE", "/topics/t")
        await site.create("t", **obstacle)
    entries = [{"id": str(at), "value": text("x" * 50), "delay_s": HOUR_S} for at in range(60)]
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
    if "mirror_source" not in obstacle:
        await site.configure(**obstacle)
    site.move_time(HOUR_S + 1)
    site.node.coordinators.schedules.hurry(0, [1])
    await eventually(lambda: _all_have_obstacles(site))
    await site.configure(**remedy)
    assert len(await site.delivered()) == 60


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_outage", [False, True])
async def test_the_records_of_a_refused_batch_are_postponed_in_steps(site, monkeypatch, is_outage):
    entries = [{"value": text("x"), "delay_s": HOUR_S}] * 120
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
    await site.configure(cleanup_policy="compact")
    postpone, in_this_iteration, counts = timetable.Timetable.postpone, [], []

    def count(*arguments):
        asyncio.get_running_loop().call_soon(in_this_iteration.clear)
        in_this_iteration.append(postpone(*arguments))
        counts.append(len(in_this_iteration))

    async def refuse(*_):
        raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "no leader")

    if is_outage:
        monkeypatch.setattr(deliveries.Deliveries, "_ask_leader", refuse)
    monkeypatch.setattr(timetable.Timetable, "postpone", count)
    monkeypatch.setattr(steps, "STEP_S", 0)
    site.move_time(HOUR_S + 1)
    await eventually(lambda: _all_have_obstacles(site))
    assert len(counts) >= 120
    assert max(counts) <= len(site.cores())


async def test_d2_a_record_that_only_its_leader_finds_too_large_stays_pending_and_holds_up_no_other(site, monkeypatch):
    monkeypatch.setattr(deliveries, "batch_bytes_max", lambda *_: 1 << 20)  # as with another default in its node's file
    entries = [{"id": str(at), "value": text("x" * (3000 if at == 0 else 1)), "delay_s": HOUR_S} for at in range(9)]
    await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
    await site.configure(max_message_bytes="2500")
    site.move_time(HOUR_S + 1)
    assert await site.delivered(left=1) == ["x"] * 8
    assert "max.message.bytes=2500" in await site.obstacle("0")


async def _all_have_obstacles(site):
    await site.pending()
    timetables = [one.timetables[site.node.image.topic_ids["t"]] for one in site.cores()]
    return all(one.stall or not (one.held or one.due(2**47, 1)) for one in timetables)


@pytest.mark.ci
async def test_a_read_only_topic_waits_and_holds_up_no_other_topic(site):
    await site.create("copy", mirror_source="other:x")
    await site.schedule("waits", "copy", id="w", delay_s=0)
    await site.schedule("goes", delay_s=0)
    assert await site.delivered() == ["goes"]
    assert "read-only copy" in await site.obstacle("w", "copy")
    await site.configure("copy", mirror_source=None)
    assert await site.delivered("copy") == ["waits"]


@pytest.mark.ci
async def test_the_schedules_of_a_deleted_topic_go_and_its_successor_gets_none(site):
    await site.schedule("old", delay_s=HOUR_S)
    await site.http("DELETE", "/topics/t")
    await site.create("t")
    await until(lambda: not any(one.count for one in site.cores()))
    site.move_time(2 * HOUR_S)
    await site.schedule("new", delay_s=0)
    assert await site.delivered() == ["new"]


async def test_a_users_topic_may_have_the_name_of_the_internal_topic(site):
    await site.create("__schedules")
    await site.schedule(name="__schedules", delay_s=0)
    assert await site.delivered("__schedules") == ["v"]
    assert (await site.http("GET", "/topics/__schedules_2"))["is_internal"]


async def test_each_delivery_needs_the_right_of_its_owner(tmp_path, monkeypatch):
    monkeypatch.setattr(timetable, "PAUSE_MS_MIN", 1000 * HOUR_S)  # so only the new ACL can cause the retry
    async with scheduling_site(tmp_path, settings=CLOSED) as site:
        for user in ("root", "alice"):
            request = AlterUserRequest(name=user, credentials=credentials_of(user, salt=b"salt"))
            await site.node.admin(request, timeout_s=30)
        site.login, alice = basic("root"), basic("alice")
        await site.create("t")
        write = allow("alice", Operation.WRITE, ResourceType.TOPIC, "t")
        read_all = allow("alice", Operation.READ, ResourceType.TOPIC, "*")
        await set_acls(site.node, write)
        await site.schedule("secret", id="a", delay_s=HOUR_S, by=alice)
        assert "secret" not in str(await site.http("GET", "/topics/t/schedules", headers=alice))
        await set_acls(site.node, read_all)
        internal = "/topics/__schedules/partitions/0/records?offset=0"
        await site.http("GET", internal, headers=alice, status=403)
        await site.http("GET", internal)
        site.move_time(HOUR_S + 1)
        assert "User:alice needs WRITE" in await site.obstacle("a")
        await set_acls(site.node, write)
        assert await site.delivered() == ["secret"]


@pytest.mark.ci
async def test_schedules_outlive_compaction_and_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(host, "CONFIGS", host.CONFIGS | {"segment.bytes": 1024, "min.cleanable.dirty.ratio": 0})
    async with scheduling_site(tmp_path, settings=("log.cleaner.backoff.ms=20",)) as site:
        await site.create("t")
        for version in range(8):
            entries = [
                {"id": str(at), "value": text(f"{at}.{version}"), "delay_s": HOUR_S} for at in range(version, 40)
            ]
            await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
        await until(lambda: all(site.replica("__schedules", at).log.may_have_holes for at in range(6)))
        assert (await site.http("GET", "/topics/t/schedules/3"))["value"]["data"] == "3.3"
        await site.cluster.members[1].stop()
        await site.start_again()
        site.move_time(HOUR_S + 1)
        assert await site.delivered() == sorted(f"{at}.{min(at, 7)}" for at in range(40))


@pytest.mark.ci
async def test_deliveries_go_on_when_a_node_stops_and_a_leaderless_partition_holds_up_no_other(tmp_path):
    async with scheduling_site(tmp_path, 3, ("default.replication.factor=3",)) as site:
        assignments = [{"partition_id": 0, "broker_ids": [3]}, {"partition_id": 1, "broker_ids": [1]}]
        await site.http("POST", "/topics", json={"topic_name": "t", "replicas_assignments": assignments})
        await site.cluster.led("t", 2)
        await site.schedule("waits", id="w", partition_id=0, delay_s=HOUR_S)
        entries = [{"value": text(f"{at:03}"), "partition_id": 1, "delay_s": at / 200} for at in range(200)]
        await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
        await site.cluster.members[3].stop()
        await until(lambda: site.replica("t", 1).high_watermark >= 200)
        await site.schedule("waits", id="w", partition_id=0, delay_s=0)
        assert "t-0 has no leader" in await site.obstacle("w")
        await asyncio.wait_for(site.cluster.start_node(3), 60)
        assert await site.delivered() == [*(f"{at:03}" for at in range(200)), "waits"]
