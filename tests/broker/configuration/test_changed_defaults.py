"""Defaults that delete, or that nodes of 0.14.0 would act differently on, wait for metadata version 15."""

import pytest
from msgspec import structs

from broker.configuration.config import load_config
from broker.configuration.stated_defaults import stated_defaults
from broker.groups.share.settings import kafka_presets
from broker.health.differing_files import differing_file_notices
from metadata.deciding import controller
from metadata.image import Image
from metadata.requests import SetMetadataVersionRequest
from tests.clusters import RealCluster
from tests.waiting import until


def image_of(version, **fields):
    return structs.replace(Image.empty("c"), cluster_metadata_version=version, **fields)


@pytest.mark.parametrize(
    ("version", "value", "has_presets"), [(14, None, False), (15, None, True), (14, "true", True), (15, "false", False)]
)
def test_kafka_clients_get_the_presets_from_the_upgrade_on(version, value, has_presets):
    config, _ = load_config(None, {}, [f"group.share.presets.enable={value}"] if value else [])
    assert bool(kafka_presets("g", image_of(version), config.groups)) == has_presets


@pytest.mark.parametrize(("version", "minutes", "count"), [(14, "10080", 0), (14, "60", 1), (15, "10080", 1)])
def test_the_old_default_of_the_offsets_retention_is_no_difference_during_the_upgrade(version, minutes, count):
    stated = stated_defaults(load_config(None, {}, [])[0])
    assert "offsets.retention.minutes" not in stated, "an old node would report it"
    image = image_of(version, file_defaults={1: stated, 2: stated | {"offsets.retention.minutes": minutes}})
    assert len(list(differing_file_notices(image))) == count


async def test_e1_compaction_has_a_lag_of_a_week_from_the_upgrade_on(tmp_path, monkeypatch):
    monkeypatch.setattr(controller, "LATEST_METADATA_VERSION", 14)
    async with RealCluster(tmp_path, 1) as cluster:
        (node,) = cluster.running_nodes
        await cluster.create("t", cleanup_policy="compact")
        log = node.replica(node.image.topic_ids["t"], 0).log
        assert (node.image.cluster_metadata_version, log.config.max_compaction_lag_ms) == (14, 2**63 - 1)
        monkeypatch.undo()
        await node.admin(SetMetadataVersionRequest(version=15), timeout_s=30)
        await until(lambda: log.config.max_compaction_lag_ms == 7 * 86_400_000)
