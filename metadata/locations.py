"""Where brokers run: the rack that their configuration names, and the machine behind their address.

Two brokers share a machine if the other nodes reach them at the same host. So a public address that several machines
share behind NAT does not count, and a container with its own address counts as a machine. All brokers on loopback
addresses are on one machine. Brokers with different values of `broker.rack` never share a machine.
"""

import ipaddress
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

LOOPBACK: Final = "localhost"


class Location(NamedTuple):
    """A broker's rack and machine. Brokers without a rack count as one rack, and equal locations mean one machine."""

    rack: str | None
    host: str


Locations = Mapping[int, Location]
"""The location of each broker, by broker id."""


class Spread(NamedTuple):
    """On how many racks and machines some brokers run. When two spreads are compared, the racks decide first."""

    racks: int
    machines: int


def location_of(rack: str | None, peer_host: str) -> Location:
    """The location of a broker with this rack, which other nodes reach at this host."""
    return Location(rack, _canonical(peer_host))


def spread_of(broker_ids: Iterable[int], locations: Locations) -> Spread:
    found = {locations[broker_id] for broker_id in broker_ids}
    return Spread(len({location.rack for location in found}), len(found))


def _canonical(host: str) -> str:
    """Return the host in a canonical spelling, so that equal addresses compare equal. Names are not resolved."""
    name = host.lower().removesuffix(".")
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        return name
    return LOOPBACK if address.is_loopback else str(address)
