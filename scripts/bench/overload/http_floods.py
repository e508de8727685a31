"""The floods of HTTP clients. Each client stays with one node, which forwards most requests to a partition's leader."""

import asyncio
import json
import math
import time
from typing import Final

from kraft_log import Client
from scripts.bench.overload.flood import AGENT, CLUSTER, PARTITIONS, TOPIC, VALUE, Flood, Pace
from scripts.bench.overload.links import HttpLink
from scripts.bench.raw_http import partition_records

LOCK_S: Final = 6
LONG_JOB_S: Final = 10
LOCK_HAS_ENDED: Final = 40909


class Writes(Flood):
    """Clients that each write 50 records a second in one request, and retry on a new connection after one second.

    With one record in a request, the bench could not open connections as fast as the flood needs them.
    """

    unit = "writes"
    few_clients = (24, 96)
    many_clients = 6000
    timeout_s = 1.0
    records = 50

    def count_clients(self, per_s: float) -> int:
        return min(math.ceil(per_s * self.timeout_s), self.many_clients)

    async def run_client(self, number: int, pace: Pace) -> None:
        values = [(VALUE % 0).decode(), *["x" * 100] * (self.records - 1)]  # one number stands for the whole batch
        entries = [
            {"id": str(at), "partition_id": number // 3 % PARTITIONS, "value": {"type": "STRING", "data": value}}
            for at, value in enumerate(values)
        ]
        path = f"{CLUSTER}/topics/{TOPIC}/records:batch"
        body = json.dumps({"entries": entries}).encode()
        before, _, after = self.target.request(AGENT, "POST", path, body).partition(VALUE % 0)
        with self._http_link(number) as link:
            while True:
                await pace.wait()
                record_number = next(self._numbers)
                if response := await self._attempt(link, before + VALUE % record_number + after, self.timeout_s):
                    if b'"failures":[]' in response.body:
                        self.tally.useful += 1
                        self.acknowledged.append(record_number)
                    else:
                        await self._fail(response.body[-250:])


class Readers(Flood):
    """600 clients that read a backlog as JSON, in pages of 10,000 records."""

    unit = "pages"
    few_clients = (12,)
    many_clients = 600
    begins_at_once = True
    backlog = 10_000

    async def run_client(self, number: int, pace: Pace) -> None:
        request = self.target.request(AGENT, "GET", f"{partition_records(TOPIC, number // 3 % PARTITIONS)}?offset=0")
        with self._http_link(number) as link:
            while True:
                await pace.wait()
                if await self._attempt(link, request):
                    self.tally.useful += 1


class Searches(Flood):
    """200 clients that each search 60,000 records for a key. The text is in every value, so each record is parsed."""

    unit = "searches"
    few_clients = (6,)
    many_clients = 200
    begins_at_once = True
    backlog = 10_000

    async def run_client(self, number: int, pace: Pace) -> None:
        path = f"{CLUSTER}/topics/{TOPIC}/records:stream?offset=earliest&timeout=0&key=tea"
        request = self.target.request(AGENT, "GET", path, headers={"Accept": "application/x-ndjson"})
        with self._http_link(number) as link:
            while True:
                await pace.wait()
                while not (response := await self._attempt(link, request)):
                    pass  # without a retry, the nodes would be idle between the bursts
                if b'"finished"' in response.body:
                    self.tally.useful += 1
                else:
                    await self._fail(response.body[-250:])


class Logins(Flood):
    """3,000 clients that connect with TLS, send one request with a password, and disconnect. They wait for 10 s."""

    unit = "logins"
    few_clients = (48,)
    many_clients = 3000
    begins_at_once = True
    is_secure = True

    async def run_client(self, number: int, pace: Pace) -> None:
        request = self.target.request(AGENT, "GET", f"{CLUSTER}/topics/{TOPIC}")
        while True:
            await pace.wait()
            with self._http_link(number) as link:
                if await self._attempt(link, request, timeout_s=10):
                    self.tally.useful += 1


class Devices(Logins):
    """4,500 such clients, each with an address of its own."""

    many_clients = 4500

    def _http_link(self, number: int) -> HttpLink:
        link = super()._http_link(number)
        link.source = f"127.1.{number // 250}.{1 + number % 250}"
        return link


class AtomicBatches(Flood):
    """900 writers, whose batches have a record for each of three partitions. A writer retries until it gets 200."""

    unit = "batches"
    few_clients = (48,)
    many_clients = 900

    def prepare(self, client: Client) -> None:
        super().prepare(client)
        client.api.produce_records_atomically({"atomic": True, "entries": [{"topic_name": TOPIC}]})

    async def run_client(self, number: int, pace: Pace) -> None:
        with self._http_link(number) as link:
            while True:
                await pace.wait()
                numbers = [next(self._numbers) for _ in range(3)]
                entries = [
                    {
                        "topic_name": TOPIC,
                        "partition_id": record_number % PARTITIONS,
                        "value": {"type": "STRING", "data": (VALUE % record_number).decode()},
                    }
                    for record_number in numbers
                ]
                body = {"atomic": True, "writer": f"writer-{number}", "sequence": numbers[-1], "entries": entries}
                request = self.target.request(AGENT, "POST", f"{CLUSTER}/records:batch", json.dumps(body).encode())
                while not await self._attempt(link, request):
                    pass
                self.tally.useful += 1
                self.acknowledged += numbers


class Workers(Flood):
    """900 workers of one queue, each with one job at a time. Some jobs take 10 s, with a lock of 6 s.

    A worker acts as `kraft work` does. It renews a lock before the job starts and after each third of the lock's time,
    and retries an acknowledgement until it gets a response. The share of long jobs sets the pace, as the others take no
    time. A job counts as repeated if it starts twice, or if its lock ends while it runs.
    """

    unit = "acquires and acknowledgements"
    many_clients = 900
    backlog = 50_000
    _queue = f"{CLUSTER}/share-groups/jobs"

    def prepare(self, client: Client) -> None:
        super().prepare(client)
        self._started: set[tuple[int, int]] = set()
        client.api.update_group_config("jobs", "share.auto.offset.reset", {"value": "earliest"})
        client.api.acquire_share_group_records("jobs", {"topics": [TOPIC], "max_records": 1, "timeout": 20_000})

    async def run_client(self, number: int, pace: Pace) -> None:
        wanted = {"topics": [TOPIC], "max_records": 1, "timeout": 1000, "lock_ms": 1000 * LOCK_S, "renews_first": True}
        acquire = self.target.request(AGENT, "POST", f"{self._queue}/records:acquire", json.dumps(wanted).encode())
        long_share = 3 * pace.interval_s / LONG_JOB_S  # a short job has three requests
        await pace.wait()
        with self._http_link(number) as link:
            while True:
                response = await self._attempt(link, acquire, timeout_s=10)
                if not response:
                    continue
                for job in json.loads(response.body)["records"]:
                    self.tally.useful += 1
                    if await self._acknowledge(link, "renew", job["receipt"]):
                        job_s = LONG_JOB_S if self._chance.random() < long_share else 0
                        await self._run_job(link, (job["partition_id"], job["offset"]), job["receipt"], job_s)

    async def _run_job(self, link: HttpLink, position: tuple[int, int], receipt: str, job_s: float) -> None:
        self.repeated_jobs += position in self._started
        self._started.add(position)
        try:
            has_lock = True
            end_s = time.monotonic() + job_s
            renewal_due_s = time.monotonic() + LOCK_S / 3
            while has_lock and renewal_due_s < end_s:
                await asyncio.sleep(renewal_due_s - time.monotonic())
                renewal_due_s = time.monotonic() + LOCK_S / 3
                has_lock = await self._acknowledge(link, "renew", receipt)
            await asyncio.sleep(end_s - time.monotonic())
            has_lock = has_lock and await self._acknowledge(link, "accept", receipt)
        except asyncio.CancelledError:
            self._started.discard(position)  # the bench has stopped this worker, so the job must run again
            raise
        if not has_lock:
            self.repeated_jobs += 1
            self._started.discard(position)  # its next start is counted already

    async def _acknowledge(self, link: HttpLink, action: str, receipt: str) -> bool:
        """Return whether the job's lock was still valid."""
        body = json.dumps({action: [receipt]}).encode()
        request = self.target.request(AGENT, "POST", f"{self._queue}/records:acknowledge", body)
        while True:
            if response := await self._attempt(link, request, timeout_s=LOCK_S / 3):
                if not (failures := json.loads(response.body)["failures"]):
                    self.tally.useful += 1
                    return True
                await self._fail(failures)
                if failures[0]["error_code"] == LOCK_HAS_ENDED:
                    return False
