"""An operator's slip is refused, counted before it happens, or can be looked up afterwards."""

import os
import uuid
from contextlib import suppress
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from broker.groups import expiry_watch
from broker.health.conditions import Condition
from cli.backups.topic_restore import TopicRestore
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from metadata.requests import AlterConfigsRequest, ConfigChange
from metadata.topic_configs import TOPIC_CONFIGS, ConfigType
from metadata.topic_names import is_internal
from tests.api.http.harness import previews
from tests.api.http.harness.open_transactions import Transactions
from tests.cli.backups.sites import records, running_site
from tests.waiting import until
from wire.errors import RefusedError

DAY_MS = 86_400_000
PROTECTED = {"deletion.protection": "true"}


async def aged_topic(site, name="t", **configs):
    """Write one segment for each batch: 5 records that are 3 days old, 3 of yesterday, and 2 new ones."""
    await site.create(name, **{"segment.bytes": "100"} | configs)
    for count, days in ((5, 3), (3, 1.5), (2, 0)):
        await site.write(records(*[b"x" * 50] * count, key=b"k", age_ms=int(days * DAY_MS)), name)


async def preview(site, topic="t", **values):
    """Return how many records would expire and be compacted, and the sentences unless no record is concerned."""
    found = await site.http("POST", "/changes:preview", json=previews.new_settings(topic, **values))
    expiring_count = previews.count(found, "expiring_records")
    compacted_count = previews.count(found, "compacted_records")
    is_harmless = not (expiring_count or compacted_count or previews.count(found, "uncounted_partitions"))
    return expiring_count, compacted_count, None if is_harmless else previews.sentences(found)


async def test_a_preview_counts_what_the_next_check_deletes_and_nothing_else(source):
    await aged_topic(source)
    for query in (
        {"retention_ms": 4 * DAY_MS},
        {"retention_ms": -1},
        {"retention_bytes": 10**6},
        {"cleanup_policy": ""},
    ):
        assert await preview(source, **query) == (0, 0, None)
    words = (
        "The retention.ms of topic t changes from 7 days to 30 ms. Without retention.waits=true, a topic's own "
        "retention.ms goes by timestamps and waits for no queue. Retention will delete about 10 records."
    )
    unit = "The records of topic t will be deleted after only 30 ms. A number without a unit means milliseconds."
    assert await preview(source, retention_ms=30) == (10, 0, f"{words} {unit}")
    assert (await preview(source, retention_ms=2 * DAY_MS))[0] == 5
    assert (await preview(source, retention_ms=DAY_MS))[0] == 8
    assert (await preview(source, retention_bytes=1))[0] == 8, "retention leaves at least the limit"
    assert (await preview(source, cleanup_policy="compact", retention_ms=30))[:2] == (0, 10)
    assert (await preview(source, cleanup_policy="compact,delete", retention_ms=2 * DAY_MS))[:2] == (5, 5)
    refused = await source.http("POST", "/changes:preview", json=previews.new_settings("t", retention_ms="soon"))
    assert "soon" in refused["invalid"][0]["message"]
    assert len((await source.read())[2]) == 10


async def test_a_preview_counts_resets_and_the_topics_that_follow_a_default(tmp_path):
    async with running_site(tmp_path / "site", settings=["log.retention.hours=48"]) as site:
        await site.http("PUT", "/broker-configs/log.retention.ms", json={"value": str(4 * DAY_MS)})
        await aged_topic(site, "follows")
        await aged_topic(site, "own", **{"retention.ms": "-1"})
        await aged_topic(site, "table", **{"cleanup.policy": "compact", "retention.ms": str(DAY_MS)})
        await site.commit("g", 1, "own")
        assert await preview(site, None, log_retention_ms=None) == (0, 0, None), "the records were written just now"
        for path in (tmp_path / "site").glob("**/follows-0.*/*.log"):
            os.utime(path, (0, 0))
        assert (await preview(site, None, log_retention_ms=30))[0] == 10
        words = "The default retention.ms changes from 4 days to 2 days. Retention will delete about 5 records."
        assert await preview(site, None, log_retention_ms=None) == (5, 0, words)
        assert await preview(site, "own", retention_ms=None) == (0, 0, None)
        assert (await preview(site, "table", cleanup_policy=None))[0] == 8


