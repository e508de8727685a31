"""A client that openapi-python-client makes from the document works with typed objects, from a topic to its records."""

import asyncio
import importlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.api.http.harness.real_groups import group_cluster

GENERATOR = Path(sys.executable).with_name("openapi-python-client")


def generate(document, folder):
    folder.mkdir()
    (folder / "openapi.json").write_text(json.dumps(document))
    (folder / "generator.yaml").write_text("post_hooks: []\n")  # they would format the code
    command = [
        *(GENERATOR, "generate", "--path", "openapi.json", "--config", "generator.yaml"),
        *("--meta", "none", "--output-path", "made_client"),
    ]
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def use(url):
    """Creates a topic, writes a record and reads it, as a user of the client would."""
    models = importlib.import_module("made_client.models")
    topics = importlib.import_module("made_client.api.topic_v_3.create_kafka_topic")
    produce = importlib.import_module("made_client.api.records_v_3.produce_record")
    fetch = importlib.import_module("made_client.api.records_v_3.fetch_records")
    with importlib.import_module("made_client").Client(url) as client:
        created = topics.sync("-", client=client, body=models.NewTopic(topic_name="orders", partitions_count=1))
        value = models.ProduceRequestData(type_=models.ProduceRequestDataType.STRING, data="hello")
        written = produce.sync("-", "orders", client=client, body=models.ProduceRequest(value=value))
        fetched = fetch.sync("-", "orders", 0, client=client, offset="earliest")
    return created, written, fetched


@pytest.mark.long
async def test_a_generated_client_reads_the_record_that_it_wrote(tmp_path, monkeypatch):
    async with group_cluster(tmp_path / "cluster") as api:
        document = (await api("GET", "/openapi.json")).body
        await asyncio.to_thread(generate, document, tmp_path / "client")
        monkeypatch.syspath_prepend(tmp_path / "client")
        created, written, fetched = await asyncio.to_thread(use, api.cluster.url(""))
    assert (created.topic_name, created.partitions_count) == ("orders", 1)
    assert written.offset == 0
    (record,) = fetched.records
    assert record.value.data == "hello"
