"""Records of each kind, and what the manual says that a topic's settings do with them."""

import base64
import itertools
import random
import re
import time
from collections import defaultdict
from typing import NamedTuple

from tests.writers.harness.states import (
    AFTER,
    BATCH_LIMIT,
    BEFORE,
    CODEC,
    KEY_SCHEMA,
    POLICY,
    READ_ONLY,
    RECORD_LIMIT,
    TIME_TYPE,
    VALUE_SCHEMA,
)

ANY_RECORD = frozenset({"key", "no-value", "headers", "time", "bytes"})
"""What a writer can send: a key, a null value, headers, its own timestamp, and bytes that are no text."""
FRAME = b"\0\0\0\0\1"
"""Names the cluster's only schema, which takes any JSON string."""
DEFAULT_BATCH_LIMIT = 1_048_588
HOUR_MS = 3_600_000
_NEEDS = {"no-value": "no-value", "headers": "headers", "old": "time", "soon": "time", "future": "time"}
_AHEAD_MS = {"old": -48 * HOUR_MS, "soon": HOUR_MS // 5, "future": 2 * HOUR_MS}
_SIZES = {"9k": 9_000, "15k": 15_000, "60k": 60_000, "9m": 9 << 20, "13m": 13 << 20}
_TAG = re.compile(rb"@(r\d+)@")
_numbers = itertools.count()


class Record(NamedTuple):
    tag: str
    """A name that only this record has in its key or value."""
    kind: str
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes], ...] = ()
    time_ms: int | None = None
    is_random: bool = False
    """Whether no codec can shrink the record."""


class Stored(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes], ...] | None
    """None if the reader does not show headers."""


class Expected(NamedTuple):
    """The settings or limits that must refuse a record, and the further ones that may."""

    must: frozenset[str]
    may: frozenset[str]

    @property
    def causes(self):
        return self.must | self.may


def make(kind, settings, abilities=ANY_RECORD):
    """Return a record of this kind for a topic with these settings, or None if the writer can't send it."""
    if kind in _NEEDS and _NEEDS[kind] not in abilities:
        return None
    number = next(_numbers)
    mark = b"@r%d@" % number
    frame = FRAME if kind != "unframed" and "bytes" in abilities else b""
    key = None
    if kind != "no-key" and "key" in abilities:
        key = frame + b'"%b"' % mark if KEY_SCHEMA in settings else mark
    head = (frame if VALUE_SCHEMA in settings else b"") + b'"' + mark
    size = _SIZES.get(kind.partition("-")[2], 0)
    if kind.endswith("-limit"):
        size = settings.get(BATCH_LIMIT, DEFAULT_BATCH_LIMIT) - 200
        while batch_bytes(key, head + bytes(size + 1)) <= settings.get(BATCH_LIMIT, DEFAULT_BATCH_LIMIT):
            size += 1
        size -= kind == "at-limit"
    is_random = size > 0 and not kind.startswith("zeros")
    padding = random.Random(number).randbytes(size).replace(b"\n", b"n") if is_random else b"0" * size
    if is_random and "bytes" not in abilities:
        padding = base64.b64encode(padding)[:size]
        is_random = False
    value = None if kind == "no-value" else head + padding + b'"'
    headers = tuple((f"h{index}", b"%d" % index) for index in range(500)) if kind == "headers" else ()
    time_ms = now_ms() + _AHEAD_MS[kind] if kind in _AHEAD_MS else None
    return Record(f"r{number}", kind, key, value, headers, time_ms, is_random)


def now_ms():
    return time.time_ns() // 1_000_000


def batch_bytes(key, value, headers=()):
    """Return the size of an uncompressed batch of one record, by Kafka's description of the format."""

    def varint_bytes(number):
        return max(1, ((2 * number).bit_length() + 6) // 7)

    def field_bytes(data):
        return 1 if data is None else varint_bytes(len(data)) + len(data)

    header_bytes = sum(field_bytes(name.encode()) + field_bytes(content) for name, content in headers)
    size = 3 + field_bytes(key) + field_bytes(value) + varint_bytes(len(headers)) + header_bytes
    return 61 + varint_bytes(size) + size


def expected_of(record, settings, *, added_bytes=0, packs_itself=False):
    """Return what may and must refuse the record.

    The writer adds up to `added_bytes` to it. With `packs_itself`, the writer builds the batch and chooses its codec.
    """
    must = set()
    may = set()
    if READ_ONLY in settings:
        must.add(READ_ONLY)
    if "compact" in settings.get(POLICY, "") and record.key is None:
        must.add(POLICY)
    for name, part in ((VALUE_SCHEMA, record.value), (KEY_SCHEMA, record.key)):
        if name in settings and part is not None and not part.startswith(FRAME):
            must.add(name)
    if TIME_TYPE not in settings:
        ahead_ms = 0 if record.time_ms is None else record.time_ms - now_ms()
        excess_ms = {AFTER: ahead_ms - settings.get(AFTER, HOUR_MS), BEFORE: -ahead_ms - settings.get(BEFORE, 2**62)}
        must.update(name for name, over_ms in excess_ms.items() if over_ms > 30_000)
        may.update(name for name, over_ms in excess_ms.items() if over_ms >= 0)
    size = batch_bytes(record.key, record.value, record.headers)
    batch_limit = settings.get(BATCH_LIMIT, DEFAULT_BATCH_LIMIT)
    node_shrinks_it = CODEC in settings and not record.is_random and not packs_itself
    if size > batch_limit and record.is_random:
        must.add(BATCH_LIMIT)
    elif size + added_bytes > batch_limit and not (node_shrinks_it and record.kind.startswith("zeros")):
        may.add(BATCH_LIMIT)
    if size > settings.get(RECORD_LIMIT, size) and node_shrinks_it:
        must.add(RECORD_LIMIT)
    elif size + added_bytes > settings.get(RECORD_LIMIT, 2**31) and (packs_itself or node_shrinks_it):
        may.add(RECORD_LIMIT)
    if size > 8 << 20 and packs_itself and not record.is_random:
        may.add("8388608")  # the limit for a producer's own batch, in docs/reference/limits.md
    return Expected(frozenset(must), frozenset(may))


def by_tag(stored):
    """Return a list of the stored copies for each record's tag."""
    copies = defaultdict(list)
    for record in stored:
        if found := _TAG.search(record.key or b"") or _TAG.search((record.value or b"")[:400]):
            copies[found[1].decode()].append(record)
    return copies


def is_copy(stored, record):
    """Whether the stored record has the key, the value and the headers of `record`. It may have further headers."""
    has_headers = stored.headers[: len(record.headers)] == record.headers
    return has_headers and (stored.key, stored.value) == (record.key, record.value)
