"""Topics and groups: what is reset and what stays, what needs a yes, and a cluster that changes before the yes."""

import json

import click
import pytest

from cli.main import run
from cli.terminal.invocation import Invocation

pytestmark = pytest.mark.long
C = "/v3/clusters/-"


async def produce(real, topic, count):
    await real.cluster.led(topic, 1)
    entries = [
        {"id": str(n), "timestamp": "2020-01-01T00:00:00Z", "value": {"type": "STRING", "data": "x"}}
        for n in range(count)
    ]
    await real.http("POST", f"{C}/topics/{topic}/records:batch", {"entries": entries})


@pytest.mark.ci
async def test_unnamed_settings_are_reset_unless_they_protect_data(real):
    protecting = "-c retention.ms=-1 -c cleanup.policy=compact -c deletion.protection=true -c min.insync.replicas=1"
    await real.do(f"topic create t other {protecting} -c segment.ms=1h -c errors.deadletterqueue.group.enable=true")
    await real.do("topic create copy -c mirror.source=elsewhere")
    before = real.settings("other")
    text = "[topics.t]\n[topics.copy]\npartitions = 2"
    assert (await real.apply(text)).code == 0
    assert real.settings("t") == {key: value for key, value in before.items() if key != "segment.ms"}
    assert (real.settings("other"), real.settings("copy")) == (before, {"mirror.source": "elsewhere"})
    plan = await real.plan(text)
    assert (plan["steps"], [drift["name"] for drift in plan["drift"]]) == ([], ["copy", *"ttttt"])
    assert (await real.apply(text, "--dry-run")).code == 7
    for options, code in (("", 1), ("--yes", 0)):
        assert (await real.apply("[topics.t]\ndeletion.protection = 'default'", options)).code == code
    assert "deletion.protection" not in real.settings("t")


@pytest.mark.ci
async def test_a_shorter_retention_is_previewed_and_a_script_needs_yes_for_it(real):
    await real.do("topic create t empty -c retention.ms=-1")
    await produce(real, "t", 3)
    refused = await real.apply("[topics.new]\n[topics.t]\nretention.ms = '1d'")
    assert (refused.code, real.node.image.topic("new")) == (1, None)
    assert "Retention will delete about 3 records" in refused.out
    assert "confirm with --yes" in refused.err
    for setting in (
        "retention.ms = '1d'",
        "retention.ms = 'default'",
        "cleanup.policy = 'compact'",
        "retention.queue = 'q'",
    ):
        assert (await real.apply(f"[topics.empty]\n{setting}")).code == 1
    assert (await real.apply("[topics.t]\nretention.ms = '1d'", "--yes")).code == 0
    assert (await real.apply("[topics.t]\nretention.ms = '100000d'")).code == 0


async def test_the_plan_counts_the_jobs_that_a_queue_would_lose_and_names_ordered_queues(real):
    await real.do("topic create t -c retention.ms=-1")
    await produce(real, "t", 3)
    await real.http("PUT", f"{C}/share-groups/mails", {"topics": ["t"], "configs": {"share.order": "key"}})
    retention, growth = (await real.plan("[topics.t]\npartitions = 2\nretention.ms = '1d'"))["steps"]
    assert "3 unfinished jobs" in retention["warnings"][1]
    assert "lose their order in queue 'mails'" in growth["warnings"][0]


async def test_an_impossible_change_is_named_with_its_place_and_nothing_is_changed(real):
    await real.do("topic create t a_b -p 3")
    for text, expected in {
        "[topics.t]\npartitions = 2": "kraft.toml:3: topics.t.partitions: the topic has 3 partitions",
        "[topics.t]\nreplication_factor = 3": "`kraft partition move t -r 3`",
        "[topics.wide]\nreplication_factor = 3": "kraft.toml:2: topics.wide: ",
        "[topics.'a.b']": "collides",
        "[topics.'x.y']\n[topics.x_y]": "collides",
        "[topics.t]\nremote.storage.enable = true": "no remote storage",
        "[groups.q]\nerrors.deadletterqueue.topic.name = 'failed'": "begins with 'dlq.'",
        "[users.a]\nallow = [{operations='read', topics='t'}]": "kraft acl enforce report",
        "[quotas.users.'*']\nwrite = 1": "could never apply",
    }.items():
        ended = await real.apply(f"[topics.first]\n{text}", "--yes")
        assert (ended.code, real.node.image.topic("first")) == (4, None), ended
        assert expected in ended.err
    ended = await real.apply("cluster_id = 'other'\n[topics.first]", "--yes")
    assert (ended.code, real.node.image.topic("first")) == (4, None)
    assert "for another cluster" in ended.err
    assert "Keys will move" in (await real.apply("[topics.t]\npartitions = 4")).out


