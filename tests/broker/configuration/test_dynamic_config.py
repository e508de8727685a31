"""Broker settings that an operator changes while the brokers run."""

from msgspec import structs

from broker.configuration.config import load_config
from broker.configuration.dynamic_config import DynamicConfig
from metadata.broker_settings import CLUSTER_WIDE
from metadata.delta import Delta
from metadata.image import Image


def test_a_value_for_one_broker_wins_over_the_cluster_wide_one_and_that_over_the_file():
    dynamic, seen = DynamicConfig(load_config(None, {}, ["max.connections=7"])[0]), []
    dynamic.observe(lambda config: seen.append((config.max_connections, config.producer_id_expiration_ms)))

    def change(broker_configs):
        image = structs.replace(Image.empty("c"), broker_configs=broker_configs)
        dynamic.on_image_change(image, Delta(broker_configs_changed=True))

    change({CLUSTER_WIDE: {"max.connections": "8", "producer.id.expiration.ms": "5000"}, 2: {"max.connections": "9"}})
    change({CLUSTER_WIDE: {"max.connections": "8"}, 1: {"max.connections": "10", "num.io.threads": "4"}})
    change({1: {"max.connections": "10"}})
    change({})
    assert seen == [(8, 5000), (10, 86_400_000), (7, 86_400_000)]
    assert dynamic.current.max_connections == 7
