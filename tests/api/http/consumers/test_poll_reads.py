"""A poll reads little more from the logs than its response can hold."""

import pytest

from api.http.reads import many_partitions
from tests.api.http.harness.instance_client import Client
from tests.api.http.harness.real_groups import group_cluster


@pytest.mark.ci
async def test_a_poll_that_one_batch_fills_fetches_no_other_partition(tmp_path, monkeypatch):
    async def fetch_and_note(*arguments, **options):
        batches = await fetch_batches(*arguments, **options)
        fetched.extend([batches] if batches.data else [])
        return batches

    fetched = []
    fetch_batches = many_partitions.fetch_batches
    async with group_cluster(tmp_path, size=1) as api:
        await api.ready("t", 8)
        for partition in range(8):
            await api.produce("t", partition, "x" * 20_000)
        client = await Client(api, nodes=(1,)).make(["t"])
        monkeypatch.setattr(many_partitions, "fetch_batches", fetch_and_note)
        polls = [(await client("GET", "/records?timeout=30000&max_bytes=10000")).body for _ in range(8)]
    assert sorted(record["partition"] for records in polls for record in records) == list(range(8))
    assert len(fetched) == 8
