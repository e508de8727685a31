"""Clients of the HTTP API that work without a pause, and note each step: Kraft's Python client, and plain requests.

Each client begins at the first of its nodes and stays there for as long as it is served. The plain clients ask for long
waits, and try the next node only after an error, as a script behind a load balancer does. So a node that lets such a
client wait stops it. No client may raise anything but the errors that ask for another try.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import aiohttp

from kraft_log import AsyncClient, Job, OutcomeUnknown, Unavailable
from tests.progress_checks.standstills import Standstills, Step

LONG_POLL_MS: Final = 60_000
WRITE_PAUSE_S: Final = 1.5
ERROR_PAUSE_S: Final = 0.1
CLUSTER: Final = "/v3/clusters/-"


class Topics(NamedTuple):
    """Two topics with the same number of partitions. Only transactions write to the second."""

    plain: str
    transactional: str
    partitions_count: int


class HttpClients:
    """`servers` returns the nodes' URLs in the order in which one more client tries them.

    `suffix` is a part of the groups' names, and so decides which nodes coordinate them.
    """

    def __init__(self, topics: Topics, standstills: Standstills, servers: Callable[[], list[str]], suffix: str) -> None:
        self._topics = topics
        self._standstills = standstills
        self._servers = servers
        self._suffix = suffix

    def programs(self) -> Iterator[Coroutine[Any, Any, None]]:
        """One coroutine for each client. It runs until it is cancelled."""
        watch, topics = self._standstills.watch, self._topics
        for partition in range(topics.partitions_count):
            yield self._in_python(self._send, partition, watch(f"Python producer of partition {partition}"))
            yield self._plainly(self._poll, partition, watch(f"HTTP reader of partition {partition}"))
        yield self._in_python(self._write_atomically, watch("Python atomic writer"))
        yield self._in_python(self._read, topics.plain, self._steps("Python reader"))
        yield self._in_python(self._read, topics.transactional, self._steps("Python reader of transactions"))
        yield self._in_python(self._consume, self._steps("Python group member"))
        yield self._in_python(self._work, self._steps("Python worker"))
        yield self._plainly(self._stream, self._steps("HTTP stream"))
        yield self._plainly(self._poll_instance, self._steps("HTTP group member"))
        yield self._plainly(self._acquire, self._steps("HTTP worker"))

    def _steps(self, client: str) -> list[Step]:
        """A client that reads a whole topic must make progress in each partition."""
        count = self._topics.partitions_count
        return [self._standstills.watch(f"{client} in partition {partition}") for partition in range(count)]

    # ---- the Python client

    async def _in_python(self, program: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        async with AsyncClient(self._servers()) as kraft:
            while True:
                with suppress(Unavailable, OutcomeUnknown):
                    await program(kraft, *arguments)
                await asyncio.sleep(WRITE_PAUSE_S)  # sleeps: the pace of the writers

    async def _send(self, kraft: AsyncClient, partition: int, step: Step) -> None:
        await kraft.send(self._topics.plain, "1", partition=partition)
        step()

    async def _write_atomically(self, kraft: AsyncClient, step: Step) -> None:
        async with kraft.atomic() as batch:
            for partition in range(self._topics.partitions_count):
                batch.send(self._topics.transactional, "1", partition=partition)
        step()

    async def _read(self, kraft: AsyncClient, topic: str, steps: list[Step]) -> None:
        async for record in kraft.read(topic, start="latest", follow=True):
            steps[record.partition]()

    async def _consume(self, kraft: AsyncClient, steps: list[Step]) -> None:
        async with kraft.consume(self._topics.plain, group=f"python-members-{self._suffix}") as consumer:
            async for record in consumer:
                steps[record.partition]()

    async def _work(self, kraft: AsyncClient, steps: list[Step]) -> None:
        async def handle(job: Job) -> None:
            steps[job.partition]()

        await kraft.work(self._topics.plain, handle, group=f"python-workers-{self._suffix}", concurrency=4)

    # ---- plain requests

    async def _plainly(self, program: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        servers, timeout = self._servers(), aiohttp.ClientTimeout(total=None)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=timeout) as session:
            client = _PlainClient(session, servers)
            while True:
                with suppress(_TryAgainError, aiohttp.ClientError, OSError):
                    await program(client, *arguments)
                client.change_node()
                await asyncio.sleep(ERROR_PAUSE_S)  # sleeps: a client's pause after an error

    async def _poll(self, client: "_PlainClient", partition: int, step: Step) -> None:
        path = f"{CLUSTER}/topics/{self._topics.plain}/partitions/{partition}/records:consume?timeout={LONG_POLL_MS}"
        while True:
            offsets = [{"partition_id": partition, "offset": client.position or 0}]
            (part,) = (await client.ask("POST", path, {"offsets": offsets}))["partition_data_list"]
            client.position = part["next_offset"]
            if part["records"]:
                step()

    async def _stream(self, client: "_PlainClient", steps: list[Step]) -> None:
        """Follow the topic as a browser does, which connects again whenever the stream ends."""
        url = f"{client.server}{CLUSTER}/topics/{self._topics.plain}/records:stream"
        headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": client.position} if client.position else {})
        async with client.session.get(url, headers=headers) as answer:
            async for line in answer.content:
                field, _, text = line.decode().strip().partition(": ")
                if field == "id":
                    client.position = text
                elif field == "data" and "offset" in (record := json.loads(text)):
                    steps[record["partition_id"]]()

    async def _poll_instance(self, client: "_PlainClient", steps: list[Step]) -> None:
        """Poll a consumer instance, and create it again under its name when it is gone."""
        group = f"/consumers/http-members-{self._suffix}"
        instance = f"{group}/instances/only"
        await client.ask("POST", group, {"name": "only", "auto.offset.reset": "earliest"}, may_conflict=True)
        await client.ask("POST", f"{instance}/subscription", {"topics": [self._topics.plain]})
        while True:
            for record in await client.ask("GET", f"{instance}/records?timeout={LONG_POLL_MS}"):
                steps[record["partition"]]()

    async def _acquire(self, client: "_PlainClient", steps: list[Step]) -> None:
        queue = f"{CLUSTER}/share-groups/http-workers-{self._suffix}/records"
        wanted = {"topics": [self._topics.plain], "max_records": 20, "timeout": LONG_POLL_MS}
        while True:
            jobs = (await client.ask("POST", f"{queue}:acquire", wanted))["records"]
            answer = await client.ask("POST", f"{queue}:acknowledge", {"accept": [job["receipt"] for job in jobs]})
            accepted = {success["receipt"] for success in answer["successes"]}
            for job in jobs:
                if job["receipt"] in accepted:
                    steps[job["partition_id"]]()


class _TryAgainError(Exception):
    """A node has answered 503, or has lost the client's consumer instance."""


class _PlainClient:
    def __init__(self, session: aiohttp.ClientSession, servers: Sequence[str]) -> None:
        self.session = session
        self.position: Any = None
        """Where the client goes on reading."""
        self._servers = list(servers)

    @property
    def server(self) -> str:
        return self._servers[0]

    def change_node(self) -> None:
        self._servers.append(self._servers.pop(0))

    async def ask(self, method: str, path: str, body: object = None, *, may_conflict: bool = False) -> Any:
        async with self.session.request(method, self.server + path, json=body) as answer:
            text = await answer.text()
        if answer.status == 503 or (answer.status == 404 and "/instances/" in path):
            raise _TryAgainError(text)
        assert answer.status < 300 or (may_conflict and answer.status == 409), f"{method} {path}: {text}"
        return json.loads(text) if text else None
