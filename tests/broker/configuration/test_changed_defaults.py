"""The defaults that differ from Kafka's in what a node deletes or drops."""

import pytest

from broker.configuration.config import load_config
from broker.groups.share.settings import kafka_presets
from metadata.image import Image
from tests.clusters import RealCluster


@pytest.mark.parametrize(("value", "has_presets"), [(None, True), ("true", True), ("false", False)])
def test_kafka_clients_get_the_presets_unless_the_file_turns_them_off(value, has_presets):
    config, _ = load_config(None, {}, [f"group.share.presets.enable={value}"] if value else [])
    assert bool(kafka_presets("g", Image.empty("c"), config.groups)) == has_presets


async def test_e1_compaction_has_a_lag_of_a_week(tmp_path):
    async with RealCluster(tmp_path, 1) as cluster:
        (node,) = cluster.running_nodes
        await cluster.create("t", cleanup_policy="compact")
        log = node.replica(node.image.topic_ids["t"], 0).log
        assert log.config.max_compaction_lag_ms == 7 * 86_400_000
