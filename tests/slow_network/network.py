"""Hosts in network namespaces, with a real TCP stack and a chosen distance between each two of them.

    with Network(["node", "laptop"]) as network:
        network.link("laptop", "node", Link(round_trip_ms=80, mbit=10))
        subprocess.run([*network.inside("laptop"), "curl", f"http://{network.address('node')}:8082/"])

The hosts reach only each other, and the machine's own network does not change. The end of the block kills the
processes that still run on the hosts. `why_not` says whether this machine can make such a network.
"""

import ctypes
import functools
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Self

from tests.slow_network.relay import TUN, Link, Relay, Traffic, open_device

_CLONE_NEWNET: Final = 0x40000000
_THREAD_NAMESPACE: Final = "/proc/thread-self/ns/net"
_DEVICE: Final = "far"


@functools.cache
def why_not() -> str:
    """Why this machine can't make a `Network`; empty if it can."""
    if os.geteuid() != 0:
        return "needs root"
    if missing := [program for program in ("cc", "ip", "nsenter") if shutil.which(program) is None]:
        return f"needs the program {missing[0]}"
    try:
        with _returning_to_own_namespace():
            _call_libc("unshare", _CLONE_NEWNET)
            os.close(open_device(_DEVICE))
    except OSError as error:
        return f"needs network namespaces and {TUN}: {error}"
    return ""


def _call_libc(name: str, *arguments: int) -> None:
    """Python has `os.unshare` and `os.setns` only since 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


@contextmanager
def _returning_to_own_namespace() -> Iterator[None]:
    with Path(_THREAD_NAMESPACE).open("rb") as own:
        try:
            yield
        finally:
            _call_libc("setns", own.fileno(), _CLONE_NEWNET)


class Network:
    """Named hosts, whose links have no delay and no limit at first. Several threads may use it."""

    def __init__(self, hosts: Sequence[str]) -> None:
        self.hosts = list(hosts)
        self._namespaces: dict[str, int] = {}
        self._relay_lock = threading.Lock()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._relay = Relay([self._create_host(host, stack) for host in self.hosts])
            stack.callback(self._relay.close)
            stack.callback(self._kill_processes)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def address(self, host: str) -> str:
        return f"10.77.0.{self._number(host)}"

    def inside(self, host: str) -> list[str]:
        """The words to put before a command, so that it runs on this host."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespaces[host]}", "--"]

    @contextmanager
    def entered(self, host: str) -> Iterator[None]:
        """Move this thread to the host. The sockets, threads and processes that it creates there stay on the host."""
        with _returning_to_own_namespace():
            _call_libc("setns", self._namespaces[host], _CLONE_NEWNET)
            yield

    def link(self, one: str, other: str, link: Link, *, back: Link | None = None) -> None:
        """Replace the properties of a link, at any time. `back` is the direction from `other`, if that differs."""
        with self._relay_lock:
            self._relay.shape(self._number(one), self._number(other), link)
            self._relay.shape(self._number(other), self._number(one), back or link)

    def traffic(self, sender: str, receiver: str) -> Traffic:
        """What one host has sent to the other since the start."""
        with self._relay_lock:
            return self._relay.traffic()[self._number(sender), self._number(receiver)]

    def _number(self, host: str) -> int:
        return self.hosts.index(host) + 1

    def _create_host(self, host: str, stack: ExitStack) -> int:
        """Create the host's namespace, and return its device."""
        with _returning_to_own_namespace():
            _call_libc("unshare", _CLONE_NEWNET)
            self._namespaces[host] = os.open(_THREAD_NAMESPACE, os.O_RDONLY)
            stack.callback(os.close, self._namespaces[host])
            device = open_device(_DEVICE)
            stack.callback(os.close, device)
            commands = (
                "link set lo up\n"
                f"address add {self.address(host)}/24 dev {_DEVICE}\n"
                f"link set {_DEVICE} txqueuelen 10000 up\n"
            )
            subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)
        return device

    def _kill_processes(self) -> None:
        namespaces = {os.fstat(namespace).st_ino for namespace in self._namespaces.values()}
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # the process has ended
                if (process / "ns/net").stat().st_ino in namespaces and int(process.name) != os.getpid():
                    os.kill(int(process.name), signal.SIGKILL)
