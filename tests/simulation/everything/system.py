"""Turns the operating system of this process into the simulated one, for code that has no port for it.

The real quorum, the HTTP API and the `kraft` command read clocks, draw random numbers, start threads and open sockets
by themselves. During a run all of these go to the virtual loop, the seed and the simulated network.
"""

import asyncio
import contextlib
import os
import random
import signal
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any
from unittest.mock import patch

import aiohttp
import pysyncobj.syncobj

from api import served_node
from api.http.atomic import transactional_ids
from archive import opening
from broker import steps
from cli.client import concurrent_requests
from cli.client.command_session import CommandSession
from kraft import threaded_quorum
from kraft.files.disk import PosixDisk
from kraft.peers.transport import PeerTransport
from kraft.threaded_quorum import ThreadedQuorum, settle
from kraft_log.core.requests import requester
from kraft_log.core.runtimes import async_runtime, blocking_runtime
from tests.simulation.everything.programs import RUNNING, ProgramSocket, current_program
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS, VirtualLoop, current_process

_TCP_OPTIONS = ("ssl", "resolver", "use_dns_cache")


class _QuorumThread:
    """Runs a member of the quorum as a task of the node's loop."""

    def __init__(self, target: Any, _name: str) -> None:
        self._quorum = target.__self__
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        await self._quorum._run_member()
        settle(self._quorum._ended, None, None)

    def join(self) -> None:
        """The task has ended."""


class _Connector(aiohttp.BaseConnector):
    """Connects a client, or a node that forwards a request to another one.

    When the process is killed, it and its connections count as closed, since aiohttp would warn of them otherwise.
    Simulated sockets can't be half closed, so a worker that stops gets no connection on which to end its poll.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**{name: value for name, value in options.items() if name not in _TCP_OPTIONS})
        current_process().on_killed.append(lambda: setattr(self, "_closed", True))

    async def _create_connection(self, req: Any, traces: Any, timeout: Any) -> Any:  # noqa: ASYNC109 - aiohttp's
        try:
            async with asyncio.timeout(timeout.sock_connect):
                _, protocol = await self._loop.create_connection(self._factory, req.host, req.port)
        except ConnectionRefusedError as error:
            raise aiohttp.ClientConnectorError(req.connection_key, error) from error
        return protocol

    async def connect(self, *arguments: Any, **options: Any) -> Any:
        connection = await super().connect(*arguments, **options)
        current_process().on_killed.append(lambda: setattr(connection, "_protocol", None))
        return connection


class _OrderedSet(dict[Any, None]):
    def add(self, member: Any) -> None:
        self[member] = None

    def discard(self, member: Any) -> None:
        self.pop(member, None)


def _with_ordered_set(real: Callable[..., None]) -> Callable[..., None]:
    """The order of a set of connections or futures depends on their addresses in memory, which no seed decides."""

    def init(owner: Any, *arguments: Any, **options: Any) -> None:
        real(owner, *arguments, **options)
        owner._open = _OrderedSet()

    return init


def _closed_at_death(real: Callable[..., Any]) -> Callable[..., Any]:
    """The kernel closes the files of a process that dies, which also frees its locks."""

    def open_and_note(disk: PosixDisk, *arguments: Any) -> Any:
        file = real(disk, *arguments)
        current_process().on_killed.append((file or disk).close)
        return file

    return open_and_note


def _in_programs(simulated: Callable[..., Any], real: Callable[..., Any]) -> Callable[..., Any]:
    def call(*arguments: Any, **options: Any) -> Any:
        program = current_program()
        return real(*arguments, **options) if program is None else simulated(program, *arguments)

    return call


def _connect(address: tuple[str, int], timeout_s: float, *_: Any) -> ProgramSocket:
    program = current_program()
    assert program is not None, "only programs have sockets that block"
    return ProgramSocket(program, address[1], timeout_s)


async def _send_nothing_early(*_: Any, **__: Any) -> None:
    """The command then sends each read when it needs the answer."""


@contextlib.contextmanager
def simulated_system(loop: VirtualLoop, seed: int, store_at: Callable[[str], Any]) -> Iterator[None]:
    """`store_at` returns the store that stands for a folder."""
    entropy, state = random.Random(f"{seed} entropy"), random.getstate()
    with contextlib.ExitStack() as stack:
        for owner, name, replacement in (
            (time, "monotonic", loop.time),
            (time, "time", lambda: MACHINE_EPOCH_MS / 1000 + loop.time()),
            (time, "time_ns", lambda: MACHINE_EPOCH_MS * 1_000_000 + int(loop.time() * 1e9)),
            (time, "sleep", _in_programs(lambda program, seconds: program.sleep(seconds), time.sleep)),
            (pysyncobj.syncobj, "monotonicTime", loop.time),
            (steps, "perf_counter", loop.time),
            (PeerTransport, "__init__", _with_ordered_set(PeerTransport.__init__)),
            (ThreadedQuorum, "__init__", _with_ordered_set(ThreadedQuorum.__init__)),
            (os, "urandom", entropy.randbytes),
            (random, "_urandom", entropy.randbytes),
            (asyncio, "run", _in_programs(lambda program, work: program.run_coroutine(work), asyncio.run)),
            (threaded_quorum, "start_thread", _QuorumThread),
            (loop, "set_exception_handler", lambda _handler: None),  # the quorum would take all errors for its own
            (served_node, "READY_POLL_S", 0.1),  # nodes wait for many seconds here, and each poll costs time
            (transactional_ids, "POOL_SIZE", 1),  # each start asks the coordinators about all of them
            (socket, "create_connection", _connect),
            (blocking_runtime, "_is_closed_by_peer", lambda used: used.sock.is_closed_by_peer),
            (blocking_runtime, "monotonic_with_sleep", loop.time),
            (async_runtime, "monotonic_with_sleep", loop.time),
            (concurrent_requests, "AT_ONCE_MAX", 1),  # a program has only one thread
            (requester, "may_race", lambda _call: False),  # for the same reason
            (CommandSession, "send_early", _send_nothing_early),  # and again
            (signal, "signal", _in_programs(lambda *_: None, signal.signal)),
            (aiohttp, "TCPConnector", _Connector),
            (async_runtime, "_NotingConnector", _Connector),
            (opening, "FolderStore", lambda path, **_: store_at(str(path))),
            # The metadata directories are real ones. No power failure reaches them, so a sync would only cost time.
            (os, "fsync", lambda _descriptor: None),
            (os, "fdatasync", lambda _descriptor: None),
            (PosixDisk, "_open", _closed_at_death(PosixDisk._open)),
            (PosixDisk, "lock", _closed_at_death(PosixDisk.lock)),
        ):
            stack.enter_context(patch.object(owner, name, replacement))
        stack.callback(random.setstate, state)
        random.seed(seed)
        try:
            yield
        finally:
            while RUNNING:
                RUNNING[0].kill()
