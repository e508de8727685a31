"""Loads that grow what a node keeps in memory for good. After each, the node must be able to load it all again."""

import datetime as dt
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Final

from kraft_log import Message, Refused, ScheduledMessage
from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.sizing.costs import Figure, client_of
from scripts.bench.sizing.limited_nodes import LimitedCluster, Load
from scripts.bench.sizing.new_names import TOPIC, Rounds, gauge, new_groups, new_queues, new_transactional_ids

JOBS: Final = 1_000_000
JOBS_AT_ONCE: Final = 1_000
KEYS: Final = 5_000_000
WAIT_S: Final = 600


def groups(made: LimitedCluster) -> Iterator[Figure]:
    yield "groups with 12 offsets", _fill(made, 12, new_groups(made, 12), "groups")


def padded_groups(made: LimitedCluster) -> Iterator[Figure]:
    yield "groups with 50 offsets of 4,000 bytes", _fill(made, 50, new_groups(made, 50, "x" * 4_000), "groups")


def queues(made: LimitedCluster) -> Iterator[Figure]:
    yield "queues of 12 partitions", _fill(made, 12, new_queues(made), "groups")


def wide_queues(made: LimitedCluster) -> Iterator[Figure]:
    yield "queues of 200 partitions", _fill(made, 200, new_queues(made), "groups")


def transactional_ids(made: LimitedCluster) -> Iterator[Figure]:
    yield "transactional ids", _fill(made, 1, new_transactional_ids(made), "transactional_ids")


def failovers(made: LimitedCluster) -> Iterator[Figure]:
    """Stop each of three nodes in turn at the limit for groups. Meanwhile an older group must be able to commit."""
    with client_of(made) as kraft:

        def commit() -> None:
            kraft.api.using(repeatable=True).commit_consumer_group_offsets(
                "billing", {"offsets": [{"topic_name": TOPIC, "partition_id": 0, "offset": 0}]}
            )

        kraft.create_topic(TOPIC, partitions=50)
        commit()
        yield "groups with 50 offsets on three nodes", sum(new_groups(made, 50))
        for node in list(made.nodes):
            made.stop_node(node)
            _wait(made, lambda: _responds(made, "consumer-groups?limit=1"))
            commit()
            made.start_nodes([node])
            _wait(made, lambda: not kraft.api.get_health()["under_replicated_partitions_count"])


def delayed_jobs(made: LimitedCluster) -> Iterator[Figure]:
    yield f"delayed jobs, of {JOBS:,}", _schedule(made, lambda number: ScheduledMessage(number, delay_s=86_400))


def deduplicated_jobs(made: LimitedCluster) -> Iterator[Figure]:
    """Delay the jobs too, so that the node keeps both a schedule and a deduplication id for each."""
    count = _schedule(made, lambda number: ScheduledMessage(number, delay_s=86_400, deduplication_id=str(number)))
    yield f"delayed jobs with a deduplication id, of {JOBS:,}", count


def due_schedules(made: LimitedCluster) -> Iterator[Figure]:
    names = [f"mails-{number}" for number in range(50)]
    due = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=90)
    with client_of(made) as kraft:
        for name in names:
            kraft.create_topic(name)
            kraft.schedule_many(name, [ScheduledMessage(os.urandom(25_000).hex(), at=due)] * 100)
        assert dt.datetime.now(dt.UTC) < due, "the machine is too slow to let all schedules fall due together"
        _wait(made, lambda: all(kraft.api.list_partition_offsets(name, 0)["latest_offset"] == 100 for name in names))
    yield "schedules of 50 kB in 50 topics that fell due together", 100 * len(names)


