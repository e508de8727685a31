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
        self.event_id = None
        self.last_id = None
        """The offsets in `event_id`, without the mark of the topic."""

    async def next(self):
        """The next event other than a start or a heartbeat: its name and content."""
        while (event := await self.next_of_any_kind())[0] in ("start", "heartbeat"):
            pass
        return event

    async def next_of_any_kind(self):
        """Like common libraries, this takes an id only from an event that has data."""
        name, data, last_id = "message", None, self.event_id
        async with asyncio.timeout(20):
            while True:
                line = await self.response.content.readline()
                assert line, "the stream ended"
                field, _, text = line.decode().rstrip("\n").partition(": ")
                if field == "id":
                    last_id = text
                elif field == "event":
                    name = text
                elif field == "data":
                    data = msgspec.json.decode(text)
                elif not field:
                    assert data is not None, "libraries drop such an event, or deliver it as an empty message"
                    self.event_id = last_id
                    self.last_id = last_id and last_id.partition("@")[0]
                    msgspec.convert(data, FetchedRecord if name == "message" else StreamEvent)
                    return name, data

    async def values(self, count: int) -> list[str]:
        found = [await self.next() for _ in range(count)]
        assert {name for name, _ in found} == {"message"}, found
        return [record["value"]["data"] for _, record in found]

    async def begun(self):
        assert await self.next_of_any_kind() == ("start", {})
        return self
