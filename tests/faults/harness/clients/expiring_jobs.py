"""Queues that lag, pause, seek and retry under a short default retention, and the checks of S37 as a client sees it.

The simulator and the campaign on real processes both run this, each with its own `World`. Every record has a timestamp
of long ago, so only the time of its write and the queues keep it. Each of four topics has another reader:

- `copying`: a queue whose dead letters have copies, in a topic that has the default retention too
- `bare`: a queue whose dead letters have no copies
- `seeking`: a queue without workers, which an operator moves back and forth
- `plain`: nobody
"""

import random
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

LONG_AGO: Final = "2001-01-01T00:00:00Z"
VERDICTS: Final = {"accept": 6, "release": 1, "reject": 2}
"""By their weights."""


class World(Protocol):
    async def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Send one request below the cluster's path to any node. The status is 503 if there is no response."""

    async def kraft(self, *arguments: str) -> None:
        """Run the command, which must succeed."""

    async def sleep(self, seconds: float) -> None: ...

    def now_s(self) -> float: ...


class RetentionError(AssertionError):
    """S37 is broken."""


@dataclass
class Topic:
    """A topic with one partition, and its queue of the same name."""

    name: str
    sent_s: dict[int, float] = field(default_factory=dict)
    """When the request of each acknowledged offset began."""
    values: set[str] = field(default_factory=set)
    needed: set[int] = field(default_factory=set)
    """The acknowledged offsets for which no worker has sent a verdict that frees them."""
    accepted: set[str] = field(default_factory=set)


