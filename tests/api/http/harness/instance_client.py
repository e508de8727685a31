"""A client of one consumer instance, and the instance as its coordinator holds it."""

import asyncio
import base64

from api.http.consumers.instances import INSTANCES
from tests.waiting import until


class Client:
    """One instance, used through all nodes in turn."""

    def __init__(self, api, group="g", *, nodes=(1, 2, 3)):
        self.api, self.group, self.path = api, group, ""
        self._nodes, self._requests_count = nodes, 0

    async def __call__(self, method, path="", **options):
        self._requests_count += 1
        node = options.pop("node", self._nodes[self._requests_count % len(self._nodes)])
        return await self.api(method, self.path + path, node=node, **options)

    async def make(self, topics=(), **settings):
        options = {"auto.offset.reset": "earliest", **{name.replace("_", "."): v for name, v in settings.items()}}
        async with asyncio.timeout(60):
            while not await self._made(options, topics):  # noqa: ASYNC110 - as clients do whose coordinator moved
                await asyncio.sleep(0.05)  # sleeps: a busy machine may need an election or two
        return self

    async def _made(self, options, topics):
        self.path = f"/consumers/{self.group}"
        answer = await self("POST", json=options)
        assert answer.status == 200, answer
        self.path += f"/instances/{answer.body['instance_id']}"
        assert answer.body["base_uri"].endswith(self.path)
        if topics:
            answer = await self("POST", "/subscription", json={"topics": list(topics)})
            if (answer.status, answer.body["error_code"] if answer.status == 404 else None) == (404, 40403):
                return False
            assert answer.status == 204, answer
        return True

    async def poll(self, timeout_ms=500, **options):
        answer = await self("GET", f"/records?timeout={timeout_ms}", **options)
        assert answer.status == 200, answer
        return answer.body

    async def values(self, count):
        """So many values, as text."""
        found = []
        async with asyncio.timeout(60):
            while len(found) < count:
                found += [base64.b64decode(one["value"]).decode() for one in await self.poll()]
        return found

    async def assigned(self):
        answer = await self("GET", "/assignments")
        return {one["partition"] for one in answer.body["partitions"]}


class NumberedClient:
    """An instance with `numbered.requests`. A test sets `received` back to pretend that an answer was lost."""

    def __init__(self, api, group="g", topics=("t",), name="i", **options):
        self.api, self.group, self.path = api, group, f"/consumers/{group}/instances/{name}"
        self.settings = {
            "name": name,
            "auto.offset.reset": "earliest",
            "rebalance.timeout.ms": 60_000,
            "numbered.requests": True,
        }
        self.incarnation, self.sequence, self.received = None, 0, 0
        self._topics, self._options = list(topics), options

    def prepare(self, method, path, query=(), **options):
        """Number a request, and return a function that sends a copy of it."""
        self.sequence += 1
        query = dict(query, incarnation=self.incarnation, sequence=self.sequence, received=self.received)
        return lambda: self.api(method, self.path + path, params=query, **self._options | options)

    async def __call__(self, *request, **options):
        self.send_copy = self.prepare(*request, **options)
        if (answer := await self.send_copy()).status < 300:
            self.received = self.sequence
        return answer

    async def make(self, *, waits=True):
        answer = await self.api("POST", f"/consumers/{self.group}", json=self.settings, **self._options)
        self.incarnation = answer.body["incarnation"]
        assert (await self("POST", "/subscription", json={"topics": self._topics})).status == 204
        await until(lambda: not waits or instance_of(self.api, self).assignment)
        return self

    async def offsets(self, count):
        answer = await self("GET", "/records", {"timeout": 30_000, "max_records": count})
        assert answer.status == 200, answer
        return [record["offset"] for record in answer.body]

    async def resume(self, *offsets, **options):
        """Resume with a position for each of the first partitions."""
        named = [{"topic": self._topics[0], "partition": index, "offset": at} for index, at in enumerate(offsets)]
        answer = await self(
            "POST", "/resume", json={"settings": self.settings, "topics": self._topics, "offsets": named}, **options
        )
        self.incarnation = answer.body.get("incarnation", self.incarnation)
        return answer

    async def delete(self, **options):
        answer = await self.api(
            "DELETE", self.path, params={"incarnation": self.incarnation}, **self._options | options
        )
        assert answer.status == 204, answer


async def reload_coordinator(api, group):
    """Have the coordinator forget all that is not in its log, so that it knows as much as a successor would."""
    groups = api.cluster.members[api.coordinator(group)].node.groups
    await groups.shard(group).wait_until_written()
    groups._resign(groups.partition_of(group))


def instance_of(api, client):
    """Return the client's instance at its coordinator."""
    coordinator = api.cluster.members[api.coordinator(client.group)].http._app
    (instance,) = [one for one in coordinator[INSTANCES]._by_name.values() if one.group_id == client.group]
    return instance
