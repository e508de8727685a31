"""What the campaigns check while a node's wall clock is a month behind (S20)."""

import time

from tests.faults.harness.clients.client import TOPICS
from tests.faults.harness.cluster import Node

BEHIND_MS = 30 * 86_400_000
HANDED_OVER_WITHIN_S = 20.0
OLD_MS = 600_000
"""No record is this old when the fault ends, unless a node has backdated it."""


def end_offsets(node: Node, topic: str) -> dict[int, int]:
    """Return the high watermark of each partition of the topic."""
    partitions = [one["partition_id"] for one in node.ask(f"{TOPICS}/{topic}/partitions")["data"]]
    return {one: _read(node, topic, one, "latest")["high_watermark"] for one in partitions}


def check_dates(node: Node, topic: str, start_offsets: dict[int, int]) -> int:
    """Fail if a record from these offsets on is dated far in the past. Return how many records were checked."""
    checked_count, oldest_ms = 0, time.time_ns() // 1_000_000 - OLD_MS
    for partition, end_offset in end_offsets(node, topic).items():
        offset = start_offsets[partition]
        while offset < end_offset and (records := _read(node, topic, partition, offset)["records"]):
            backdated = [record["offset"] for record in records if record["timestamp"] < oldest_ms]
            assert not backdated, f"S20: records of {topic}-{partition} are backdated, from offset {backdated[0]} on"
            checked_count, offset = checked_count + len(records), records[-1]["offset"] + 1
    return checked_count


def _read(node: Node, topic: str, partition: int, offset: int | str) -> dict:
    return node.ask(f"{TOPICS}/{topic}/partitions/{partition}/records?offset={offset}&timeout=0&format=string")
