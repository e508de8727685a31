"""Offsets that differ between the two sides are never settled in silence (M4), and copied ones do not expire (M5)."""

import shlex

import pytest
from msgspec import structs

from api.kafka.shares import describe_share_group_offsets
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.records import read_record
from cli.mirroring import groups
from tests.broker.groups.conversation import Conversation

T0 = TopicPartition("t", 0)


async def seek(site, kind, group, offset):
    await site.http("POST", f"/{kind}-groups/{group}/offsets:reset", json={"topics": ["t"], "offset": offset})


async def offset_of(site, kind, group):
    if kind == "consumer":
        return (await site.offsets())[group, "t", 0][0]
    return (await site.node.shares.coordinator.inspect(group))[0].start_offset


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["consumer", "share"])
async def test_m4_a_group_keeps_what_was_set_here_and_each_difference_is_named(
    mirror, promote, kraft, source, target, kind
):
    names = "replays", "gone-on", "rewound", "follows"

    async def offsets_here():
        return [await offset_of(target, kind, name) for name in names]

    await source.create("t")
    await source.fill(10)
    for name in names:
        await seek(source, kind, name, 5)
    await mirror()
    for site, name, offset in zip((target, target, source, source), names, (2, 8, 3, 7), strict=True):
        await seek(site, kind, name, offset)
    await target.cluster.members[1].stop()
    await target.start_again()

    said = (await mirror()).err
    assert await offsets_here() == [2, 8, 5, 7]
    assert "group replays keeps the offsets that were set here, behind those at the source (t-0: 2 here, 5 the" in said
    assert "These groups have advanced here, and stay ahead of the source: gone-on." in said
    assert "group rewound was set back at the source, but not here, where it would skip records (t-0: 5 here, 3" in said
    assert "group follows" not in said

    assert "run `kraft group delete rewound` here" in said
    await kraft(target, "group", "delete", "rewound", "--yes")
    said = (await promote("t", "-q")).err
    assert (await offsets_here(), said.count("kraft: group ")) == ([2, 8, 3, 7], 1)


@pytest.mark.ci
async def test_m4_a_queue_whose_workers_have_come_here_keeps_its_unfinished_jobs(mirror, source, target):
    await source.create("t")
    await source.fill(10)
    await seek(source, "share", "q", 5)
    await mirror()
    begun = {"partitions": [{"topic_name": "t", "partition_id": 0, "next_offset": 6}], "has_presets": False}
    await target.http("POST", "/share-groups/q/offsets:restore", json=begun)
    await seek(source, "share", "q", 9)
    assert "(t-0: 6 here, 9 there)" in (await mirror()).err
    assert await offset_of(target, "share", "q") == 6


@pytest.mark.ci
async def test_m4_an_offset_that_a_second_mirror_has_read_later_is_no_rewind(mirror, source, target, monkeypatch):
    read_all, readings = groups.GroupCopier._read_all, []

    async def read_too_early(copier, *, is_last):
        readings.append(await read_all(copier, is_last=is_last))
        if len(readings) == 1:
            readings[0]["g"].offsets["t", 0] = groups.SourceOffset(1, "")
        return readings[-1]

    await source.create("t")
    await source.fill(3)
    await source.commit("g", 3)
    await mirror()
    monkeypatch.setattr(groups.GroupCopier, "_read_all", read_too_early)
    assert ((await mirror("-q")).err, len(readings)) == ("", 2)


@pytest.mark.ci
async def test_m5_a_queue_gets_the_later_jobs_of_partitions_without_a_start_offset(mirror, source, target, monkeypatch):
    describe_topic = describe_share_group_offsets._topic

    def describe_as_kafka(image, asked, views, _states):
        """Kafka lists all partitions that the group reads, with -1 for those in which it has finished no job."""
        return describe_topic(image, structs.replace(asked, partitions=[0, 1, 2]), views, {})

    monkeypatch.setattr(describe_share_group_offsets, "_topic", describe_as_kafka)
    await source.create("t", 3)
    await source.fill(4, partition=2)
    for name in ("q", "daily"):
        started = {"partitions": [{"topic_name": "t", "partition_id": 0}], "offset": 0}
        await source.http("POST", f"/share-groups/{name}/offsets:reset", json=started)
    await source.http("PUT", "/groups/daily/configs/share.auto.offset.reset", json={"value": "by_duration:P1D"})
    assert "daily" not in (await mirror("-q")).err
    assert target.node.image.group_configs["daily"] == {"share.auto.offset.reset": "by_duration:P1D"}
    for partition in (1, 2):
        await source.fill(3, partition=partition)
    said = (await mirror("-q")).err
    assert "group q has no start offset at the source in t-2. Here it begins at the end that the mirror first" in said
    assert "`kraft group seek q -t t:2 --to WHERE`" in said
    assert [view.start_offset for view in await target.node.shares.coordinator.inspect("q")] == [0, 0, 4]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("option", [(), ("--groups", "a.b|none")])
async def test_a_group_that_cannot_be_copied_is_named_with_the_option_that_leaves_it_out(
    mirror, promote, source, target, option
):
    await source.create("t")
    await target.create("other")
    for name in ("a.b", "a-b", "unwanted"):
        await source.commit(name, 0)
    await target.http("POST", "/share-groups/a.b/offsets:reset", json={"topics": ["other"], "offset": 0})
    await mirror("--groups", "none")
    said = (await promote("t", *option, code=1)).err
    assert "kraft: group a.b: " in said
    await promote("t", *shlex.split(said.rpartition("copied, give ")[2]))
    assert target.node.groups.group("a-b").offsets.get(T0).offset == 0
    assert (target.node.groups.group("unwanted") is None) == bool(option)


def set_mirror(group, *, is_mirror):
    topic = structs.replace(group.image.topic("t"), configs={"mirror.source": "there"} if is_mirror else {})
    topics = {**group.image.topics, topic.topic_id: topic}
    group.image = structs.replace(group.image, topics=topics)


def test_m5_offsets_last_while_their_topic_is_a_mirror_and_for_their_retention_after_the_promotion():
    def wait(weeks):
        group.wait(int(weeks * group.settings.offsets_retention_ms))
        group.core.offsets.expire(["g"], group.now)
        group.carry_out()
        return group.offset()

    group = Conversation(offsets_retention_ms=7 * 86_400_000)
    set_mirror(group, is_mirror=True)
    group.commit(6)
    assert [wait(3), wait(0.5)] == [6, 6]
    set_mirror(group, is_mirror=False)
    group = group.successor()
    assert [wait(0.85), wait(0.2)] == [6, None]


@pytest.mark.parametrize("is_mirror", [True, False])
def test_m4_only_a_commit_in_a_mirror_is_marked(is_mirror):
    group = Conversation()
    set_mirror(group, is_mirror=is_mirror)
    group.commit(6)
    committed = group.successor().core.offsets.stable_offsets("g", [T0])[T0]
    assert committed.is_own == is_mirror


def test_an_offset_of_release_0_2_0_counts_as_a_copy():
    key = b"\0\1\0\1g\0\1t\0\0\0\0"
    value = b"\0\3" + (6).to_bytes(8) + b"\xff\xff\xff\xff\0\0" + (9).to_bytes(8)
    assert read_record(key, value).committed == CommittedOffset(6, commit_timestamp_ms=9, is_own=False)
