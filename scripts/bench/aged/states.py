"""The kinds of state that a cluster collects in a year, and the work that each kind causes.

A kind is a generator function. It first builds its state and yields None. After all kinds have done that, and the node
has restarted, it continues and yields each piece of work that is to be measured. `scale` is 1 or 10.
"""

import os
import struct
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log import ScheduledMessage
from scripts.bench.aged.old_node import OldNode, wait_for
from scripts.bench.raw_http import expect
from wire.record_batch import build_batch

if TYPE_CHECKING:
    from kraft_log.api_types import AcknowledgeRequest

HOUR_MS: Final = 3_600_000
CLUSTER: Final = "/v3/clusters/-"
WHOLE: Final = 15
"""How many times as much work may cost at ten times the size, if it must read everything."""
SMALL: Final = 3
"""How many times as much a small change may cost at ten times the size."""
REFUSED_FOR_S: Final = 60
WATCHED_S: Final = 30


class Work(NamedTuple):
    """`run` does the work so many `times`. `growth_max` is `WHOLE` or `SMALL`."""

    name: str
    growth_max: int
    run: Callable[[], object]
    times: int = 1


Steps = Iterator[Work | None]


def now_ms() -> int:
    return int(time.time() * 1000)


def tiered_history(old: OldNode, scale: int) -> Steps:
    """A quiet partition with one small object in remote storage for each checkpoint."""
    count = 100 * scale
    old.create("audit", remote_storage_enable="true", retention_ms=-1)
    for _ in range(count):
        old.client.send("audit", "login")
        old.client.api.create_checkpoint()
    old.configure("audit", "local.retention.ms", 1)
    wait_for(lambda: not (old.folder("audit") / f"{0:020d}.log").exists(), "the local records to go")
    yield None

    def read() -> None:
        assert count == sum(1 for _ in old.client.read("audit"))

    yield Work(f"read a history of {count:,} objects", WHOLE, read)


def hourly_segments(old: OldNode, scale: int) -> Steps:
    """Two partitions with a segment for each hour. The files are written while the node is stopped."""
    count = 800 * scale
    topics = ("expiring", "trimmed")
    times_ms = [now_ms() - (count - hour) * HOUR_MS for hour in range(count)]
    for topic in topics:
        old.create(topic, retention_ms=-1, segment_ms=HOUR_MS)
        first = [(None, b"x", (), times_ms[0])] * (count - 1)
        last = [(None, b"x", (), times_ms[-1])]
        old.write(topic, [build_batch(first), build_batch(last)])
    with old.stopped():
        for folder in map(old.folder, topics):
            for offset, time_ms in enumerate(times_ms[:-1]):
                batch = build_batch([(None, b"x", (), time_ms)], base_offset=offset, leader_epoch=0)
                (folder / f"{offset:020d}.log").write_bytes(batch)
                (folder / f"{offset:020d}.timeindex").write_bytes(struct.pack(">qi", time_ms, 0))
    yield None

    os.sync()
    for path in old.folder("trimmed").iterdir():
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    search = partial(old.client.api.list_partition_offsets, "trimmed", 0, timestamp=times_ms[-2])
    yield Work(f"search {count:,} cold segments by time", WHOLE, search)

    def delete(topic: str, request: Callable[[], object]) -> None:
        request()
        path = old.folder(topic) / f"{count - 2:020d}.log"
        wait_for(lambda: not path.exists(), "the files to go")

    shorten = partial(old.configure, "expiring", "retention.ms", HOUR_MS)
    yield Work(f"retention deletes {count:,} segments", WHOLE, partial(delete, "expiring", shorten))
    trim = partial(old.client.api.trim_partition, "trimmed", 0, {"before_offset": count - 1})
    yield Work(f"a trim deletes {count:,} segments", WHOLE, partial(delete, "trimmed", trim))


