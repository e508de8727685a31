"""An export and an import of far more than 300 MiB each stay below that much memory."""

import os
import subprocess
import sys

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from scripts.bench.nodes import KRAFT
from tests.schemas.examples import record

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="not applicable: it counts in KiB")]
PEAK = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=sys.stderr)
"""
"""A process inherits the peak of its parent, so a small process starts the command."""


def peak_mib(site, *arguments, stdin=os.devnull, stdout=os.devnull):
    command = [sys.executable, "-c", PEAK, KRAFT, "-b", site.node.http_servers, *arguments]
    with open(stdin, "rb") as source, open(stdout, "wb") as target:  # noqa: PTH123 - os.devnull is no Path
        ended = subprocess.run(command, stdin=source, stdout=target, stderr=subprocess.PIPE, check=False)
    assert ended.returncode == 0, ended.stderr
    return int(ended.stderr.split()[-1]) / 1024


@pytest.mark.parametrize(("partitions", "count", "size_bytes"), [(2, 400, 900_000), (300, 40_000, 9_000)])
def test_memory_does_not_grow_with_the_topic(site, partitions, count, size_bytes):
    topic = site.topic(partitions)
    site.register(f"{topic}-value", record(("id", "long"), ("content", "bytes")))
    # The file stores the repeated value once, so its metadata does not show how large the rows are.
    contents = pa.DictionaryArray.from_arrays([0] * count, [os.urandom(size_bytes)])
    pq.write_table(pa.table({"id": range(count), "content": contents}), "in.parquet", store_schema=False)
    loading = peak_mib(site, "produce", topic, "--input", "parquet", "--schema", stdin="in.parquet")
    exporting = peak_mib(site, "consume", topic, "--from-beginning", "--format", "parquet", stdout="out.parquet")
    saving = peak_mib(site, "consume", topic, "--to", "lake", "--format", "parquet")
    site.client.delete_topic(topic)
    assert sorted(pq.read_table("out.parquet", columns=["id"])["id"].to_pylist()) == list(range(count))
    assert max(loading, exporting, saving) < 300, (loading, exporting, saving)
