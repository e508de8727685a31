"""The addresses of this machine's network interfaces. Only Linux gives the default route."""

import ipaddress
import socket
from pathlib import Path
from typing import Final

_ROUTE_IS_UP: Final = 0x1


def addresses_by_interface() -> dict[str, str]:
    """The main IPv4 address of each interface that has one, without loopback."""
    main: dict[str, str] = {}
    for name, address in _addresses(socket.AF_INET):
        main.setdefault(name, address)
    return {name: address for name, address in main.items() if not ipaddress.ip_address(address).is_loopback}


def ipv6_addresses() -> list[str]:
    """The IPv6 addresses, without loopback and link-local ones."""
    found = [ipaddress.ip_address(address) for _, address in _addresses(socket.AF_INET6)]
    return [str(address) for address in found if not address.is_link_local and not address.is_loopback]


def _addresses(family: socket.AddressFamily) -> list[tuple[str, str]]:
    """Return each address of this family, after the name of its interface."""
    import psutil  # noqa: PLC0415 - slow to import, and only a secure cluster needs it

    return [(name, row.address) for name, rows in psutil.net_if_addrs().items() for row in rows if row.family == family]


def default_interface() -> str | None:
    """The interface of the default route with the lowest metric."""
    try:
        rows = [row.split() for row in Path("/proc/net/route").read_text(encoding="ascii").splitlines()[1:]]
    except OSError:
        return None
    default = [(int(row[6]), row[0]) for row in rows if row[1] == "00000000" and int(row[3], 16) & _ROUTE_IS_UP]
    return min(default)[1] if default else None