class ExpiringJobs:
    def __init__(
        self, world: World, name: str, chance: random.Random, *, retention_s: float, patience_s: float
    ) -> None:
        """`patience_s` is the time in which a healthy cluster must do what is awaited."""
        self.counts = Counter[str]()
        self.checks_age = True
        """Whether the nodes' clocks agree with the world's, so that a record's age can be judged."""
        self._world = world
        self._chance = chance
        self._retention_s = retention_s
        self._patience_s = patience_s
        self._topics = [Topic(f"{name}-{kind}") for kind in ("copying", "bare", "seeking", "plain")]
        self._copying, self._bare, self._seeking, _ = self._topics
        self._position: int | None = 0
        """The first offset that the seeking queue needs, or None if a seek's outcome is in doubt."""
        self._idle_until_s = 0.0

    @property
    def topic_names(self) -> list[str]:
        return [*(topic.name for topic in self._topics), f"dlq.{self._copying.name}", f"dlq.{self._bare.name}"]

    async def begin(self, settings: Mapping[str, str]) -> None:
        """Create the topics with these settings, and the queues, before any fault."""
        for name in self.topic_names:
            own = {"errors.deadletterqueue.group.enable": "true"} if name.startswith("dlq.") else {}
            configs = [f"-c{key}={value}" for key, value in {**settings, **own}.items()]
            await self._world.kraft("topic", "create", name, "-p", "1", "-r", "3", *configs)
        for topic in (self._copying, self._bare):
            copies = f"errors.deadletterqueue.copy.record.enable={str(topic is self._copying).lower()}"
            await self._world.kraft("group", "config", topic.name, "-c", copies, "-c", "share.delivery.count.limit=25")
            await self._until(lambda topic=topic: self._work(topic, {"accept": 1}), f"queue {topic.name} is created")
        await self._world.kraft(
            "group", "seek", self._seeking.name, "--to", "start", "-t", self._seeking.name, "--queue"
        )

    async def step(self) -> None:
        """Write to each topic, let the queues do something, and check where the topics begin."""
        chance = self._chance
        for topic in self._topics:
            await self._write(topic)
        queue = chance.choice((self._copying, self._bare))
        roll = chance.random()
        if roll < 0.05:
            self._idle_until_s = self._world.now_s() + 2 * self._retention_s
            self.counts["outages of workers"] += 1
        elif roll < 0.15:
            await self._pause(queue, is_paused=chance.random() < 0.4)
        elif roll < 0.25:
            _, retried = await self._world.ask("POST", f"/share-groups/{queue.name}/dead-letters:retry", {})
            self.counts["retried dead letters"] += retried.get("cleared_count", 0)
        elif roll < 0.4:
            await self._seek()
        elif self._world.now_s() >= self._idle_until_s:
            await self._work(queue, VERDICTS)
        for topic in self._topics:
            await self._check_start(topic)

    async def finish(self) -> None:
        """When the faults are over: every job must still run, and then all records must expire."""
        await self._world.sleep(self._retention_s + 2)
        for topic in self._topics:
            await self._until(lambda topic=topic: self._check_start(topic), f"{topic.name} can be read")
        for topic in (self._copying, self._bare):
            await self._until(lambda topic=topic: self._pause(topic, is_paused=False), "the queue is resumed")
            await self._until(lambda topic=topic: self._drain(topic), f"queue {topic.name} has no job or dead letter")
            if lost := topic.values - topic.accepted:
                raise RetentionError(f"{len(lost)} jobs of {topic.name} never ran to their end: {sorted(lost)[:10]}")
        await self._world.kraft("group", "delete", self._seeking.name)
        for name in self.topic_names:
            await self._until(
                lambda name=name: self._is_empty(name), f"the records of {name}, which nobody needs, expire"
            )
        self.counts["expired records"] += sum(len(topic.values) for topic in self._topics)

    async def _until(self, attempt: Callable[[], Awaitable[bool]], what: str) -> None:
        deadline_s = self._world.now_s() + self._patience_s
        while not await attempt():
            if self._world.now_s() > deadline_s:
                raise RetentionError(f"not within {self._patience_s} s: {what}")
            await self._world.sleep(0.3)

    async def _write(self, topic: Topic) -> None:
        self.counts["writes"] += 1
        value = str(self.counts["writes"])
        sent_s = self._world.now_s()
        record = {"value": {"type": "STRING", "data": value.ljust(300)}, "timestamp": LONG_AGO}
        status, written = await self._world.ask("POST", f"/topics/{topic.name}/partitions/0/records", record)
        if status < 300 and "offset" in written:
            topic.sent_s[written["offset"]] = sent_s
            topic.needed.add(written["offset"])
            topic.values.add(value)

    async def _work(self, topic: Topic, weights: Mapping[str, int]) -> bool:
        """Take some jobs and judge them. Return whether the queue has responded."""
        path = f"/share-groups/{topic.name}/records"
        wanted = {"topics": [topic.name], "max_records": 20, "timeout": 200, "lock_ms": 2_000}
        status, acquired = await self._world.ask("POST", f"{path}:acquire?format=string", wanted)
        if status >= 300:
            return False
        receipts: dict[str, list[str]] = {}
        for job in acquired["records"]:
            (verdict,) = self._chance.choices([*weights], [*weights.values()])
            receipts.setdefault(verdict, []).append(job["receipt"])
            if verdict == "accept":
                topic.accepted.add(job["value"]["data"].strip())
            if verdict == "accept" or (verdict == "reject" and topic is self._copying):
                topic.needed.discard(job["offset"])
        if receipts:
            await self._world.ask("POST", f"{path}:acknowledge", {**receipts, "delay_ms": 100})
        return True

    async def _pause(self, topic: Topic, *, is_paused: bool) -> bool:
        self.counts["pauses"] += is_paused
        change = {"data": [{"name": "share.paused", "value": str(is_paused).lower()}]}
        status, _ = await self._world.ask("POST", f"/groups/{topic.name}/configs:alter", change)
        return status < 300

    async def _seek(self) -> None:
        """Move the queue to a young record. Retention may have decided on an older one, whatever the log shows."""
        topic = self._seeking
        young_since_s = self._world.now_s() - self._retention_s / 2
        young = [offset for offset, sent_s in topic.sent_s.items() if sent_s > young_since_s]
        if not young or self._position is None:
            return
        offset = self._chance.choice(young)
        reset = {"topics": [topic.name], "offset": offset}
        status, _ = await self._world.ask("POST", f"/share-groups/{topic.name}/offsets:reset", reset)
        is_still_young = self._world.now_s() < topic.sent_s[offset] + self._retention_s
        if status < 300 and is_still_young:
            self._position = offset
            self.counts["seeks"] += 1
        else:  # it may be applied at any later time, so this ends the seeks
            topic.needed = {needed for needed in topic.needed if needed >= max(offset, self._position)}
            self._position = None

    async def _check_start(self, topic: Topic) -> bool:
        """Raise RetentionError if the topic has lost a record too early. Return whether it could be read."""
        status, page = await self._read(topic.name)
        if status >= 300:
            return False
        start_offset = page["log_start_offset"]
        self.counts["checks after an expiry"] += start_offset > 0
        young_since_s = self._world.now_s() - self._retention_s
        for offset in range(start_offset):
            if self.checks_age and topic.sent_s.get(offset, young_since_s) > young_since_s:
                raise RetentionError(f"offset {offset} of {topic.name} is deleted, and was not stored long enough")
            if self._is_needed(topic, offset):
                raise RetentionError(f"offset {offset} of {topic.name} is deleted, and its queue needs it")
        return True

    def _is_needed(self, topic: Topic, offset: int) -> bool:
        if topic is self._seeking:
            return offset in topic.needed and offset >= (self._position or 0)
        return offset in topic.needed and topic in (self._copying, self._bare)

    async def _read(self, name: str) -> tuple[int, Any]:
        return await self._world.ask("GET", f"/topics/{name}/partitions/0/records?offset=latest")

    async def _drain(self, topic: Topic) -> bool:
        """Accept some jobs, and retry the dead letters. Return whether the queue has neither of them."""
        await self._work(topic, {"accept": 1})
        status, queue = await self._world.ask("GET", f"/share-groups/{topic.name}")
        if status >= 300 or queue["lag"] != 0:
            return False
        if queue["expired_count"]:
            raise RetentionError(f"queue {topic.name} counts {queue['expired_count']} expired jobs")
        if queue["dead_count"]:
            await self._retry_all(topic)
        return not queue["dead_count"]

    async def _retry_all(self, topic: Topic) -> None:
        try:
            await self._world.kraft("group", "retry", topic.name, "--resend")
        except AssertionError:
            self.counts["failed retries"] += 1  # a job whose deletion is under way can be resent a moment later

    async def _is_empty(self, name: str) -> bool:
        status, page = await self._read(name)
        return status < 300 and page["log_start_offset"] == page["high_watermark"]
