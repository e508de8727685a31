"""Reads the server-sent events of the topic `t` as a browser does."""

import asyncio

import msgspec

from api.http.reads.record_rendering import FetchedRecord
from api.http.streams.events import StreamEvent

TOPIC = "/v3/clusters/-/topics/t"
SSE = {"Accept": "text/event-stream"}
NDJSON = {"Accept": "application/x-ndjson"}


class Events:
    """The events of an open stream, as a browser reads them."""

    def __init__(self, response):
        self.response = response
        self.last_id = None

    async def next(self):
        """The next event that a page would get: its name and content."""
        name, data = "message", None
        async with asyncio.timeout(20):
            while True:
                line = await self.response.content.readline()
                assert line, "the stream ended"
                field, _, text = line.decode().rstrip("\n").partition(": ")
                if field == "id":
                    self.last_id = text
                elif field == "event":
                    name = text
                elif field == "data":
                    data = msgspec.json.decode(text)
                elif not field and data is not None:
                    msgspec.convert(data, FetchedRecord if name == "message" else StreamEvent)
                    return name, data

    async def values(self, count: int) -> list[str]:
        found = [await self.next() for _ in range(count)]
        assert {"message"} == {name for name, _ in found}, found
        return [record["value"]["data"] for _, record in found]

    async def begun(self):
        while not self.last_id:
            line = await self.response.content.readline()
            self.last_id = line.decode().strip().partition("id: ")[2]
        return self
