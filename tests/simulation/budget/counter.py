"""Counts what the simulated nodes do: calls in Python, calls to their disks, and sends and receives on the network.

A Python call counts if it enters a function of the product, or if such a function makes it. What a library then does
inside is left out, so a new release of a library changes no count. The simulator and its clients never count.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto
from functools import cache
from pathlib import Path
from types import CodeType, FrameType
from typing import Final, NamedTuple

from tests.simulation.harness.machines.virtual_loop import CURRENT_PROCESS

PROJECT: Final = Path(__file__).resolve().parents[3]
PACKAGES: Final = ("api", "archive", "broker", "kraft", "logstore", "metadata", "runtime", "schemas", "wire")
CLIENT: Final = 99
"""The address of the clients' machine."""


class Calls(NamedTuple):
    python: int
    disk: int
    network: int


class Origin(Enum):
    """What a function belongs to."""

    PRODUCT = auto()
    DISK = auto()
    NETWORK = auto()
    OTHER = auto()


@cache
def _origin_of(file: str, name: str) -> Origin:
    is_generated = file.startswith("<") and not file.startswith("<frozen")  # the codecs of messages, and dataclasses
    if is_generated or file.startswith(tuple(f"{PROJECT / package}/" for package in PACKAGES)):
        return Origin.PRODUCT
    if file.startswith(f"{PROJECT}/tests/"):
        if name.startswith(("SimulatedStorage.", "Disk.")):
            return Origin.DISK
        if name in ("Transport._send", "Transport._hand_over"):
            return Origin.NETWORK
    return Origin.OTHER


def _origin(code: CodeType) -> Origin:
    return _origin_of(code.co_filename, code.co_qualname)


class CallCounter:
    def __init__(self) -> None:
        self._python = self._disk = self._network = 0

    @property
    def calls(self) -> Calls:
        return Calls(self._python, self._disk, self._network)

    def on_event(self, frame: FrameType, event: str, _argument: object) -> None:
        """A function for `sys.setprofile`. The `frame` of a call of a built-in function is that of its caller."""
        if event not in ("call", "c_call") or (process := CURRENT_PROCESS.get()) is None or process.address == CLIENT:
            return
        origin = _origin(frame.f_code)
        if origin is Origin.PRODUCT:
            self._python += 1
        elif event == "call":
            caller = Origin.OTHER if frame.f_back is None else _origin(frame.f_back.f_code)
            self._python += caller is Origin.PRODUCT
            self._disk += origin is Origin.DISK and caller is Origin.PRODUCT
            self._network += origin is Origin.NETWORK


@contextmanager
def counting() -> Iterator[CallCounter]:
    counter = CallCounter()
    sys.setprofile(counter.on_event)
    try:
        yield counter
    finally:
        sys.setprofile(None)
