"""A preview is refused beyond its limits, commands split theirs, and each change asks only what it must (Q12)."""

import pytest

from api.http.previews.usage import Usage
from tests.simulation.queues.sites import scenario

pytestmark = pytest.mark.ci

C = "/v3/clusters/-"
RECORD = {"value": {"type": "STRING", "data": "job"}}


def setting(path, value):
    return {"method": "PUT", "path": C + path, "body": {"value": value}}


async def preview(site, *changes):
    return await site.world.ask("POST", "/changes:preview", {"changes": changes})


async def consequences(site, *changes):
    status, answer = await preview(site, *changes)
    assert (status, answer["invalid"]) == (200, []), answer
    return answer["consequences"]


def limit_partitions(monkeypatch, count):
    for module in ("usage", "judge", "topic_rules", "group_rules"):
        monkeypatch.setattr(f"api.http.previews.{module}.PARTITIONS_MAX", count)
    monkeypatch.setattr("broker.shares.usage.readers.PARTITIONS_MAX", count)


async def make_queue(site):
    await site.run("topic create a b c -p 2")
    await site.must("PUT", "/share-groups/mails", {"topics": ["a", "b", "c"]})
    for _ in range(3):
        await site.must("POST", "/topics/c/partitions/0/records", RECORD)


@pytest.mark.filterwarnings("ignore:Sending a large body")
@scenario()
async def test_a_preview_beyond_a_limit_is_refused(site):
    await site.run("topic create wide -p 2")
    change = setting("/topics/wide/configs/retention.ms", "100000")
    for changes, status, words in (
        ([change | {"path": "/?" + 8190 * "a"}], 400, "8190"),
        ([change | {"body": {"value": (4 << 20) * "1"}}], 413, "above 4194304 bytes: preview fewer"),
        (5001 * [change], 413, "more than 10,000 partitions: preview fewer"),
    ):
        refused_status, error = await preview(site, *changes)
        assert (refused_status, words in error["message"]) == (status, True), error


def test_a_single_change_of_too_many_partitions_gets_unknown_counts_and_a_command_splits_several(monkeypatch):
    async def play(site):
        await make_queue(site)
        limit_partitions(monkeypatch, 3)
        for name, value, needs_confirmation in (("log.retention.bytes", "1", True), ("log.retention.ms", "1", False)):
            found = await consequences(site, setting(f"/broker-configs/{name}", value))
            assert (found[0]["counts"]["records"], found[0]["needs_confirmation"]) == (None, needs_confirmation)
        refused = await site.cluster.kraft("topic", "delete", "a", "b", "c", says_yes=False)
        assert (refused.exit_code, "mails will lose 3 unfinished jobs" in refused.stderr) == (1, True), refused

    scenario()(play)()


def seek_to_end(group):
    return {"method": "POST", "path": f"{C}/share-groups/{group}/offsets:reset", "body": {"to": "latest"}}


def test_the_partitions_of_groups_count_for_the_limit(monkeypatch):
    async def play(site):
        await make_queue(site)
        for name in ("x", "y"):
            await site.run(f"group seek {name} --to start -t a,b,c")
        deletions = [{"method": "DELETE", "path": f"{C}/consumer-groups/{name}"} for name in ("x", "y", "mails")]
        limit_partitions(monkeypatch, 11)
        for first, second in (deletions[:2], deletions[1:], [seek_to_end("mails")] * 2):
            assert (await preview(site, first, second))[0] == 413, first
            assert "Could not count" not in str(await consequences(site, second))
        refused = await site.cluster.kraft("group", "delete", "x", "y", "mails", says_yes=False)
        assert (refused.exit_code, "mails has 3 unfinished jobs" in refused.stderr) == (1, True), refused

        limit_partitions(monkeypatch, 5)
        for change in (deletions[2], seek_to_end("mails")):
            last = (await consequences(site, change))[-1]
            assert (last["needs_confirmation"], "concerns more than" in last["sentence"]) == (True, True), last

    scenario()(play)()


def test_the_nodes_are_asked_as_often_for_many_seeks_as_for_one(monkeypatch):
    async def play(site):
        await make_queue(site)
        calls = []
        read_groups = Usage.read_groups
        monkeypatch.setattr(Usage, "read_groups", lambda usage, call: calls.append(call) or read_groups(usage, call))
        of_one = await consequences(site, seek_to_end("mails"))
        calls_count = len(calls)
        of_many = await consequences(site, *[seek_to_end("mails")] * 20)
        assert len(calls) == 2 * calls_count
        assert [each["sentence"] for each in of_many] == [each["sentence"] for each in of_one]

    scenario()(play)()


def test_too_many_consequences_are_refused_or_shortened(monkeypatch):
    async def play(site):
        await make_queue(site)
        monkeypatch.setattr("api.http.previews.judge.LISTED_BYTES_MAX", 1)
        deletion = {"method": "DELETE", "path": f"{C}/topics/c"}
        assert (await preview(site, deletion, deletion))[0] == 413
        _, rest = await consequences(site, deletion)
        assert (rest["needs_confirmation"], "more consequences" in rest["sentence"]) == (True, True)

    scenario()(play)()