def restored_groups(made: LimitedCluster) -> Iterator[Figure]:
    """Restore a quarter more groups than fit, and then the rest with the limit that the command advises."""
    larger_bytes = int(1.25 * gauge(made.nodes[0], "kraft_memory_limit_bytes"))
    with cluster(settings=[f"node.memory.bytes={larger_bytes}"]) as source, client_of(source) as kraft:
        kraft.create_topic(TOPIC, partitions=50)
        kraft.send(TOPIC, "by this record, the second restore recognizes the topic")
        count = sum(new_groups(source, 50))
        source.kraft("backup", str(made.directory / "backup"))
    words = [KRAFT, "-b", f"127.0.0.1:{made.nodes[0].port}", "--yes", "restore", "backup"]
    first = subprocess.run(words, cwd=made.directory, capture_output=True, text=True, timeout=WAIT_S, check=False)
    advised = re.search(r"about ([\d,]+) MiB", first.stderr)
    assert advised, first.stderr
    yield f"characters in the message of a restore of {count:,} groups that do not fit", len(first.stderr)
    made.restart_with({"node.memory.bytes": f"{advised[1].replace(',', '')}MiB"})
    _wait(made, lambda: _responds(made, "consumer-groups?limit=1"))
    subprocess.run(words, cwd=made.directory, stdout=subprocess.DEVNULL, timeout=WAIT_S, check=True)


def compacted_keys(made: LimitedCluster) -> Iterator[Figure]:
    """Write distinct keys, replace the first, and wait until the cleaner has worked its way to that replacement."""
    with client_of(made) as kraft:
        kraft.create_topic(TOPIC, configs={"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"})
        kraft.send_many(TOPIC, (Message(b"1", key=b"%d" % (number % KEYS)) for number in range(KEYS + 1)))
        kraft.api.update_topic_config(TOPIC, "segment.ms", {"value": "1000"})

        def is_compacted() -> bool:
            kraft.send(TOPIC, b"1", key=b"last")  # a write closes the active segment, which the cleaner leaves alone
            return next(iter(kraft.read(TOPIC))).offset > 0

        _wait(made, is_compacted)
    yield "compacted keys", KEYS


def _fill(made: LimitedCluster, partitions: int, rounds: Rounds, kind: str) -> int:
    with client_of(made) as kraft:
        kraft.create_topic(TOPIC, partitions=partitions)
        count = sum(rounds)
        assert "state_full" in {condition["name"] for condition in kraft.api.get_health()["conditions"]}
        _restart(made, kind)
        for queue in kraft.api.list_share_groups()["data"]:
            kraft.api.get_share_group(queue["share_group_id"])  # the leader opens its partitions
    return count


def _schedule(made: LimitedCluster, message_for: Callable[[int], ScheduledMessage]) -> int:
    count = 0
    with client_of(made) as kraft:
        kraft.create_topic(TOPIC)
        try:
            while count < JOBS:
                count += len(kraft.schedule_many(TOPIC, map(message_for, range(count, count + JOBS_AT_ONCE))))
        except Refused as refused:
            if "node.memory.bytes" not in str(refused):
                raise
    made.stop_node(node := made.nodes[0])
    made.start_nodes([node])
    _wait(made, lambda: _responds(made, f"topics/{TOPIC}/schedules?limit=1"))
    return count


def _restart(made: LimitedCluster, kind: str) -> None:
    made.stop_node(node := made.nodes[0])
    made.start_nodes([node])
    _wait(made, lambda: gauge(node, f'kraft_stored_state_used_ratio{{kind="{kind}"}}') > 0.99)


def _responds(made: LimitedCluster, path: str) -> bool:
    """Whether a listing succeeds, which it does only when all its coordinators have loaded their state."""
    with made.nodes[0].connect() as connection:
        return connection.get(f"/v3/clusters/-/{path}").status == 200


def _wait(made: LimitedCluster, holds: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while not holds():
        made.check_alive()
        assert time.monotonic() < deadline_s, f"the load has not ended within {WAIT_S} s"
        time.sleep(1)


LOADS: Final[dict[Load, int]] = {
    **dict.fromkeys((groups, padded_groups, queues, wide_queues, transactional_ids), 1),
    **dict.fromkeys((delayed_jobs, deduplicated_jobs, due_schedules, restored_groups, compacted_keys), 1),
    failovers: 3,
}
