"""Units for settings on the command line: `retention.ms=7d`, `retention.bytes=1GB`.

The cluster and the nodes' files get plain numbers, which Kafka's tools read too.
"""

import click

from broker.configuration.units import without_unit


def parse_setting(text: str) -> str:
    """Convert the value of `key=value` to the key's unit: milliseconds for `*.ms`, bytes for `*.bytes`."""
    key, equals, value = (part.strip() for part in text.partition("="))
    if not equals or "${" in value:  # the node replaces a variable of a config provider
        return text
    try:
        plain = without_unit(key, value)
    except ValueError as error:
        raise click.BadParameter(f"{text}: expected {error}.") from None
    return text if plain == value else f"{key}={plain}"
