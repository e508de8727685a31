"""Compiles and drives `relay.c`, which gives the links between TUN devices a delay, loss and a rate."""

import fcntl
import os
import struct
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

HOSTS_MAX: Final = 32
TUN: Final = "/dev/net/tun"
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN_AND_NO_PI: Final = 0x1001


@dataclass(frozen=True, kw_only=True)
class Link:
    """The properties of a link. The default is a link without delay, loss or limit."""

    round_trip_ms: float = 0.0
    """Each direction has half of this delay."""
    jitter_ms: float = 0.0
    loss: float = 0.0
    """The share of the packets that each direction loses."""
    mbit: float = 0.0
    """The rate of each direction, or 0 for no limit."""
    queue_ms: float = 100.0
    """A packet that would wait longer for the rate is dropped, as by a router with a full buffer."""


@dataclass(frozen=True)
class Traffic:
    """What one host has sent to another, including the packets that were dropped."""

    packets: int
    bytes: int
    dropped_packets: int
    delivered_bytes: int


def open_device(name: str) -> int:
    """Create a TUN device in this thread's network namespace; it exists until the returned descriptor is closed."""
    device = os.open(TUN, os.O_RDWR)
    try:
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN_AND_NO_PI))
    except OSError:
        os.close(device)
        raise
    return device


class Relay:
    """The relay's process. Host number N, counted from 1, has the N-th device and an address that ends with `.N`."""

    def __init__(self, devices: Sequence[int]) -> None:
        assert 2 <= len(devices) <= HOSTS_MAX
        with tempfile.TemporaryDirectory() as folder:
            program = f"{folder}/relay"
            subprocess.run(["cc", "-O2", "-o", program, Path(__file__).with_suffix(".c")], check=True)
            self._process = subprocess.Popen(
                [program, *map(str, devices)],
                pass_fds=devices,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                start_new_session=True,  # an interrupt is for the caller, which may need the links to clean up
            )

    def shape(self, sender: int, receiver: int, link: Link) -> None:
        """Replace the properties of one direction of a link."""
        delays_us = link.round_trip_ms * 500, link.jitter_ms * 1000
        figures = sender, receiver, *delays_us, link.loss * 1e6, link.mbit * 125_000, link.queue_ms * 1000
        self._order(" ".join(str(round(figure)) for figure in figures))

    def traffic(self) -> dict[tuple[int, int], Traffic]:
        """The traffic since the start, by sender and receiver."""
        rows = [[int(word) for word in line.split()] for line in self._order("count")]
        return {(sender, receiver): Traffic(*counts) for sender, receiver, *counts in rows}

    def close(self) -> None:
        self._process.communicate()

    def _order(self, order: str) -> list[str]:
        assert self._process.stdout is not None
        print(order, file=self._process.stdin, flush=True)
        lines = []
        while (line := self._process.stdout.readline()) != "\n":
            assert line, "the relay has ended"
            lines.append(line)
        return lines
