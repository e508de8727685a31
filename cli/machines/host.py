"""Parses the hosts of `kraft init --nodes`: `kafka1`, `10.0.0.1`, `fd00::1`, or with more names `kafka1=10.0.0.1`."""

import ipaddress
from typing import NamedTuple

from cli.local.data_directory import HOST
from cli.security.machine_addresses import is_host
from cli.terminal.failure import ExitCode, Failure


class Host(NamedTuple):
    """One machine. Its node advertises `name` to clients and other nodes, and its certificate also lists `others`."""

    name: str
    others: tuple[str, ...] = ()

    @property
    def folder(self) -> str:
        """The name of the host's folder.

        Colons are replaced, because `scp` would take a name with a colon for a remote path.
        """
        return self.name.replace(":", "-")


def parse_hosts(text: str) -> list[Host]:
    """Parse the value of `--nodes`. Raise Failure for a host that is invalid, named twice or unreachable for others."""
    found = [_parse_host(item.strip()) for item in text.split(",") if item.strip()]
    if not found:
        raise Failure("--nodes is empty: name each host, such as --nodes kafka1,kafka2,kafka3", ExitCode.USAGE)
    names = [name for host in found for name in (host.name, *host.others)]
    if twice := next((name for name in names if names.count(name) > 1), None):
        raise Failure(f"--nodes names {twice} twice: each host has one node", ExitCode.USAGE)
    return found


def _parse_host(item: str) -> Host:
    first, *others = [name.strip().removeprefix("[").removesuffix("]").lower() for name in item.split("=")]
    for name in (first, *others):
        if not is_host(name) or name.isdecimal():
            raise Failure(f"--nodes {item}: expected host names or addresses, without ports", ExitCode.USAGE)
        if _is_only_here(name):
            raise Failure(f"--nodes {item}: other machines can't reach {name}; name the host's own", ExitCode.USAGE)
    return Host(_canonical(first), tuple(map(_canonical, others)))


def _is_only_here(name: str) -> bool:
    if name in ("localhost", HOST):
        return True
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        return False
    return address.is_loopback or address.is_unspecified or address.is_link_local or address.is_multicast


def _canonical(name: str) -> str:
    """Return an IPv6 address in its short form, so that two spellings are not taken for two hosts. Keep other names."""
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return name
