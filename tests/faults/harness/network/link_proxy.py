"""A proxy between the nodes, with a listener for each address that a node advertises; it makes the faults of links.

It finds the node that opened a connection by the owner of the socket (/proc), so faults have a direction. A blocked
direction holds its bytes: they arrive late, or never if the connection ends. Lost packets appear as delays, as in TCP.
It needs no privilege, and runs as a process of its own (`python -m tests.faults.harness.network.link_proxy`) that reads
orders as lines of JSON from its standard input and ends with it.
"""

import asyncio
import contextlib
import json
import os
import random
import socket
import sys
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

from tests.faults.harness.network.packet_rules import NARROW_BYTES

CLIENTS = 0
"""Processes that are no nodes; their data always arrives."""
CHUNK_BYTES = 65536
RETRANSMISSION_S = 0.2
RETRANSMISSIONS_MAX = 5
SOCKETS_OF = "/proc/{}/fd"


@dataclass(slots=True)
class Weather:
    """The faults of all links between nodes, and in `cut` the directions that are blocked."""

    cut: set[tuple[int, int]] = field(default_factory=set)
    rejected: set[tuple[int, int]] = field(default_factory=set)
    cut_ports: set[tuple[int, int]] = field(default_factory=set)
    """The pairs of a node and another node's port, between which no bytes pass."""
    rejected_ports: set[tuple[int, int]] = field(default_factory=set)
    narrow: set[tuple[int, int]] = field(default_factory=set)
    """The directions in which a connection gets no further than its first chunk above `NARROW_BYTES`."""
    loss: float = 0.0
    delay_s: float = 0.0
    bytes_per_s: float = 0.0
    changed: asyncio.Event = field(default_factory=asyncio.Event)


