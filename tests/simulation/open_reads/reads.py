"""Each kind of read that stays open. `take` waits for the next values, or raises the error that ends the read."""

import base64
import json
from typing import Final

from api.http.routing.context import CONTEXT
from metadata.requests import AlterGroupConfigsRequest, ConfigChange
from tests.simulation.budget.main_requests import JoiningConnection
from tests.simulation.exceptions.clients import CLUSTER, GROUPS, TOPIC, KafkaClient, error_codes
from tests.simulation.harness.clients.client_connection import connect
from tests.simulation.harness.machines.process import port_of
from tests.simulation.open_reads.site import PARTITION, TOPIC_PATH, EndedError, Site
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.share_acknowledge import AcknowledgementBatch, AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.record_batch import iterate_batches

WAIT_MS: Final = 30_000
GROUP: Final = "g"
ACCEPT: Final = 1
NDJSON: Final = "Accept: application/x-ndjson\r\n"
RACK: Final = "a"
OTHER_REPLICA: Final = "the response names the replica to read from"


def values_of(records: list[dict]) -> list[str]:
    return [record["value"]["data"] for record in records]


class Read:
    def __init__(self, site: Site) -> None:
        self.site = site

    async def open(self) -> None:
        """Do what comes before the first `take`."""

    async def take(self) -> list[str]:
        raise NotImplementedError


class TopicStream(Read):
    target = "records:stream?offset=earliest"

    async def open(self) -> None:
        self._lines = await self.site.send("GET", f"{TOPIC_PATH}/{self.target}", None, NDJSON)

    async def take(self) -> list[str]:
        async for line in self._lines:
            event = json.loads(line) if line.strip() else {"event": "heartbeat"}
            if "event" not in event:
                return values_of([event])
            if event["event"] == "end":
                raise EndedError(event.get("error_code", event["reason"]))
            assert event.get("next_offset") is None, "the stream has skipped records"
        raise AssertionError("the stream has no last event")


class PartitionStream(TopicStream):
    target = f"partitions/{PARTITION}/records:stream?offset=earliest"


class Search(TopicStream):
    target = "records:stream?offset=earliest&contains=-"


class TimeSearch(TopicStream):
    target = f"records:stream?timestamp=0&until={2**45}&contains=-"


class LongPoll(Read):
    _offset = 0

    async def take(self) -> list[str]:
        path = f"{TOPIC_PATH}/partitions/{PARTITION}/records?offset={self._offset}&timeout={WAIT_MS}"
        response = await self.site.ask("GET", path)
        self._offset = response["next_offset"]
        return values_of(response["records"])


class TopicPoll(Read):
    """The first request reads all partitions from their start, and later ones wait at their ends."""

    _is_first = True

    def body(self) -> dict:
        return {"from_beginning": self._is_first}

    async def take(self) -> list[str]:
        path = f"{TOPIC_PATH}/partitions/-/records:consume?timeout={WAIT_MS}"
        self._parts = (await self.site.ask("POST", path, self.body()))["partition_data_list"]
        self._is_first = False
        for part in self._parts:
            if "error_code" in part:
                raise EndedError(part["error_code"])
        return [value for part in self._parts for value in values_of(part["records"])]


class OffsetsPoll(TopicPoll):
    def body(self) -> dict:
        if self._is_first:
            return super().body()
        return {"offsets": [{"partition_id": at["partition_id"], "offset": at["next_offset"]} for at in self._parts]}


class SharedWaitsPoll(TopicPoll):
    """It waits as a long poll does when its node has no memory for more waits."""

    async def open(self) -> None:
        self.site.world.processes[self.site.node_id].http._app[CONTEXT].own_waits_count += 10**9


class WidePoll(OffsetsPoll):
    """Its test has another node watch the partitions, as for a topic with many of them."""


