"""The workers for schemas fit into their container's memory, so that a client's schema can't get the node killed."""

import resource

import pytest

from broker.schemas import worker_memory, worker_process
from broker.schemas.worker_process import WorkerProcess
from runtime.background.tasks import Tasks
from schemas.model import Definition, SchemaFile
from tests.process_limits import prlimit
from tests.schemas.examples import ORDERS, text_of

MIB = 1024 * 1024


@pytest.mark.parametrize(("node_mib", "expected_mib"), [(256, 128), (2048, 341), (3072, 512), (16384, 1024)])
def test_three_workers_get_half_of_the_nodes_memory(node_mib, expected_mib):
    assert worker_memory.worker_memory_bytes(node_mib * MIB) // MIB == expected_mib


@pytest.mark.ci
async def test_the_smallest_worker_serves_all_formats_and_refuses_what_does_not_fit():
    worker = WorkerProcess("conversion", Tasks(on_bug=pytest.fail), worker_memory.worker_memory_bytes(256 * MIB))

    async def convert(conversion, kind, schema, item):
        return (await worker.convert(conversion, Definition(kind, (SchemaFile("", text_of(schema)),)), [item]))[0]

    try:
        for kind, schema in ORDERS.items():
            encoded = await convert("encode", kind, schema, b'{"id": 1, "item": "%s"}' % (b"t" * MIB))
            assert isinstance(encoded, bytes), encoded
            assert len(await convert("decode", kind, schema, encoded)) > MIB
        assert prlimit(worker._process.pid, resource.RLIMIT_DATA) == (128 * MIB,) * 2
        many_maps = {"type": "array", "items": {"type": "map", "values": "int"}}, b"[%s{}]" % (b"{}," * 3 * MIB)
        assert await convert("encode", "AVRO", *many_maps) == worker_process.TOO_COSTLY
        assert isinstance(await convert("encode", "AVRO", ORDERS["AVRO"], b'{"id": 1, "item": "tea"}'), bytes)
    finally:
        await worker.close()