class LinkProxy:
    """All listeners and connections of one cluster."""

    def __init__(self, chance: random.Random) -> None:
        self._weather = Weather()
        self._chance = chance
        self._process_of: dict[int, int] = {}
        self._connections: dict[asyncio.Task[None], tuple[int, int, int]] = {}
        """The source, the target and the target's port of each connection."""
        self._listeners: dict[int, tuple[asyncio.Server, int, int]] = {}
        """By port: the server, and the node and the port behind it."""
        self._holders: dict[int, socket.socket] = {}

    async def obey(self, order: dict) -> object:
        """Carry out one order: listen, nodes, weather or reset."""
        match order:
            case {"listen": node_id, "to": port, "at": own_port}:
                return await self._listen(own_port, node_id, port)
            case {"nodes": processes}:
                self._process_of = {int(node_id): pid for node_id, pid in processes.items()}
            case {"weather": now}:
                weather = self._weather
                weather.cut = {(source, target) for source, target in now.get("cut", ())}
                weather.loss, weather.delay_s = now.get("loss", 0.0), now.get("delay_s", 0.0)
                weather.bytes_per_s = now.get("bytes_per_s", 0.0)
                weather.rejected = {(source, target) for source, target in now.get("rejected", ())}
                weather.narrow = {(source, target) for source, target in now.get("narrow", ())}
                weather.cut_ports = {(source, port) for source, port in now.get("cut_ports", ())}
                weather.rejected_ports = {(source, port) for source, port in now.get("rejected_ports", ())}
                for task, (source, _, port) in list(self._connections.items()):
                    if (source, port) in weather.rejected_ports:
                        task.cancel()
                await self._close_only(now.get("closed", ()))
                weather.changed.set()
                weather.changed = asyncio.Event()
            case {"reset": pairs}:
                reset = {(source, target) for source, target in pairs}
                for task, link in list(self._connections.items()):
                    if link[:2] in reset:
                        task.cancel()
        return None

    async def _listen(self, own_port: int, node_id: int, port: int) -> int:
        server = await asyncio.start_server(
            lambda reader, writer: self._accepted(reader, writer, node_id, port), "127.0.0.1", own_port
        )
        own_port = server.sockets[0].getsockname()[1]
        self._listeners[own_port] = server, node_id, port
        return own_port

    async def _close_only(self, closed_ports: Collection[int]) -> None:
        """Let these ports refuse connections, and all others accept them."""
        for own_port, (server, node_id, port) in list(self._listeners.items()):
            if own_port in closed_ports and server.is_serving():
                server.close()
                # A socket that is bound and does not listen refuses connections, and keeps the port from other users.
                holder = self._holders[own_port] = socket.socket()
                holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                holder.bind(("127.0.0.1", own_port))
            elif own_port not in closed_ports and not server.is_serving():
                await self._listen(own_port, node_id, port)
                self._holders.pop(own_port).close()

    # --- one connection -----------------------------------------------------------------------------------------------

    async def _accepted(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, target: int, port: int
    ) -> None:
        source = self._owner(writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1])
        if (source, target) in self._weather.rejected or (source, port) in self._weather.rejected_ports:
            abort(writer)
            return
        task = asyncio.current_task()
        assert task is not None
        self._connections[task] = (source, target, port)
        ends = [writer]
        try:
            await self._passable(source, target)
            await self._passable(target, source)
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            ends.append(far_writer)
            async with asyncio.TaskGroup() as both:
                both.create_task(self._carry(reader, far_writer, source, target, (source, port)))
                both.create_task(self._carry(far_reader, writer, target, source, (source, port)))
        except* (OSError, asyncio.CancelledError):
            for end in ends:
                abort(end)
        finally:
            del self._connections[task]
            for end in ends:
                end.close()

    async def _carry(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int, way: tuple[int, int]
    ) -> None:
        """Pass on one direction of a connection. `way` has the node that has opened it, and the port that it called."""
        while chunk := await reader.read(CHUNK_BYTES):
            is_large = len(chunk) > NARROW_BYTES
            while way in self._weather.cut_ports or (is_large and (source, target) in self._weather.narrow):
                await self._weather.changed.wait()
            await self._pass(len(chunk), source, target)
            writer.write(chunk)
            await writer.drain()
        await self._passable(source, target)  # an end of connection is a packet too
        if writer.can_write_eof():
            writer.write_eof()

    async def _pass(self, size_bytes: int, source: int, target: int) -> None:
        """Return when so many bytes have crossed the link."""
        await self._passable(source, target)
        weather = self._weather
        if CLIENTS in (source, target):
            return
        wait_s = weather.delay_s * self._chance.uniform(0.5, 1.5)
        if weather.bytes_per_s:
            wait_s += size_bytes / weather.bytes_per_s
        again_s = RETRANSMISSION_S
        for _ in range(RETRANSMISSIONS_MAX):
            if self._chance.random() >= weather.loss:
                break
            wait_s += again_s
            again_s *= 2
        if wait_s:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(weather.changed.wait(), wait_s)
            await self._passable(source, target)

    async def _passable(self, source: int, target: int) -> None:
        while (source, target) in self._weather.cut:
            await self._weather.changed.wait()

    # --- who it is ----------------------------------------------------------------------------------------------------

    def _owner(self, source_port: int, listening_port: int) -> int:
        """The node whose process has the socket; CLIENTS if none has."""
        inode = inode_of_socket(source_port, listening_port)
        wanted = f"socket:[{inode}]"
        for node_id, pid in self._process_of.items():
            with contextlib.suppress(OSError):
                for link in Path(SOCKETS_OF.format(pid)).iterdir():
                    with contextlib.suppress(OSError):
                        if str(link.readlink()) == wanted:
                            return node_id
        return CLIENTS


def inode_of_socket(local_port: int, remote_port: int) -> int:
    """The inode of the connection from a loopback address and `local_port` to 127.0.0.1:remote; 0 if it has ended."""
    wanted = f":{local_port:04X} {address(remote_port)} "
    with Path("/proc/net/tcp").open(encoding="ascii") as table:
        for line in table:
            if wanted in line:
                return int(line.split()[9])
    return 0


def address(port: int) -> str:
    return f"0100007F:{port:04X}" if sys.byteorder == "little" else f"7F000001:{port:04X}"


def abort(writer: asyncio.StreamWriter) -> None:
    """Reset the connection, so that the reader does not take incomplete data for all of it."""
    with contextlib.suppress(OSError, AttributeError):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
    writer.transport.abort()


async def serve() -> None:
    proxy = LinkProxy(random.Random(int(sys.argv[1])))
    loop = asyncio.get_running_loop()
    orders = asyncio.StreamReader(limit=1 << 20)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    while line := await orders.readline():
        answer = await proxy.obey(json.loads(line))
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()
    os._exit(0)  # ends all connections with their sockets


if __name__ == "__main__":
    asyncio.run(serve())
