"""The rows that export Avro records to Parquet, and import them. Both sides are programs, whose start counts."""

import json
import sys
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Final

import pyarrow as pa
import pyarrow.parquet as pq

from scripts.bench.clients.plain_tables import COLUMNS
from scripts.bench.clients.stage import WRITING, Sides, Stage, check_count

FIELDS: Final = {
    "id": "long",
    "customer": "string",
    "status": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID", "SENT"]},
    "total": {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2},
    "weight": "double",
    "placed": {"type": "long", "logicalType": "timestamp-millis"},
    "note": ["null", "string"],
    "tags": {"type": "array", "items": "string"},
}
LOADING: Final = ("--input", "parquet", "--schema", "--key-field", "customer")
READING: Final = {"fetch.queue.backoff.ms": "10"}
"""By default, librdkafka pauses for a second whenever its queue is full."""


def _orders(stage: Stage, partitions: int, count: int) -> tuple[str, Path]:
    """Return a new topic with a schema, and a file with this many rows for it."""
    topic = stage.topic(partitions)
    fields = [{"name": name, "type": kind} for name, kind in FIELDS.items()]
    schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
    stage.client.api.register_schema(f"{topic}-value", {"schema": schema})
    numbers = range(count)
    columns = {
        "id": numbers,
        "customer": [f"user-{n}" for n in numbers],
        "status": [("NEW", "PAID", "SENT")[n % 3] for n in numbers],
        "total": [Decimal(n % 99_991).scaleb(-2) for n in numbers],
        "weight": [n / 7 for n in numbers],
        "placed": [1_767_225_600_000 + 50 * n for n in numbers],
        "note": [None if n % 3 else f"leave it at door {n % 997}" for n in numbers],
        "tags": [("gift", "express")[: n % 3] for n in numbers],
    }
    path = stage.directory / "orders.parquet"
    pq.write_table(pa.table(columns, COLUMNS), path)
    return topic, path


def _script(stage: Stage, action: str, settings: dict[str, str], topic: str, count: int) -> list[str]:
    arguments = action, json.dumps(stage.kafka_settings | settings), f"http://{stage.address}", topic, str(count)
    return [sys.executable, "-m", "scripts.bench.clients.plain_tables", *arguments]


def export(stage: Stage, partitions: int, count: int) -> Sides:
    topic, path = _orders(stage, partitions, count)
    stage.run(stage.kraft("produce", topic, *LOADING), path)

    def side(command: Sequence[str]) -> None:
        with stage.timed():
            printed = stage.run(command)
        check_count(len(pq.read_table(printed, columns=["id"])["id"].unique()), count)

    own = stage.kraft("consume", topic, "--from-beginning", "--format", "parquet")
    return Sides(partial(side, own), partial(side, _script(stage, "export", READING, topic, count)))


def load(stage: Stage, partitions: int, count: int) -> Sides:
    topic, path = _orders(stage, partitions, count)

    def side(command: Sequence[str]) -> None:
        with stage.timed_write(topic, count):
            stage.run(command, path)

    own = stage.kraft("produce", topic, *LOADING)
    return Sides(partial(side, own), partial(side, _script(stage, "load", WRITING, topic, count)))