@scenario()
async def test_a_change_that_can_only_keep_more_needs_no_confirmation(site):
    await make_queue(site)
    await site.run("topic config c -c cleanup.policy=compact,delete -c retention.ms=1d -c retention.bytes=1GB")
    for name, value in (
        ("retention.ms", "-1"),
        ("retention.waits", "true"),
        ("retention.bytes", "2000000000"),
        ("retention.jobs", "true"),
        ("cleanup.policy", "delete"),
        ("segment.ms", "9999999999"),
        ("max.compaction.lag.ms", "9999999999"),
        ("min.cleanable.dirty.ratio", "0.9"),
    ):
        assert await consequences(site, setting(f"/topics/c/configs/{name}", value)) == [], name
    for body in ({"to": "earliest"}, {"shift": -1}, {"offset": 0}, {"timestamp": 0}, {"to": "latest", "topics": ["a"]}):
        seek = {"method": "POST", "path": f"{C}/share-groups/mails/offsets:reset", "body": body}
        assert [each for each in await consequences(site, seek) if each["needs_confirmation"]] == [], body


@scenario()
async def test_a_seek_in_any_form_counts_the_jobs_that_another_queue_loses(site):
    await make_queue(site)
    await site.must("PUT", "/share-groups/audit", {"topics": ["c"]})
    await site.run("topic config c -c retention.queue=mails")
    for body in ({"to": "latest"}, {"shift": 9}, {"offset": 3}, {"timestamp": 2**41, "topics": ["c"]}):
        seek = {"method": "POST", "path": f"{C}/share-groups/mails/offsets:reset", "body": body}
        asked = [each["sentence"] for each in await consequences(site, seek) if each["needs_confirmation"]]
        assert "Queue audit will lose 3 unfinished jobs." in asked, body


@scenario()
async def test_pending_schedules_make_a_risk_need_a_confirmation(site):
    await make_queue(site)
    await site.must("POST", "/topics/a/schedules", {"id": "later", "delay_s": 3600, "value": None})
    found = await consequences(site, setting("/topics/a/configs/retention.bytes", "1"))
    assert [each["counts"] for each in found if each["needs_confirmation"]] == [{"schedules": 1}]


async def confirmed_counts(site, change):
    return [each["counts"] for each in await consequences(site, change) if each["needs_confirmation"]]


@scenario()
async def test_jobs_that_wait_for_their_queue_make_its_start_and_its_letters_need_a_confirmation(site):
    await site.run("topic create early -p 1 -c retention.jobs=true")
    changes = [
        setting("/groups/future/configs/share.auto.offset.reset", "latest"),
        setting("/groups/future/configs/errors.deadletterqueue.topic.name", ""),
        setting("/broker-configs/group.share.presets.enable", "false"),
    ]
    assert [await confirmed_counts(site, change) for change in changes] == [[], [], []]
    await site.must("POST", "/topics/early/partitions/0/records", RECORD)
    for change in changes:
        assert {"unfinished_jobs": None} in await confirmed_counts(site, change), change

    await site.must("POST", "/share-groups/future/offsets:reset", {"topics": ["early"], "to": "earliest"})
    assert await confirmed_counts(site, changes[0]) == [], "the queue has started"


@scenario()
async def test_the_end_of_dead_letters_needs_a_confirmation_for_schedules_and_for_unstarted_partitions(site):
    await site.run("topic create a b -p 1")
    changes = [setting(f"/groups/{name}/configs/errors.deadletterqueue.topic.name", "") for name in "ab"]
    for name in "ab":
        await site.must("PUT", f"/share-groups/{name}", {"topics": [name]})
    assert [await confirmed_counts(site, change) for change in changes] == [[], []]
    await site.must("POST", "/topics/a/schedules", {"id": "later", "delay_s": 3600, "value": None})
    await site.must("PATCH", "/topics/b", {"partitions_count": 2})
    await site.must("POST", "/topics/b/partitions/1/records", RECORD)
    assert [await confirmed_counts(site, change) for change in changes] == [[{}], [{}]]


@scenario()
async def test_retention_queue_needs_a_confirmation_for_the_schedules_that_another_queue_needs(site):
    await make_queue(site)
    await site.must("POST", "/topics/a/schedules", {"id": "later", "delay_s": 3600, "value": None})
    change = setting("/topics/a/configs/retention.queue", "mails")
    assert await confirmed_counts(site, change) == []
    await site.must("PUT", "/share-groups/audit", {"topics": ["a"]})
    assert await confirmed_counts(site, change) == [{"schedules": 1}]


@scenario(nodes_count=3)
async def test_consequences_that_lose_no_work_stop_no_script(site):
    await site.run("topic create orders -p 1 -r 3 -c min.insync.replicas=1")
    acl = {"resource_type": "TOPIC", "resource_name": "*", "pattern_type": "LITERAL", "principal": "User:*"}
    acl |= {"host": "*", "operation": "ALL", "permission": "ALLOW"}
    for change, words in (
        (setting("/topics/orders/configs/min.insync.replicas", "3"), "the failure of one node can stop the writes"),
        ({"method": "POST", "path": f"{C}/acls", "body": acl}, "every user may do everything with every topic"),
        ({"method": "GET", "path": "/consumers/billing/instances/one/records"}, "moves group billing"),
    ):
        (found,) = await consequences(site, change)
        assert (words in found["sentence"], found["is_destructive"], found["needs_confirmation"]) == (
            True,
            False,
            False,
        )
    assert await consequences(site, setting("/topics/orders/configs/min.insync.replicas", "2")) == []
    await site.run("topic config orders -c min.insync.replicas=3")
    assert await consequences(site, setting("/topics/orders/configs/min.insync.replicas", "4")) == []
    assert await consequences(site, {"method": "GET", "path": f"{C}/topics/orders"}) == []
