"""A cluster of real nodes with the requests that tests of schedules make."""

import asyncio
import base64
import contextlib
import datetime as dt
from types import SimpleNamespace

from tests.cli.backups.sites import Site, running_site

HOUR_S = 3_600


@contextlib.asynccontextmanager
async def scheduling_site(folder, size=1, settings=()):
    async with running_site(folder, size, ("broker.heartbeat.interval.ms=100", *settings)) as site:
        yield SchedulingSite(site.cluster)


def ms(text):
    return int(dt.datetime.fromisoformat(text).timestamp() * 1000)


def text(data):
    return {"type": "STRING", "data": data}


async def eventually(question):
    """Return the first true answer of an async function."""
    async with asyncio.timeout(60):
        while not (answer := await question()):  # noqa: ASYNC110 - only a request shows it
            await asyncio.sleep(0.02)  # sleeps: until the next request
    return answer


class SchedulingSite(Site):
    login = None

    async def http(self, method, path, *, headers=None, **options):
        return await super().http(method, path, headers=headers or self.login, **options)

    async def schedule(self, value="v", name="t", *, status=None, by=None, **fields):
        body = {"value": text(value), **fields}
        return await self.http("POST", f"/topics/{name}/schedules", json=body, status=status, headers=by)

    async def cancel(self, schedule_id, name="t", *, by=None):
        return (await self.http("DELETE", f"/topics/{name}/schedules/{schedule_id}", headers=by))["is_cancelled"]

    async def pending(self, name="t"):
        return (await self.http("GET", f"/topics/{name}/schedules?limit=1000"))["data"]

    async def obstacle(self, schedule_id, name="t"):
        async def ask():
            return (await self.http("GET", f"/topics/{name}/schedules/{schedule_id}"))["obstacle"]

        return await eventually(ask)

    async def records(self, name="t"):
        """The records of all partitions, with their values as text and their headers by name."""
        found = []
        for partition in range(len(self.node.image.topic(name).partitions)):
            for record in (await self.read(name, partition, "read_uncommitted"))[2]:
                headers = {one["name"]: base64.b64decode(one["value"]).decode() for one in record["headers"]}
                found.append(record | {"text": base64.b64decode(record["value"]["data"]).decode(), "headers": headers})
        return found

    async def values(self, name="t"):
        return sorted(record["text"] for record in await self.records(name))

    async def delivered(self, name="t", *, left=0):
        """The topic's values, once only `left` schedules are pending."""

        async def ask():
            return len(await self.pending(name)) == left

        await eventually(ask)
        return await self.values(name)

    async def configure(self, name="t", **configs):
        changes = [
            {"name": key.replace("_", "."), **({"operation": "DELETE"} if value is None else {"value": value})}
            for key, value in configs.items()
        ]
        await self.http("POST", f"/topics/{name}/configs:alter", json={"data": changes})

    def cores(self):
        return [
            shard.core for node in self.cluster.running_nodes for shard in node.coordinators.schedules.loaded_shards()
        ]

    def move_time(self, seconds):
        """Move the clock of the only node ahead."""
        clock = self.node.clock_check._clock
        moved = SimpleNamespace(wall_ms=lambda: clock.wall_ms() + int(seconds * 1000), monotonic_ms=clock.monotonic_ms)
        self.node.clock_check._clock = moved
