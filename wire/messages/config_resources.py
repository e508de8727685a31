"""The values of `resource_type` in DescribeConfigs, AlterConfigs and ListConfigResources: what a setting belongs to."""

from typing import Final

TOPIC: Final = 2
BROKER: Final = 4
BROKER_LOGGER: Final = 8
CLIENT_METRICS: Final = 16
GROUP: Final = 32
