"""Batches with offsets of their own, sound and malformed, and the request that copies them."""

import io

from api.http.protocol.media import RECORD_BATCH
from tests.cli.backups.sites import records
from wire.record_batch import HEADER_BYTES, RecordBatch, build_batch, rebuild_batch


def at(offset, *values, **keywords):
    return bytes(build_batch(records(*values or [b"v"]), base_offset=offset, leader_epoch=99, **keywords))


async def post(site, expected_offset, body=b"", query="", **options):
    path = f"/topics/t/partitions/0/batches?expected_offset={expected_offset}{query}"
    return await site.http("POST", path, data=io.BytesIO(body), headers={"Content-Type": RECORD_BATCH}, **options)


def with_payload(batch, payload, count):
    times = {"base_timestamp": batch.base_timestamp, "max_timestamp": batch.max_timestamp}
    return bytes(rebuild_batch(batch, payload, attributes=batch.attributes, record_count=count, **times))


def malformed(offset=0):
    batch = RecordBatch(at(offset, b"a", b"b"), 0)
    return with_payload(batch, batch.buffer[HEADER_BYTES:-1], 2)


async def write_malformed_between(site):
    """Offsets 0 and 3 are sound; 1 and 2, and the last two, are not."""
    await site.create("t")
    for _ in range(2):
        await site.fill(1)
        await site.replica().append(bytearray(malformed()), acks=-1, timeout_ms=30_000)
