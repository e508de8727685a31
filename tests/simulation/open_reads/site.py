"""A simulated cluster with default timeouts, its topic of two partitions, and the changes that this topic can meet."""

import asyncio
import json
from typing import Any, Final

from metadata.requests import CreateTopicRequest
from tests.simulation.exceptions.clients import CLUSTER, TOPIC, HttpClient, attempts, pause, text
from tests.simulation.exceptions.world import World
from tests.simulation.harness.machines.process import http_port_of

TOPIC_PATH: Final = f"{CLUSTER}/topics/{TOPIC}"
PARTITION: Final = 1
"""The partition that the reads of a single partition use."""
OLD: Final = ["old-0", "old-1"]
NEW: Final = ["new-0", "new-1", "new-2"]
"""There are more new records than old ones, so a read that kept its offset in a recreated topic would get some."""


class EndedError(Exception):
    """A read has ended with this error code."""


class Site:
    """`node_id` is the node that the read goes through. Changes and writes go through a node that does not lead."""

    def __init__(self, world: World, *, reads_at_leader: bool) -> None:
        self.world = world
        self.leader_id = world.leader_of(TOPIC)
        self.node_id = self.leader_id if reads_at_leader else world.http_node_id
        self.successor_id = min({*world.node_ids} - {self.leader_id, world.http_node_id}, default=1)
        self.topic_id = world.topic_named(TOPIC).topic_id
        self.admin = HttpClient(world)

    async def send(self, method: str, path: str, body: dict | None = None, headers: str = "") -> asyncio.StreamReader:
        """Send one request, and return the reader of its response's body. HTTP/1.0 has no chunks."""
        reader, writer = await asyncio.open_connection("127.0.0.1", http_port_of(self.node_id))
        self.world.connections.append(writer)
        content = b"" if body is None else json.dumps(body).encode()
        head = f"{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n{headers}"
        writer.write(f"{head}Content-Length: {len(content)}\r\n\r\n".encode() + content)
        await reader.readuntil(b"\r\n\r\n")
        return reader

    async def ask(self, method: str, path: str, body: dict | None = None) -> Any:
        """Return the response's JSON, or raise its error. Nothing is retried, because a retry would hide an error."""
        response = json.loads(await (await self.send(method, path, body)).read() or "{}")
        if "error_code" in response:
            raise EndedError(response["error_code"])
        return response

    async def write(self, values: list[str], partition: int = PARTITION) -> None:
        entries = [{"id": value, "partition_id": partition, "value": text(value)} for value in values]
        response = await self.admin.ask("POST", f"{TOPIC_PATH}/records:batch", {"entries": entries})
        assert response["failures"] == []

    async def hand_over(self, leader_id: int) -> None:
        named = {"topic_name": TOPIC, "partition_id": PARTITION}
        election = {"election": "DESIGNATED", "leader_id": leader_id, "partitions": [named]}
        await self.admin.ask("POST", f"{CLUSTER}/partitions:elect-leaders", election)

    # ---- the changes, each of which ends with a write of the `NEW` records if the topic still exists

    async def add_partition(self) -> None:
        """Only the added partition gets records."""
        await self.admin.ask("PATCH", TOPIC_PATH, {"partitions_count": 3})
        await self.write(NEW, 2)

    async def grow(self) -> None:
        """Only an old partition gets records."""
        await self.admin.ask("PATCH", TOPIC_PATH, {"partitions_count": 3})
        await pause(2)
        await self.write(NEW)

    async def delete(self) -> None:
        await self.admin.ask("DELETE", TOPIC_PATH)

    async def recreate(self, partitions_count: int = 2) -> None:
        """The new topic follows at once, and has the same leader."""
        replicas = self.world.topic_named(TOPIC).partitions[0].replicas
        await self.delete()
        await self.world.admin(CreateTopicRequest(name=TOPIC, replicas_assignments=(replicas,) * partitions_count))
        assert self.world.topic_named(TOPIC).topic_id != self.topic_id
        await self.write(NEW, partitions_count - 1)

    async def recreate_smaller(self) -> None:
        await self.recreate(1)

    async def trim(self) -> None:
        await self.admin.ask("POST", f"{TOPIC_PATH}/partitions/{PARTITION}/records:trim", {"before_offset": None})
        await self.write(NEW)

    async def elect(self) -> None:
        await self.hand_over(self.successor_id)
        await self._write_at_new_leader()

    async def reassign(self) -> None:
        """The leader gives up its replica."""
        replica_ids = [self.successor_id, self.world.http_node_id]
        await self.admin.ask("PUT", f"{TOPIC_PATH}/partitions/{PARTITION}/reassignment", {"replicas": replica_ids})
        await self._write_at_new_leader()

    async def stop_leader(self) -> None:
        self.world.processes[self.leader_id].terminate()
        await self._write_at_new_leader()

    async def kill_leader(self) -> None:
        self.world.kill(self.leader_id)
        await self._write_at_new_leader()

    async def _write_at_new_leader(self) -> None:
        node = self.world.processes[self.world.http_node_id].node
        for _ in attempts("the partition keeps its leader"):
            if node.image.partition(self.topic_id, PARTITION).leader not in {self.leader_id, -1}:
                break
            await pause(0.05)
        await self.write(NEW)
