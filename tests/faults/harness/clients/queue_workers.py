"""HTTP workers that take the records of a round's topic as jobs, and the checks of what they saw (Q1, Q2)."""

import base64
import json
import math
import random
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Operation, Send
from tests.faults.harness.clients.client import TOPICS, Client, DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import HEALED_S, Deadline, Node

WORKERS = 3
LOCK_MS = 3_000
VERDICTS = {"accept": 90, "release": 5, "reject": 2, "renew": 2, "forget": 1}
"""By their weights. A job is accepted after its renewal, and a forgotten one waits for the end of its lock."""
Position = tuple[int, int]
"""A partition and an offset."""


@dataclass(slots=True)
class Job:
    last_asked_s: float = 0.0
    """The start of the last request that got it."""
    finished_s: float = math.inf
    """The first answer to an accept or a reject."""
    was_accepted: bool = False
    """With or without an answer."""


def check_jobs(
    jobs: dict[Position, Job], written: Iterable[Position], dead: set[Position], expired_count: int
) -> list[tuple[str, str]]:
    """The names and descriptions of the violations, when the lag is 0."""
    found = [("job-after-its-end", f"{key}: {job}") for key, job in jobs.items() if job.finished_s < job.last_asked_s]
    lost = sorted(key for key in written if not jobs.get(key, Job()).was_accepted and key not in dead)
    if len(lost) > expired_count:
        found.append(("lost-job", f"{len(lost)} jobs, of which {expired_count} may have expired: {lost[:20]}"))
    return found


class QueueWorkers(ClientThreads):
    workers = WORKERS
    pause_s = 0.2

    def __init__(self, nodes: Sequence[Node], topic: str, chance: random.Random) -> None:
        super().__init__(chance)
        self.dead_letters = f"dlq.{topic}"
        self.counts = Counter[str]()
        self._nodes = nodes
        self._topic = topic
        self._topics = [topic]
        self._path = f"/v3/clusters/-/share-groups/{topic}"
        self._jobs = defaultdict[Position, Job](Job)

    def start(self) -> None:
        """The group and its dead letters are made before any fault."""
        with self._nodes[0].client() as client:
            Deadline(HEALED_S).wait_until(lambda: self._acquire(client) is not None, "the share group is made")
        self._begin_reader(self._work, self.workers)

    def _post(self, client: Client, action: str, document: object) -> Any:
        try:
            answer = client.request("POST", f"{self._path}/records:{action}", json.dumps(document).encode())
        except (NotSentError, DoubtfulError):
            return None
        assert answer.status in {200, 207, 404, 429, 503, 507}, (answer.status, answer.body[:500])
        return answer.json() if answer.status < 300 else None

    def _job_of(self, record: Any) -> Job:
        return self._jobs[record["partition_id"], record["offset"]]

    def _acquire(self, client: Client) -> list[Any] | None:
        asked_s = time.monotonic()
        wanted = {"topics": self._topics, "max_records": 200, "timeout": 500, "lock_ms": LOCK_MS}
        if (answer := self._post(client, "acquire", wanted)) is None:
            return None
        for record in answer["records"]:
            job = self._job_of(record)
            job.last_asked_s = max(job.last_asked_s, asked_s)
            self.counts["jobs" if record["delivery_count"] == 1 else "jobs that came again"] += 1
        return answer["records"]

    def _work(self, _: str, chance: random.Random) -> None:
        while not self._has_read_all.wait(self.pause_s):
            with chance.choice(self._nodes).client(timeout_s=20) as client:
                records = self._acquire(client) or []
                verdicts = chance.choices([*VERDICTS], [*VERDICTS.values()], k=len(records))
                self._acknowledge(client, list(zip(verdicts, records, strict=True)))
            with chance.choice(self._nodes).client(timeout_s=20) as client:
                self._acknowledge(
                    client, [("accept", one) for at, one in enumerate(records) if verdicts[at] == "renew"]
                )

    def _acknowledge(self, client: Client, judged: list[tuple[str, Any]]) -> None:
        document, ending = defaultdict[str, list[str]](list), {}
        for verdict, record in judged:
            job = self._job_of(record)
            job.was_accepted |= verdict == "accept"
            document[verdict].append(record["receipt"])
            if verdict in {"accept", "reject"}:
                ending[record["receipt"]] = job
        document.pop("forget", None)
        if document and (answer := self._post(client, "acknowledge", {**document, "delay_ms": 100})):
            for one in answer["successes"]:
                if (job := ending.get(one["receipt"])) is not None:
                    job.finished_s = min(job.finished_s, time.monotonic())

    def judge(self, history: Sequence[Operation]) -> list[Violation]:
        """When the writers have stopped and the cluster is well."""
        shown: dict[str, Any] = {}

        def has_no_lag() -> bool:
            with self._nodes[0].client() as client:
                answer = client.get(self._path)
            shown.update(answer.json())
            return answer.status == 200 and shown["lag"] == 0

        try:
            Deadline(2 * HEALED_S).wait_until(has_no_lag, f"all jobs of {self._topic} are finished")
        except AssertionError as error:
            error.add_note(str(shown))
            raise
        self.stop()
        sends = (one for one in history if isinstance(one, Send))
        written = ((int(one.partition.rpartition("-")[2]), offset) for one in sends for offset in one.offsets)
        self.counts["dead letters"] += len(dead := self._read_dead_letters())
        found = check_jobs(self._jobs, written, dead, shown["expired_count"])
        return [Violation(name, self._topic, what) for name, what in found]

    def _read_dead_letters(self) -> set[Position]:
        found, offset = set(), 0
        while True:
            page = self._nodes[0].ask(f"{TOPICS}/{self.dead_letters}/partitions/0/records?offset={offset}")
            for record in page["records"]:
                facts = {one["name"]: base64.b64decode(one["value"]) for one in record["headers"]}
                found.add((int(facts["__dlq.errors.partition"]), int(facts["__dlq.errors.offset"])))
            if (offset := page["next_offset"]) >= page["high_watermark"]:
                return found
