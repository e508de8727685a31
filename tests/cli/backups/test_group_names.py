"""Every name that a Kafka client can give a group passes through backup, restore and mirror."""

import pytest
from msgspec import Raw, msgpack
from msgspec.structs import replace

from archive.checkpoints import GROUP_SETTINGS, checkpoint_key, decode_checkpoint, encode_checkpoint
from broker.groups.all_offsets import collect_all_offsets
from metadata.requests import AlterGroupConfigsRequest, ConfigChange
from tests.api.kafka.harness.raw_client import OPENED, RawClient
from tests.cli.backups.sites import running_site
from wire.messages import ApiKey
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic

NAMES = ["", ".", "..", "-", "a/b?c#%2F{}", "line\nend\x00", "群" * 1000, "x" * 1025, "群" * 10_922]
QUEUE = "q" * 5000
TIMEOUT = "consumer.session.timeout.ms"


async def groups_of(site):
    return await collect_all_offsets(site.node.image, site.node.calls)


async def commit_as_kafka_client(site, group_id, partitions_count):
    client = await RawClient.connect(site.cluster.nodes[0].clients.port)
    partitions = [OffsetCommitRequestPartition(index, committed_offset=0) for index in range(partitions_count)]
    topic = OffsetCommitRequestTopic("t", site.node.image.topic_ids["t"], partitions)
    answer = await client.ask(ApiKey.OFFSET_COMMIT, OffsetCommitRequest(group_id, topics=[topic]))
    OPENED.remove(client)
    client.close()
    assert {partition.error_code for partition in answer.topics[0].partitions} == {0}


@pytest.mark.ci
async def test_every_name_of_a_group_is_restored_and_mirrored(kraft, source, target, folder, tmp_path, monkeypatch):
    monkeypatch.setattr("cli.mirroring.fetcher.ROUND_S", 0.01)
    monkeypatch.setattr("cli.mirroring.promotion.QUIET_S", 0.05)
    await source.create("t", 10)
    queue = {"group_id": QUEUE, "partitions": [{"topic_name": "t", "partition_id": 0, "next_offset": 0}]}
    await source.http("POST", "/share-groups:restore", json=queue)
    await kraft(source, "backup", folder)  # which waits until all coordinators answer
    for name in NAMES:
        await commit_as_kafka_client(source, name, 10)
        if 0 < len(name) <= 1024:
            change = ConfigChange(name=TIMEOUT, value="50000")
            await source.node.admin(AlterGroupConfigsRequest(group_id=name, changes=(change,)), timeout_s=30)
    expected = await groups_of(source)
    assert expected.keys() == {*NAMES, QUEUE}
    await kraft(source, "backup", folder)
    async with running_site(tmp_path / "three nodes", 3) as restored:  # so that some requests are forwarded
        await kraft(restored, "restore", folder)
        assert await groups_of(restored) == expected
        assert restored.node.image.group_configs == source.node.image.group_configs
    await kraft(target, "mirror", "--from", source.cluster.bootstrap, "--once")
    await kraft(target, "mirror", "promote", "t", "--from", source.cluster.bootstrap)
    assert await groups_of(target) == expected


async def test_an_item_that_is_refused_is_named_and_stops_neither_the_records_nor_other_items(
    kraft, source, target, folder
):
    await source.create("t")
    await source.fill(2)
    await kraft(source, "backup", folder)
    path = folder / checkpoint_key(1)
    group_settings = {"bad": {"no.such.key": "1"}, "good": {TIMEOUT: "50000"}}
    checkpoint = replace(
        decode_checkpoint(path.read_bytes(), label=""),
        settings={"no.such.key": "1", "log.retention.ms": "999999999"},
        sections={GROUP_SETTINGS: Raw(msgpack.encode(group_settings))},
    )
    path.write_bytes(encode_checkpoint(checkpoint))
    errors = (await kraft(target, "restore", folder, code=1)).err
    assert all(text in errors for text in ("2 items were not", "the setting no.such.key", "the settings of group bad"))
    assert await target.read() == await source.read()
    image = target.node.image
    assert (list(image.group_configs), len(image.broker_configs)) == (["good"], 1)
    assert "mirror.source" not in image.topic("t").configs
