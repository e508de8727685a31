"""Converts settings with units on the command line, such as `retention.ms=7d` or `retention.bytes=1GB`, to numbers.

The cluster and the nodes' files get plain numbers, which Kafka's tools can read too. A setting's declaration says
whether its value is a number, and the end of its name says in which unit. Values that are not numbers are passed on
unchanged. So are the values of unknown settings, which the cluster refuses while suggesting a similar name.
"""

import click

from broker.configuration.units import without_unit


def parse_setting(text: str) -> str:
    """Convert the numbers in `key=value` to the key's unit: milliseconds for `*.ms`, bytes for sizes and rates."""
    key, equals, value = (part.strip() for part in text.partition("="))
    if not equals or "${" in value:  # the node replaces a variable of a config provider
        return text
    try:
        plain = _without_units(key, value)
    except ValueError as error:
        raise click.BadParameter(f"{text}: expected {error}.") from None
    return text if plain == value else f"{key}={plain}"


def _without_units(key: str, value: str) -> str:
    # Most calls of these commands have no setting, and should start without the declarations.
    from metadata.group_configs import GROUP_CONFIGS  # noqa: PLC0415 - see above
    from metadata.topic_configs import TOPIC_CONFIGS, ConfigType  # noqa: PLC0415 - see above

    declared = TOPIC_CONFIGS.get(key) or GROUP_CONFIGS.get(key)
    if declared is None:
        from broker.configuration.broker_configs import type_of  # noqa: PLC0415 - see above

        kind = type_of(key)
    elif declared.lists_numbers:
        return ",".join(without_unit(key, part.strip()) for part in value.split(","))
    else:
        kind = declared.type
    return without_unit(key, value) if kind in (ConfigType.INT, ConfigType.LONG) else value