def short_lived_producers(old: OldNode, scale: int) -> Steps:
    count = 60 * scale
    partitions = 250
    old.create("orders", partitions)

    def run_producers(runs: int) -> None:
        ids = [old.client.api.create_producer()["producer_id"] for _ in range(runs)]
        record = [(None, b"order", (), now_ms())]
        old.write(
            "orders",
            [build_batch(record, producer_id=producer_id, producer_epoch=0, base_sequence=0) for producer_id in ids],
        )

    run_producers(count)
    yield None
    run_producers(1)  # opens the files
    yield Work(f"a new producer beside {count * partitions:,} known pairs", SMALL, partial(run_producers, 20), 20)


def work_on(old: OldNode, queue: str, count: int, verdict: "Callable[[list[str]], AcknowledgeRequest]") -> None:
    """Acquire so many jobs from the topic with the queue's name, and pass their receipts to `verdict`."""
    while count:
        jobs = old.client.api.acquire_share_group_records(
            queue, {"topics": [queue], "max_records": min(count, 2_000), "timeout": 20_000}
        )["records"]
        answer = old.client.api.acknowledge_share_group_records(queue, verdict([job["receipt"] for job in jobs]))
        assert jobs
        assert not answer["failures"], answer
        count -= len(jobs)


def jobs(count: int) -> bytearray:
    return build_batch([(None, b"job", (), now_ms())] * count)