@pytest.mark.ci
async def test_a_preview_asks_all_leaders_and_says_which_it_could_not_ask(tmp_path):
    async with running_site(tmp_path / "site", size=3) as site:
        topic = await site.create("t", 3)
        for partition in range(3):
            await site.write(records(b"a", b"b"), partition=partition)
        assert (await preview(site, retention_ms=30))[0] == 6
        other = next(one for one in range(3) if site.cluster.leader(topic, one).node is not site.node)
        await site.cluster.leader(topic, other).stop()
        count, _, warning = await preview(site, retention_ms=30)
        assert (count, "Could not count the records of 1 partition" in warning) == (4, True)


async def test_a_script_is_warned_of_a_loss_and_continues(source, kraft):
    await aged_topic(source)
    assert "No record is deleted now" in (await kraft(source, "topic", "config", "t", "-c", "retention.ms=5d")).err
    assert (await kraft(source, "topic", "config", "t", "-c", "retention.bytes=1", "-y")).err == ""
    await kraft(source, "topic", "config", "t", "-d", "retention.bytes")
    warning = (await kraft(source, "topic", "config", "t", "-c", "retention.ms=30")).err
    assert warning.startswith(f"Warning for {source.servers}: ")
    assert "from 5 days to 30 ms. Retention will delete about 10 records." in warning
    assert source.node.image.topic("t").configs["retention.ms"] == "30"
    assert "Warning" not in (await kraft(source, "topic", "config", "nothing", "-c", "retention.ms=30", code=3)).err


async def test_a_deletion_counts_schedules_and_jobs_and_the_log_has_the_queues_place(source, kraft, monkeypatch):
    await aged_topic(source)
    await source.http("POST", "/topics/t/schedules", json={"value": None, "delay_s": 3600})
    await kraft(source, "group", "seek", "payers", "--queue", "--to", 6, "-t", "t")
    await source.commit("readers", 1)
    asked = []
    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr("click.confirm", lambda question, **_: asked.append(question))
    await kraft(source, "topic", "delete", "t", code=1)
    assert asked[0].splitlines() == [
        "Topic t has up to 10 records.",
        "Group readers will lose up to 9 unread records.",
        "1 scheduled record will never be delivered.",
        "Queue payers will lose 4 unfinished jobs.",
        f"Delete topic t on cluster {source.cluster.cluster_id} at {source.servers}?",
    ]
    monkeypatch.setattr(Invocation, "may_prompt", False)
    with capture_logs() as events:
        await kraft(source, "group", "seek", "payers", "--to", 7, "-y")
        warning = (await kraft(source, "group", "delete", "payers", "readers", code=1)).err
        await kraft(source, "group", "delete", "payers", "readers", "-y")
    assert "Queue payers has 3 unfinished jobs, and its topics still hold about 7 finished jobs." in warning
    assert "Group readers has offsets in 1 partition, and 9 unread records." in warning
    old = [(one["change"], one["old"]) for one in events if "old" in one]
    assert old == [("set offsets", {"t-0": 6}), ("delete group", {"t-0": 7}), ("delete group", {"t-0": 1})]


async def test_a_preview_of_retention_names_the_jobs_that_go_also_beyond_what_is_due_already(source, kraft):
    await aged_topic(source)
    await kraft(source, "group", "seek", "payers", "--queue", "--to", 6, "-t", "t")
    assert "payers will lose" not in (await preview(source, retention_ms=2 * DAY_MS))[2]
    assert "payers will lose 4 unfinished jobs" in (await preview(source, retention_ms=30))[2]
    assert "payers will lose up to 4 unfinished jobs" in (await preview(source, cleanup_policy="compact"))[2]
    await source.http("PUT", "/topics/t/configs/retention.ms", json={"value": str(2 * DAY_MS)})
    assert "3 records. Queue payers will lose 2 unfinished jobs." in (await preview(source, retention_ms=DAY_MS))[2]


@pytest.mark.ci
async def test_a_trim_names_unfinished_jobs_in_a_script_and_in_its_question(source, kraft, monkeypatch):
    await aged_topic(source)
    await kraft(source, "group", "seek", "payers", "--queue", "--to", 6, "-t", "t")
    assert (await kraft(source, "topic", "trim", "t", "-o", 6)).err.endswith(": Topic t loses up to 6 records.\n")
    refusal = (await kraft(source, "topic", "trim", "t", "-o", 7, code=1)).err
    assert "Queue payers will lose 1 unfinished job. Nothing was changed: confirm with -y" in refusal
    await kraft(source, "topic", "trim", "t", "-o", 7, "-y")
    asked = []
    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr("click.confirm", lambda question, **_: asked.append(question))
    await kraft(source, "topic", "trim", "t", "-o", "end", code=1)
    assert asked[0].startswith("Topic t loses up to 3 records.\nQueue payers will lose 3 unfinished jobs.\nTrim")