@pytest.mark.ci
async def test_a_queue_keeps_its_pause_its_declared_settings_and_its_dead_letters(real):
    await real.do("topic create t")
    declaration = {"topics": ["t"], "configs": {"share.order": "key"}, "overwrite": "declared"}
    await real.http("PUT", f"{C}/share-groups/q", declaration)
    await real.do(
        "group config q -c share.paused=true -c share.rate.limit=5/s -c errors.deadletterqueue.topic.name=dlq.x"
    )
    assert json.loads((await real.kraft("apply --export --format json")).out)["groups"] == {
        "q": {"share.rate.limit": "5/s", "errors.deadletterqueue.topic.name": "dlq.x"}
    }
    assert (await real.apply("[groups.q]\nshare.delivery.count.limit = 3")).code == 0
    assert real.node.image.group_configs["q"] == {
        "share.order": "key",
        "share.declared.settings": "share.order=key",
        "share.paused": "true",
        "share.delivery.count.limit": "3",
        "errors.deadletterqueue.topic.name": "dlq.x",
    }
    refused = await real.apply("[groups.q]\nerrors.deadletterqueue.topic.name = ''")
    assert (refused.code, "drops its failed jobs" in refused.out) == (1, True)


async def test_a_group_setting_that_costs_jobs_or_their_order_needs_yes(real):
    await real.do("group config ordered -c share.order=key", "group config bare -c errors.deadletterqueue.topic.name=")
    for text, code in {
        "[groups.ordered]": 1,
        "[groups.bare]\nshare.delivery.count.limit = 1": 1,
        "[groups.q]\nshare.auto.offset.reset = 'latest'": 1,
        "[groups.q]\nerrors.deadletterqueue.copy.record.enable = false": 1,
        "[groups.q]\nshare.delivery.count.limit = 1\nstreams.num.standby.replicas = 1": 0,
        "[groups.q]": 0,
    }.items():
        assert (await real.apply(text)).code == code, text


async def test_settings_that_the_cluster_gives_to_a_new_topic_are_no_drift(start, away):
    settings = ["default.replication.factor=-1", f"remote.storage.url={away}/store"]
    (away / "store").mkdir()
    async with start(size=3, settings=settings) as real:
        text = "[topics.t]\n[topics.u]\nremote.storage.enable = 'default'\nmin.insync.replicas = 'default'"
        assert (await real.apply(text)).code == 0
        assert real.settings("t") == real.settings("u") == {"min.insync.replicas": "2", "remote.storage.enable": "true"}
        assert (await real.apply(text, "--dry-run")).code == 0
        refused = await real.apply("[topics.t]\nremote.storage.enable = false\nremote.log.delete.on.disable = true")
        assert (refused.code, "records of topic t in remote storage are deleted" in refused.out) == (1, True)


@pytest.mark.ci
async def test_a_yes_applies_only_the_plan_that_was_shown(real, monkeypatch):
    await real.do("topic create t")
    questions = []

    def confirm(question, **_):
        questions.append(question)
        if len(questions) > 1:
            return False
        with click.Context(click.Command("other")):
            assert run(["-b", real.cluster.url(""), "-y", "topic", "config", "t", "-c", "segment.bytes=1MB"]) == 0
        return True

    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr(click, "confirm", confirm)
    assert (await real.apply("[topics.t]\nsegment.ms = '1h'")).code == 1
    assert ["segment.bytes: 1MB -> default" in question for question in questions] == [False, True]
    assert real.settings("t") == {"segment.bytes": "1000000"}
    monkeypatch.setattr(click, "confirm", lambda *_, **__: True)
    assert (await real.apply("[topics.t]\nsegment.ms = '1h'")).code == 0
    assert real.settings("t") == {"segment.ms": "3600000"}


async def test_a_yes_does_not_count_for_a_queue_that_has_begun_to_use_the_topic_since(real, monkeypatch):
    await real.do("topic create t")
    questions = []

    def confirm(question, **_):
        questions.append(question)
        with click.Context(click.Command("other")):
            seek = ["group", "seek", "mails", "--to", "start", "-t", "t", "--queue"]
            assert run(["-b", real.cluster.url(""), "-y", *seek]) == 0
        return len(questions) == 1

    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr(click, "confirm", confirm)
    assert (await real.apply("[topics.t]\nretention.ms = '1h'")).code == 1
    assert ["jobs of queue mails" in question for question in questions] == [False, True]
    assert real.settings("t") == {}


async def test_many_topics_are_planned_as_few_are(real):
    text = "".join(f"[topics.t{number}]\nsegment.ms = {number + 1}\n" for number in range(60))
    assert (await real.apply(text)).code == 0
    await real.do("topic config t59 -c segment.ms=1 -c flush.ms=1")
    (step,) = (await real.plan(text))["steps"]
    assert step["changes"] == [
        {"name": "flush.ms", "old": "1", "new": None},
        {"name": "segment.ms", "old": "1", "new": "60"},
    ]


async def test_a_node_without_the_controller_does_not_say_that_all_matches(real, monkeypatch):
    await real.do("topic create t")
    monkeypatch.setattr(type(real.node), "is_controller_unreachable", True)
    assert (await real.apply("[topics.t]", "--dry-run")).code == 5