def discarded_dead_letters(old: OldNode, scale: int) -> Steps:
    count = 10_000 * scale
    path = f"{CLUSTER}/share-groups/mails/dead-letters"
    old.create("mails")
    old.write("mails", [jobs(1_000)] * (count // 1_000))
    work_on(old, "mails", count, lambda receipts: {"reject": receipts})
    with old.node.connect() as connection:
        end = partial(old.client.api.list_partition_offsets, "dlq.mails", 0)
        wait_for(lambda: end()["latest_offset"] == count, "the dead letters")
        body: dict[str, object] = {"discard": True}
        while cursor := expect(connection.post(f"{path}:retry", body), 200).json()["cursor"]:
            body["cursor"] = cursor
    yield None
    with old.node.connect() as connection:
        yield Work(
            f"list dead letters after {count:,} were discarded", WHOLE, lambda: expect(connection.get(path), 200)
        )


def delayed_jobs(old: OldNode, scale: int) -> Steps:
    """A queue in which every other job has failed and waits for its retry."""
    count = 150 * scale
    partitions = 100

    def fail_half(receipts: list[str]) -> "AcknowledgeRequest":
        return {"accept": receipts[::2], "release": receipts[1::2], "delay_ms": HOUR_MS, "reason": "no response"}

    def accept(jobs_count: int, *, requests: int) -> None:
        for _ in range(requests):
            work_on(old, "jobs", jobs_count, lambda receipts: {"accept": receipts})

    old.create("jobs", partitions)
    old.write("jobs", [jobs(2 * count)])
    work_on(old, "jobs", 2 * count * partitions, fail_half)
    yield None
    old.write("jobs", [jobs(5)])
    load = partial(accept, 5 * partitions, requests=1)
    yield Work(f"load {partitions} queue partitions with {count:,} delayed jobs each", WHOLE, load)
    old.write("jobs", [jobs(3)])
    yield Work(f"accept a job beside {count:,} delayed jobs", SMALL, partial(accept, 1, requests=300), 300)


def compacted_table(old: OldNode, scale: int) -> Steps:
    """A table in batches of nearly 1 MB, as librdkafka writes them, with one tombstone at its end."""
    count = 35_000 * scale
    batch_records = 7_000
    kept_s = 3 + 2 * scale
    old.create("table", segment_bytes=1 << 20, delete_retention_ms=1000 * kept_s)
    keys = [[b"customer-%09d" % key for key in range(at, at + batch_records)] for at in range(0, count, batch_records)]
    rows = [build_batch([(key, b"v" * 100, (), now_ms()) for key in run]) for run in keys]
    old.write("table", [*rows, build_batch([(keys[0][0], None, (), now_ms())]), rows[-1], rows[-1]])
    yield None

    def compact() -> None:
        old.configure("table", "cleanup.policy", "compact")
        wait_for(lambda: old.cleanings("table"), "the compaction")

    due_s = time.monotonic() + kept_s
    yield Work(f"compact {count:,} keys", WHOLE, compact)
    time.sleep(max(0.0, due_s - 1 - time.monotonic()))  # sleeps: the tombstone is not due earlier
    if old.cleanings("table") > 1:
        sys.exit(f"bench: the compaction took over {kept_s} s, so the tombstone's removal can't be measured")
    remove = partial(wait_for, lambda: old.cleanings("table") > 1, "the tombstone's removal")
    yield Work(f"remove a due tombstone among {count:,} keys", SMALL, remove)


def compacted_partitions(old: OldNode, scale: int) -> Steps:
    count = 100 * scale
    old.create("states", count, segment_ms=HOUR_MS, retention_ms=-1)
    old.write("states", [build_batch([(b"key", b"state", (), now_ms() - hours * HOUR_MS)]) for hours in (2, 2, 0)])
    yield None

    def compact() -> None:
        old.configure("states", "cleanup.policy", "compact")
        wait_for(lambda: old.cleanings("states") >= count, "the compactions")

    yield Work(f"clean one of {count:,} partitions", SMALL, compact, count)


def pending_schedules(old: OldNode, scale: int) -> Steps:
    count = 20_000 * scale
    old.create("later", remote_storage_enable="true")  # only a cluster with a tiered topic has checkpoints
    old.client.schedule_many("later", (ScheduledMessage(os.urandom(100), delay_s=86_400) for _ in range(count)))
    yield None
    yield Work(f"the first checkpoint with {count:,} schedules", WHOLE, old.client.api.create_checkpoint)

    def checkpoints() -> None:
        for _ in range(5):
            old.client.api.create_checkpoint()

    yield Work(f"an unchanged checkpoint with {count:,} schedules", SMALL, checkpoints, 5)


def administration(old: OldNode, _scale: int) -> Steps:
    """The requests that status, the console and a scrape send, about all the other state."""
    yield None
    lists = ["health", "topics/-/summaries", "partitions", "brokers/1/log-directories", "consumer-lags"]
    lists += ["share-groups", "schedules", "schedule-owners"]
    topics = {topic["topic_name"] for topic in old.client.api.list_topics()["data"]}
    lists += ["share-groups/jobs", "share-groups/jobs/jobs"] if "jobs" in topics else []
    lists += ["topics/later/schedules"] if "later" in topics else []
    paths = ["/metrics", *(f"{CLUSTER}/{path}" for path in lists)]
    with old.node.connect() as connection:
        yield Work("status, lists and a scrape", WHOLE, lambda: [expect(connection.get(path), 200) for path in paths])


def refused_schedules(old: OldNode, scale: int) -> Steps:
    """Due schedules whose records have become too large for their topic. They come last, since they never end."""
    yield None
    count = 3_000 * scale
    delay_s = 20
    old.create("refusing")
    old.client.schedule_many("refusing", (ScheduledMessage(os.urandom(500), delay_s=delay_s) for _ in range(count)))
    old.configure("refusing", "max.message.bytes", 200)
    yield Work(f"{count:,} schedules are refused", WHOLE, partial(time.sleep, delay_s + REFUSED_FOR_S))
    yield Work(f"a second with {count:,} refused schedules", SMALL, partial(time.sleep, WATCHED_S), WATCHED_S)

    def deliver() -> None:
        old.configure("refusing", "max.message.bytes", 1 << 20)
        offsets = partial(old.client.api.list_partition_offsets, "refusing", 0)
        wait_for(lambda: offsets()["latest_offset"] >= count, "the deliveries", pause_s=0.5)

    yield Work(f"deliver {count:,} schedules that were refused", WHOLE, deliver)


KINDS: Final = (
    tiered_history,
    hourly_segments,
    short_lived_producers,
    discarded_dead_letters,
    delayed_jobs,
    compacted_table,
    compacted_partitions,
    pending_schedules,
    administration,
    refused_schedules,
)