async def test_the_log_has_no_old_offset_for_a_partition_that_a_queue_has_not_begun(source, kraft):
    await source.create("t", 2)
    await kraft(source, "group", "seek", "q", "--queue", "--to", 0, "-t", "t:0")
    with capture_logs() as events:
        await kraft(source, "group", "delete", "q")
    assert [one["old"] for one in events if "old" in one] == [{"t-0": 0}]


async def test_the_log_has_the_old_settings_of_the_registry(source):
    send, url = source.cluster.client.request, source.cluster.url
    with capture_logs() as events:
        for path, field, values in (("config", "compatibility", "FULL NONE"), ("mode", "mode", "READONLY READWRITE")):
            for value in values.split():
                await send("PUT", url(f"/{path}/s"), json={field: value})
            await send("DELETE", url(f"/{path}/s"))
    old = [value for one in events for value in one.get("old", {}).values()]
    assert old == [None, "FULL", "NONE", None, "READONLY", "READWRITE"]


async def test_other_questions_before_a_loss_name_the_cluster(source, kraft, monkeypatch):
    await source.cluster.client.post(source.cluster.url("/subjects/s/versions"), json={"schema": '"long"'})
    await kraft(source, "acl", "enforce", "report")
    await kraft(source, "acl", "grant", "bob", "read", "t")
    await source.create("t", 1, 1)
    await (await Transactions(source.cluster).start()).begin("x", "t")
    asked = []
    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr("click.confirm", lambda question, **_: asked.append(question))
    for line in ("schema delete s", "acl revoke bob", "transaction abort x"):
        await kraft(source, *line.split(), code=1)
        assert asked.pop().startswith(f"On cluster {source.cluster.cluster_id} at {source.servers}:\n")


async def test_a_restore_does_not_drop_a_protection_that_is_spelled_otherwise(source, kraft, folder):
    await aged_topic(source)
    await kraft(source, "backup", folder)
    restore = ("restore", folder, "--topics", "t", "--prefix", "new.", "-c")
    assert "deletion.protection" in (await kraft(source, *restore, "deletion.protection=yes", code=1)).err
    await kraft(source, *restore, "deletion.protection=True")
    await kraft(source, "topic", "delete", "new.t", code=1)


async def test_a_restore_protects_a_topic_only_when_it_opens_it(source, target, kraft, folder, monkeypatch):
    await aged_topic(source, **PROTECTED)
    assert "`kraft topic config -d deletion.protection t`" in (await kraft(source, "topic", "delete", "t", code=1)).err
    await kraft(source, "backup", folder)
    with monkeypatch.context() as interrupted:
        interrupted.setattr(TopicRestore, "open", Mock(side_effect=Failure("interrupted")))
        await kraft(target, "restore", folder, code=1)
    await kraft(target, "topic", "delete", "t")
    await kraft(target, "restore", folder)
    await kraft(target, "topic", "delete", "t", code=1)
    assert "recreated" not in (await kraft(source, "restore", folder, "--topics", "t", code=4)).err
    await kraft(source, "topic", "config", "-d", "deletion.protection", "t")
    await kraft(source, "topic", "delete", "t")
    await source.create("t")
    said = (await kraft(source, "restore", folder, "--topics", "t", code=4)).err
    assert "a client has recreated it (a task's enqueue does that by itself)" in said


@pytest.mark.ci
async def test_a_restore_blames_automatic_creation_where_that_is_on(kraft, folder, tmp_path):
    async with running_site(tmp_path / "site", settings=["auto.create.topics.enable=true"]) as site:
        await site.create("t")
        await kraft(site, "backup", folder)
        await site.http("DELETE", "/topics/t")
        await site.create("t")
        assert "because of auto.create.topics.enable=true" in (await kraft(site, "restore", folder, code=4)).err


async def test_offsets_that_expire_before_unread_records_are_reported_among_throwaway_groups(source, monkeypatch):
    monkeypatch.setattr(expiry_watch, "GATHERING_S", 0)
    monkeypatch.setattr("broker.groups.host.CROWDED_RATIO", 0)
    await aged_topic(source)
    throwaway = [f"test-{uuid.UUID(int=number * 7**44 % 2**128)}" for number in range(1, 13)]
    for group, offset in (("monthly-report", 4), ("caught-up", 10), *((name, 0) for name in throwaway)):
        await source.commit(group, offset)
    monkeypatch.setattr(source.node.clock_check, "deletion_ms", lambda: source.node.clock.wall_ms() + 8 * DAY_MS)

    def notices():
        return [one.text for one in source.node.health().findings if one.condition is Condition.OFFSETS_EXPIRED]

    with capture_logs() as events:
        await source.node.groups.expire_offsets()
        await until(lambda: len(notices()) == 2 and "11 more with a similar name" in notices()[1])
    assert "'monthly-report' expired while it had about 6 unread records of topic t" in notices()[0]
    assert "offsets.retention.minutes" in notices()[0]
    named = {one["group"]: one["old"] for one in events if "unread" in one}
    assert (named["monthly-report"], len(named)) == ({"t-0": 4}, 4)
    assert sum(one["count"] for one in events if "more groups" in one["event"]) == 9
    monkeypatch.setattr(expiry_watch, "NOTICE_MS", 0)
    assert notices() == []


