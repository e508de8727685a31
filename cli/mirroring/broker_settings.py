"""Reports the broker settings that differ from the source's and affect records, but can't be set on a topic (M5).

They can't be set on a group either. They are not copied, because they would also apply to the topics and groups of this
cluster that are not mirrored.
"""

import contextlib
from typing import Final

from cli.client.cluster_partitions import in_service, list_brokers
from cli.mirroring.source import Source, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import Failure
from kraft_log.core.session import CALLS
from metadata.broker_settings import PRESETS_FOR_ALL
from wire.messages import ApiKey, config_resources
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource

DEFAULTS: Final = {
    "log.cleaner.enable": "true",
    "offsets.retention.minutes": "10080",
    PRESETS_FOR_ALL: "false",
    # The first releases of Kafka with share groups have these two only for brokers.
    "group.share.delivery.count.limit": "5",
    "group.share.partition.max.record.locks": "2000",
}
"""The settings to compare, with Kraft's defaults. A default is assumed if this cluster's value can't be read."""


async def name_broker_settings(source: Source, target: Target, troubles: Troubles) -> None:
    """Compare the settings of one broker of each cluster, and print a notice for each difference.

    If the source refuses to show its settings, that is only a notice too, because the mirror works without this right.
    """
    try:
        values_there = await _read_source(source)
    except Failure as failure:
        troubles.notice_once(
            "The settings of the source's brokers, such as offsets.retention.minutes, and of groups other than its "
            f"share groups may differ here: {failure.message}."
        )
        return
    values_here = DEFAULTS | await _read_here(target)
    for key, value in ({PRESETS_FOR_ALL: "false"} | values_there).items():  # Kafka has no presets
        if value != values_here[key]:
            troubles.notice_once(
                f"The brokers' setting {key} is not copied: it is {value} at the source, and {values_here[key]} here."
            )


async def _read_source(source: Source) -> dict[str, str]:
    broker_id = source.broker_ids[0]
    request = DescribeConfigsRequest([DescribeConfigsResource(config_resources.BROKER, str(broker_id), list(DEFAULTS))])
    (result,) = (await source.connection(broker_id).ask(ApiKey.DESCRIBE_CONFIGS, request)).results
    if result.error_code:
        raise refusal(result.error_code, needs="DescribeConfigs on the cluster")
    return {entry.name: entry.value for entry in result.configs if entry.name in DEFAULTS and entry.value is not None}


async def _read_here(target: Target) -> dict[str, str]:
    with contextlib.suppress(Failure):
        for broker in filter(in_service, await target.call(list_brokers)):
            rows = (await target.read(CALLS.list_broker_configs(broker["broker_id"])))["data"]
            return {row["name"]: str(row["value"]) for row in rows if row["name"] in DEFAULTS}
    return {}
