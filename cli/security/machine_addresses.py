"""The names and addresses of this machine, as other machines may know it."""

import fcntl
import ipaddress
import re
import socket
import struct
from pathlib import Path
from typing import Final

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
_ADDRESS_OF_INTERFACE: Final = 0x8915
"""Linux's ioctl SIOCGIFADDR, which returns the IPv4 address of a network interface."""
_ROUTE_IS_UP: Final = 0x1
_HOST_NAME: Final = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.-]{0,251}[A-Za-z0-9])?")


def machine_hosts() -> list[str]:
    """Return every name and address at which a client may reach this machine, except link-local ones (fe80::)."""
    name = socket.gethostname()
    own = [name] if _is_host_name(name) else []
    return list(dict.fromkeys([*LOOPBACK_HOSTS, *own, *_addresses_by_interface().values(), *_ipv6_addresses()]))


def main_address() -> str | None:
    """Return the IPv4 address of the interface with the default route, or else of the first interface that has one.

    Return None if the machine has only loopback.
    """
    addresses = _addresses_by_interface()
    return addresses.get(_default_interface() or "") or next(iter(addresses.values()), None)


def is_host(text: str) -> bool:
    """Whether this is a host name or an address."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return _is_host_name(text)
    return True


def _is_host_name(text: str) -> bool:
    return _HOST_NAME.fullmatch(text) is not None


def _addresses_by_interface() -> dict[str, str]:
    """The main IPv4 address of each interface that has one, without loopback."""
    found = {}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        for _, name in socket.if_nameindex():
            try:
                answer = fcntl.ioctl(probe, _ADDRESS_OF_INTERFACE, struct.pack("256s", name.encode()[:15]))
            except OSError:
                continue  # it has none
            # The answer is a `struct ifreq`: 16 bytes of name, 4 bytes of address family and port, then the address.
            address = ipaddress.ip_address(answer[20:24])
            if not address.is_loopback:
                found[name] = str(address)
    return found


def _ipv6_addresses() -> list[str]:
    try:
        rows = Path("/proc/net/if_inet6").read_text(encoding="ascii").split("\n")
    except OSError:
        return []
    found = [ipaddress.IPv6Address(bytes.fromhex(row.split()[0])) for row in rows if row]
    return [str(address) for address in found if not address.is_link_local and not address.is_loopback]


def _default_interface() -> str | None:
    """The interface of the default route with the lowest metric."""
    try:
        rows = [row.split() for row in Path("/proc/net/route").read_text(encoding="ascii").splitlines()[1:]]
    except OSError:
        return None
    default = [(int(row[6]), row[0]) for row in rows if row[1] == "00000000" and int(row[3], 16) & _ROUTE_IS_UP]
    return min(default)[1] if default else None