async def test_s33_a_policy_that_an_earlier_release_has_accepted_deletes_no_offsets(source, kraft, monkeypatch):
    await source.create("t")
    await source.commit("g", 0)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("metadata.deciding.config_changes._check_internal", lambda *_: None)
        await kraft(
            source, "topic", "config", "__consumer_offsets", "-c", "cleanup.policy=delete", "-c", "retention.ms=1"
        )
    logs = [one.log for one in source.node.replicas() if one.log.topic_name == "__consumer_offsets"]
    assert {(log.config.retention_ms, log.config.cleanup_policy) for log in logs} == {(1, "compact")}
    (notice,) = source.node.health().notices
    await kraft(source, *notice.split("`")[1].split()[1:])
    assert source.node.health().notices == []


def extreme_value(config, end):
    if config.type is ConfigType.BOOLEAN:
        return end("false", "true")
    if config.type in (ConfigType.STRING, ConfigType.LIST):
        return "delete" if "delete" in config.choices else end(config.choices or ["q"])
    return str(end(max(0, config.minimum), config.maximum))


@pytest.mark.ci
@pytest.mark.parametrize("end", [min, max])
async def test_s33_no_value_of_any_setting_costs_an_internal_topic_its_state(tmp_path, kraft, end):
    async with running_site(tmp_path / "site", settings=["log.cleaner.backoff.ms=10"]) as site:

        async def state():
            paths = ("/consumer-groups/g/offsets", "/share-groups/q", "/topics/t/schedules")
            offsets, queue, schedules = [await site.http("GET", path) for path in paths]
            async with site.cluster.client.get(site.cluster.url("/schemas/ids/1")) as response:
                schema = (await response.json())["schema"]
            return offsets["data"][0]["offset"], queue["partitions"][0]["start_offset"], len(schedules["data"]), schema

        await aged_topic(site)
        await site.commit("g", 4)
        await kraft(site, "group", "seek", "q", "--queue", "--to", 6, "-t", "t")
        await site.http("POST", "/topics/t/schedules", json={"value": None, "delay_s": 3600})
        await site.cluster.client.post(site.cluster.url("/subjects/s/versions"), json={"schema": '"long"'})
        for topic in filter(is_internal, site.node.image.topics.values()):
            for config in TOPIC_CONFIGS.values():
                change = ConfigChange(name=config.name, value=extreme_value(config, end))
                with suppress(RefusedError):
                    await site.node.admin(AlterConfigsRequest(name=topic.name, changes=(change,)), timeout_s=30)
        site.node.apply_retention()
        await site.cluster.members[1].stop()
        await site.start_again()
        assert {one.log.log_start_offset for one in site.node.replicas()} == {0}
        assert await state() == (4, 6, 1, '"long"')


async def test_a_restore_that_begins_compaction_says_first_what_that_deletes(
    kraft, source, target, folder, monkeypatch
):
    await source.create("events")
    await source.create("prices", cleanup_policy="compact")
    await source.write(records(*[b"x"] * 11, key=b"k"), "events")
    await source.write(records(b"x", key=b"k"), "prices")
    await kraft(source, "backup", folder)
    compact = ("restore", folder, "-c", "cleanup.policy=compact")
    warning = (
        "not compacted in the backup: a-events. Of about 11 records, compaction will keep only the last of each key"
    )
    assert warning in (await kraft(target, *compact, "--prefix", "a-")).err
    assert "compact" not in (await kraft(target, *compact, "--prefix", "b-", "--topics", "prices")).err
    assert "compact" not in (await kraft(target, "restore", folder, "--prefix", "c-")).err

    before = target.topic_names
    confirm = Mock(side_effect=Failure("declined"))
    monkeypatch.setattr(Invocation, "may_ask", True)
    monkeypatch.setattr(Invocation, "confirm", confirm)
    await kraft(target, *compact, code=1)
    assert "Of about 11 records" in confirm.call_args.args[0]
    assert target.topic_names == before
