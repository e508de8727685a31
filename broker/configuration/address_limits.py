"""The value of `max.connections.per.ip.overrides`. Names are resolved once, at the start, as in Kafka."""

import socket
from collections.abc import Mapping
from functools import partial

from broker.configuration.config_values import split_list
from broker.configuration.name_lookups import look_up


def address_limits(text: str) -> Mapping[str, int]:
    """Parse `host:count`, separated by commas; returns the counts by address, with all addresses of a name."""
    limits: dict[str, int] = {}
    for entry in split_list(text):
        host, _, count = entry.rpartition(":")
        ask = partial(socket.getaddrinfo, host.strip("[] "), None)
        try:
            found = look_up(ask) if host and count.strip().isdecimal() else []
        except (OSError, UnicodeError):
            found = []
        if not found:
            raise ValueError("host:count, with an address or a name that this machine knows")
        limits |= {str(address[4][0]): int(count) for address in found}
    return limits
