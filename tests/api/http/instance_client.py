"""A client of one consumer instance, and the instance as its coordinator holds it."""

import asyncio
import base64

from api.http.consumers.instances import INSTANCES


class Client:
    """One instance, used through all nodes in turn."""

    def __init__(self, api, group="g", *, nodes=(1, 2, 3)):
        self.api, self.group, self.path = api, group, ""
        self._nodes, self._turn = nodes, 0

    async def __call__(self, method, path="", **options):
        self._turn += 1
        node = options.pop("node", self._nodes[self._turn % len(self._nodes)])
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
        assert 200 == answer.status, answer
        self.path += f"/instances/{answer.body['instance_id']}"
        assert answer.body["base_uri"].endswith(self.path)
        if topics:
            answer = await self("POST", "/subscription", json={"topics": list(topics)})
            if (404, 40403) == (answer.status, answer.body["error_code"] if answer.status == 404 else None):
                return False
            assert 204 == answer.status, answer
        return True

    async def poll(self, timeout_ms=500, **options):
        answer = await self("GET", f"/records?timeout={timeout_ms}", **options)
        assert 200 == answer.status, answer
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


def instance_of(api, client):
    """Return the client's instance at its coordinator."""
    coordinator = api.cluster.members[api.coordinator(client.group)].http._app
    (instance,) = [one for one in coordinator[INSTANCES]._by_name.values() if one.group_id == client.group]
    return instance