class SubscribedConsumer(Read):
    path = f"/consumers/{GROUP}/instances/i"

    async def open(self) -> None:
        await self.site.ask("POST", f"/consumers/{GROUP}", {"name": "i", "auto.offset.reset": "earliest"})
        await self.choose_partitions()

    async def choose_partitions(self) -> None:
        await self.site.ask("POST", f"{self.path}/subscription", {"topics": [TOPIC]})

    async def take(self) -> list[str]:
        records = await self.site.ask("GET", f"{self.path}/records?timeout={WAIT_MS}")
        return [base64.b64decode(record["value"]).decode() for record in records]


class AssignedConsumer(SubscribedConsumer):
    async def choose_partitions(self) -> None:
        await self.site.ask(
            "POST", f"{self.path}/assignments", {"partitions": [{"topic": TOPIC, "partition": PARTITION}]}
        )


class JobRequest(Read):
    async def open(self) -> None:
        changes = (ConfigChange(name="share.auto.offset.reset", value="earliest"),)
        await self.site.world.admin(AlterGroupConfigsRequest(group_id=GROUP, changes=changes))

    async def take(self) -> list[str]:
        path = f"{CLUSTER}/share-groups/{GROUP}/records"
        wanted = {"topics": [TOPIC], "max_records": 10, "timeout": WAIT_MS}
        jobs = (await self.site.ask("POST", f"{path}:acquire", wanted))["records"]
        if jobs:
            accepted = await self.site.ask("POST", f"{path}:acknowledge", {"accept": [job["receipt"] for job in jobs]})
            assert accepted["failures"] == []
        return values_of(jobs)


class KafkaRead(Read):
    _connection = None

    async def ask(self, key: ApiKey, version: int, request):
        """Return the response and its values."""
        if self._connection is None:
            self._connection = await connect(port_of(self.site.node_id), JoiningConnection)
            self.site.world.connections.append(self._connection)
        response = await self._connection.send(key, version, request)
        if codes := error_codes(response):
            raise EndedError(min(codes).name)
        parts = [part for topic in response.responses for part in topic.partitions]
        batches = [batch for part in parts for batch in iterate_batches(part.records or b"")]
        return response, [bytes(record.value).decode() for batch in batches for record in batch.records()]


class FetchSession(KafkaRead):
    """Its requests name the topic by its id. At a follower it names a rack, without which it would be refused."""

    version = 16
    _session_id = 0
    _epoch = 0
    _offset = 0

    async def take(self) -> list[str]:
        partitions = [FetchPartition(PARTITION, fetch_offset=self._offset, partition_max_bytes=1 << 20)]
        request = FetchRequest(
            max_wait_ms=WAIT_MS,
            min_bytes=1,
            session_id=self._session_id,
            session_epoch=self._epoch,
            topics=[FetchTopic(TOPIC, self.site.topic_id, partitions)],
            rack_id="" if self.site.node_id == self.site.leader_id else RACK,
        )
        response, values = await self.ask(ApiKey.FETCH, self.version, request)
        assert response.session_id, "the node has opened no session"
        self._session_id = response.session_id
        self._epoch += 1
        self._offset += len(values)
        for topic in response.responses:
            if topic.partitions[0].preferred_read_replica >= 0:
                raise EndedError(OTHER_REPLICA)
        return values


class FetchSessionByName(FetchSession):
    version = 12


class ShareSession(KafkaRead, JobRequest):
    _epoch = 0
    _accepted = ()

    async def open(self) -> None:
        await super().open()
        joining = ShareGroupHeartbeatRequest(GROUP, "m", 0, None, [TOPIC])
        await KafkaClient(self.site.world, GROUPS).ask(ApiKey.SHARE_GROUP_HEARTBEAT, 1, joining)

    async def take(self) -> list[str]:
        topics = [AcknowledgeTopic(self.site.topic_id, [AcknowledgePartition(PARTITION, list(self._accepted))])]
        request = ShareFetchRequest(GROUP, "m", self._epoch, WAIT_MS, max_records=10, topics=topics)
        self._epoch += 1
        self._accepted = ()
        response, values = await self.ask(ApiKey.SHARE_FETCH, 2, request)
        spans = [span for topic in response.responses for part in topic.partitions for span in part.acquired_records]
        self._accepted = [AcknowledgementBatch(span.first_offset, span.last_offset, [ACCEPT]) for span in spans]
        return values
