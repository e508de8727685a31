"""The records of a round as bytes, and how the checker reads them from a cluster and from its disks."""

import base64
import contextlib
import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from archive.objects import decode_object
from tests.faults.everything.evidence import PARTITIONS, TOPICS, Logs, key_of
from tests.faults.harness.checkers.record_batches import CONTROL, parse
from tests.faults.harness.checkers.replica_logs import whole_batches
from tests.faults.harness.clients import client as http
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Node

PARTITION_NAMES = tuple(f"{topic}-{partition}" for topic in TOPICS for partition in range(PARTITIONS))
FRAME_BYTES = 5
"""A value begins with a zero and the id of its schema, as Confluent's serializers write it."""


def serialize(text: str, schema_id: int) -> tuple[bytes, bytes]:
    return key_of(text).encode(), b"\0" + schema_id.to_bytes(4) + json.dumps(text).encode()


def text_of(value: bytes) -> str:
    return json.loads(value[FRAME_BYTES:])


def text_in(record: Any) -> str:
    """The text of a record in an HTTP answer."""
    value = record["value"]
    return text_of(base64.b64decode(value["data"]) if value["type"] == "BINARY" else value["data"].encode())


def fetch(node: Node, topic: str, partition: int, offset: int | str) -> Any:
    """One page of committed records, or None if the node has none to give now."""
    with contextlib.suppress(NotSentError, DoubtfulError), node.client(timeout_s=5) as client:
        answer = client.get(f"{http.TOPICS}/{topic}/partitions/{partition}/records?offset={offset}")
        assert answer.status in {200, 404, 416, 429, 503, 507}, (answer.status, answer.body[:500])
        return answer.json() if answer.status == 200 else None
    return None


class LogReader:
    """Reads partitions from their starts up to the high watermarks that it first sees.

    So it waits for the transactions that are open then, behind which there may be acknowledged records.
    """

    def __init__(self, node: Node, partitions: Iterable[str] = PARTITION_NAMES, prefix: str = "") -> None:
        self.logs: Logs = {name: {} for name in partitions}
        self._node = node
        self._prefix = prefix
        self._offsets: dict[str, int] = {}
        self._ends: dict[str, int] = {}

    def read_on(self) -> bool:
        """Read what can be read now; returns whether that was all."""
        return all([self._read(name) for name in self.logs])  # noqa: C419 - every partition makes progress

    def _read(self, name: str) -> bool:
        topic, _, partition = name.rpartition("-")
        while name not in self._ends or self._offsets[name] < self._ends[name]:
            offset = self._offsets.get(name, "earliest")
            if (page := fetch(self._node, self._prefix + topic, int(partition), offset)) is None:
                return False
            self._ends.setdefault(name, page["high_watermark"])
            self._offsets[name] = page["next_offset"]
            self.logs[name] |= {record["offset"]: text_in(record) for record in page["records"]}
            if page["next_offset"] == offset:
                return False
        return True


def texts_in(folders: Iterable[Path]) -> set[str]:
    """The records of the round's topics in these folders, whether they are committed or not."""
    texts = set()
    for segment in (segment for folder in folders for segment in folder.rglob("*.log")):
        if segment.parent.name.startswith(TOPICS):
            # A running node may delete the file meanwhile, and the log of a killed one may have a torn end.
            with contextlib.suppress(FileNotFoundError, ValueError):
                texts.update(_texts_in_batches(segment.read_bytes()))
    return texts


def texts_in_store(store: Path) -> set[str]:
    """The records of all objects, whether a manifest names them or not."""
    texts = set()
    for path in store.glob("topics/*/*/*.batches"):
        with contextlib.suppress(FileNotFoundError):  # the sweep has deleted it meanwhile
            texts.update(_texts_in_batches(bytes(decode_object(path.read_bytes(), label=str(path)).batches)))
    return texts


def _texts_in_batches(content: bytes) -> Iterator[str]:
    for batch in (next(parse(whole)) for whole in whole_batches(content)):
        yield from (text_of(record.value) for record in batch.records if not batch.attributes & CONTROL)
