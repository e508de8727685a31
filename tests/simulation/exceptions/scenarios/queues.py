"""Workers that take five jobs from a queue. They release job 1 once, reject job 3, and accept the others."""

from collections import Counter
from typing import Final

from metadata.requests import AlterGroupConfigsRequest, ConfigChange
from tests.simulation.exceptions.clients import (
    CLUSTER,
    GROUPS,
    TOPIC,
    HttpClient,
    KafkaClient,
    attempts,
    error_codes,
    pause,
)
from tests.simulation.exceptions.scenarios.scenario import Scenario
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.share_acknowledge import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

JOBS: Final = {0, 1, 2, 3, 4}
RELEASED: Final = 1
RENEWED: Final = 2
REJECTED: Final = 3
SETTINGS: Final = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "15000"}
ACKNOWLEDGE_TYPES: Final = {"accept": 1, "release": 2, "reject": 3}
MEMBER: Final = "worker"


class HttpJobs(Scenario):
    sizes = (1, 3)
    dead_letters = frozenset({REJECTED})

    @classmethod
    async def prepare_cluster(cls, world) -> None:
        await KafkaClient(world).write(*map(str, JOBS))

    async def prepare(self) -> None:
        self._topic_id = self.world.topic_named(TOPIC).topic_id
        self._path = f"{CLUSTER}/share-groups/{self.name}"
        self._deliveries = Counter[int]()
        self._ended: set[int] = set()
        self._in_doubt: set[int] = set()
        """The jobs whose last verdict has an unknown outcome."""
        changes = tuple(ConfigChange(name=name, value=value) for name, value in SETTINGS.items())
        await self.world.admin(AlterGroupConfigsRequest(group_id=self.name, changes=changes))

    def _work_on(self, offset: int) -> str:
        """Return the verdict for a job."""
        if offset in self._ended:
            self.world.note("history", f"job {offset} came again after its end")
        self._deliveries[offset] += 1
        if offset == RELEASED and self._deliveries[offset] == 1:
            return "release"
        return "reject" if offset == REJECTED else "accept"

    def _rounds(self):
        for _ in attempts("only these jobs have come", self._deliveries):
            if self._ended | self._in_doubt == JOBS:
                return
            yield

    async def _acquire(self, client: HttpClient, timeout_ms: int) -> list[dict]:
        wanted = {"topics": [TOPIC], "max_records": 2, "timeout": timeout_ms}
        return (await client.ask("POST", f"{self._path}/records:acquire", wanted))["records"]

    async def act(self) -> None:
        client = HttpClient(self.world)
        path = f"{self._path}/records:acknowledge"
        for _ in self._rounds():
            self.world.step = "acquire"
            for job in await self._acquire(client, 2000):
                verdict = self.world.step = self._work_on(job["offset"])
                if job["offset"] == RENEWED:
                    await client.ask("POST", path, {"renew": [job["receipt"]]})
                response = await client.ask("POST", path, {verdict: [job["receipt"]]})
                if verdict != "release":
                    (self._in_doubt if response["failures"] else self._ended).add(job["offset"])

    async def check(self) -> None:
        """Finish the jobs in doubt, after which the queue must be empty and have the dead letter."""
        client = HttpClient(self.world)
        for _ in attempts("the queue keeps a job"):
            for job in await self._acquire(client, 100):
                await client.ask(
                    "POST", f"{self._path}/records:acknowledge", {self._work_on(job["offset"]): [job["receipt"]]}
                )
            jobs = (await client.ask("GET", f"{self._path}/jobs"))["jobs"]
            if not jobs:
                break
            await pause(0.5)
        self.expect((await self.state())[1], self.dead_letters)

    async def state(self) -> tuple[list[int], set[int]]:
        client = HttpClient(self.world)
        jobs = (await client.ask("GET", f"{self._path}/jobs"))["jobs"]
        letters = (await client.ask("GET", f"{self._path}/dead-letters", expected=(409,))).get("letters", [])
        return [job["offset"] for job in jobs], {letter["job_offset"] for letter in letters}


class ShareConsumer(HttpJobs):
    """Sends the rejection in a request of its own, and all other verdicts with its next fetch."""

    async def act(self) -> None:
        groups = KafkaClient(self.world, GROUPS)
        await groups.ask(
            ApiKey.SHARE_GROUP_HEARTBEAT, 1, ShareGroupHeartbeatRequest(self.name, MEMBER, 0, None, [TOPIC])
        )
        client = KafkaClient(self.world)
        verdicts: dict[int, str] = {}
        epoch = 0
        for _ in self._rounds():
            is_fetch = REJECTED not in verdicts
            response = await self._send(client, epoch, verdicts, is_fetch=is_fetch)
            has_session = response is not None and not response.error_code
            partitions = [data for topic in response.responses for data in topic.partitions] if has_session else []
            codes = [data.acknowledge_error_code if is_fetch else data.error_code for data in partitions]
            final = {offset for offset, verdict in verdicts.items() if verdict != "release"}
            (self._ended if has_session and not any(codes) else self._in_doubt).update(final)
            epoch = epoch + 1 if has_session else 0
            spans = [span for data in partitions if is_fetch for span in data.acquired_records]
            offsets = [offset for span in spans for offset in range(span.first_offset, span.last_offset + 1)]
            verdicts = {offset: self._work_on(offset) for offset in offsets}
            if not has_session or error_codes(response):
                await pause(0.2)
        self.world.step = "close"
        await client.ask_once(ApiKey.SHARE_ACKNOWLEDGE, 2, ShareAcknowledgeRequest(self.name, MEMBER, -1))
        leave = ShareGroupHeartbeatRequest(self.name, MEMBER, -1)
        await groups.ask(ApiKey.SHARE_GROUP_HEARTBEAT, 1, leave, ErrorCode.UNKNOWN_MEMBER_ID)

    async def _send(self, client: KafkaClient, epoch: int, verdicts: dict[int, str], *, is_fetch: bool):
        batches = [AcknowledgementBatch(at, at, [ACKNOWLEDGE_TYPES[verdicts[at]]]) for at in sorted(verdicts)]
        topics = [AcknowledgeTopic(self._topic_id, [AcknowledgePartition(0, batches)])]
        if is_fetch:
            self.world.step = "fetch with verdicts" if verdicts else "fetch"
            request = ShareFetchRequest(self.name, MEMBER, epoch, 500, max_records=2, topics=topics)
            return await client.ask_once(ApiKey.SHARE_FETCH, 2, request)
        self.world.step = "acknowledge"
        request = ShareAcknowledgeRequest(self.name, MEMBER, epoch, topics=topics)
        return await client.ask_once(ApiKey.SHARE_ACKNOWLEDGE, 2, request)


ALL: Final = (ShareConsumer, HttpJobs)
