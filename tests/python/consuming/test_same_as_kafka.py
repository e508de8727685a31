"""For odd records, codecs, schemas and transactions, every interface returns what a Kafka client reads."""

import asyncio
import base64
import csv
import io
import itertools
import json
import random
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import fastavro
import msgspec
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from cli.records.csv_cells import restored
from kraft_log import AsyncClient
from tests.waiting import wait_until

PARTITIONS = 3
CODECS = ("none", "gzip", "lz4", "zstd", "snappy")
COLUMNS = "application/vnd.kraft.columns+msgpack"
FIELDS = [{"name": "n", "type": "long"}, {"name": "text", "type": ["null", "string"]}, {"name": "i", "type": "int"}]
SCHEMAS = [{"type": "record", "name": "Same", "fields": FIELDS[:count]} for count in (2, 3)]
GROUPS = (f"same-{number}" for number in itertools.count())


def odd_bytes(chance):
    texts = [b"=1+1", b'a,"b"\n', "é\u2028".encode(), b'{"base64": "AA=="}']
    return chance.choice([None, b"", b"\0", *texts, b"\xff" + chance.randbytes(chance.choice([5, 200, 200, 3000]))])


def odd_record(chance):
    headers = [(chance.choice(["a", "é", ""]), odd_bytes(chance)) for _ in range(chance.choice([0, 0, 1, 3]))]
    return odd_bytes(chance), odd_bytes(chance), headers


def write(cluster, topic, chance, new_record):
    """Write transactions of all sizes with each codec, and abort some of them."""
    for codec in CODECS:
        settings = {"compression.type": codec, "transactional.id": f"{topic}-{codec}", "log_level": 0}
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "retry.backoff.ms": 10, **settings})
        producer.init_transactions(60)
        for count, is_aborted in chance.sample([(1, False), (20, True), (chance.choice([40, 900]), False)], 3):
            producer.begin_transaction()
            spread_ms = 10 ** chance.choice([0, 6, 11])
            for _ in range(count):
                key, value, headers = new_record()
                time_ms = 1_700_000_000_000 - chance.randrange(spread_ms)
                producer.produce(topic, value, key, chance.randrange(PARTITIONS), timestamp=time_ms, headers=headers)
            producer.flush(60)
            (producer.abort_transaction if is_aborted else producer.commit_transaction)(60)


def read_by_kafka(cluster, kraft, topic):
    def is_decided():
        return all(
            row["last_stable_offset"] == row["log_end_offset"] for row in kraft.api.list_partitions(topic)["data"]
        )

    wait_until(is_decided)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "-", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    found, ended_count = [], 0
    while ended_count < PARTITIONS:
        message = consumer.poll(60)
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF
            ended_count += 1
        else:
            fields = message.timestamp()[1], message.key(), message.value(), message.headers() or []
            found.append((message.partition(), message.offset(), *fields))
    consumer.close()
    return sorted(found)


def rows_of(records):
    return [
        (*msgspec.structs.astuple(record)[1:6], [(header.name, header.value) for header in record.all_headers])
        for record in records
    ]


def client_reads(cluster, kraft, topic, count, **options):
    async def async_reads():
        async with AsyncClient(cluster.http_servers) as client:
            polled = []
            async with client.consume(topic, group=next(GROUPS), **options) as records:
                async for record in records:
                    polled.append(record)
                    if len(polled) == count:
                        records.stop()
            return {"async loop": polled, "async read": [record async for record in client.read(topic, **options)]}

    found = asyncio.run(async_reads())
    found["read"] = list(kraft.read(topic, **options))
    found["follow"] = list(itertools.islice(kraft.read(topic, follow=True, **options), count))
    found["partitions"] = [one for at in range(PARTITIONS) for one in kraft.read(topic, partition=at, **options)]
    with kraft.consume(topic, group=next(GROUPS), **options) as records:
        found["loop"] = [next(records) for _ in range(count)]
    with kraft.consume(topic, group=next(GROUPS), **options) as records:
        found["batches"] = list(itertools.islice(itertools.chain.from_iterable(records.batches(77, 0)), count))
        records.commit()
    return {name: rows_of(records) for name, records in found.items()}


def printed(cluster, topic, count, *options):
    command = [Path(sys.executable).with_name("kraft"), "-b", cluster.http_servers, "consume", topic, *options]
    return subprocess.run(
        [*command, "--from-beginning", f"-n{count}"], capture_output=True, check=True, timeout=60
    ).stdout


def content_of(shown):
    return base64.b64decode(shown["base64"]) if isinstance(shown, dict) else shown if shown is None else shown.encode()


def headers_of(shown):
    return [(header["name"], content_of(header["value"])) for header in shown]


def command_reads(cluster, topic, count):
    found = {}
    for group in ([], ["-g", next(GROUPS)]):
        found[f"command {group}"] = [
            (
                *map(line.get, ("partition_id", "offset", "timestamp")),
                *map(content_of, (line["key"], line["value"])),
                headers_of(line["headers"]),
            )
            for line in map(json.loads, printed(cluster, topic, count, "--format", "ndjson", *group).splitlines())
        ]
    return found


def fetch(cluster, topic, partition, query, accept):
    url = f"{cluster.http_url}/v3/clusters/-/topics/{topic}/partitions/{partition}/records?{query}"
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": accept})) as response:
        return (json.loads if accept.endswith("json") else msgspec.msgpack.decode)(response.read())


def route_read(cluster, topic, query, accept, data_of):
    found = []
    for partition in range(PARTITIONS):
        page = {"next_offset": 0, "last_stable_offset": 1}
        while page["next_offset"] < page["last_stable_offset"]:
            page = fetch(cluster, topic, partition, f"offset={page['next_offset']}&max_bytes=50000&{query}", accept)
            for record in page["records"]:
                values = [header["value"] for header in record["headers"]]
                values = [base64.b64decode(value) if isinstance(value, str) else value for value in values]
                headers = [(header["name"], value) for header, value in zip(record["headers"], values, strict=True)]
                contents = (None if record[part] is None else data_of(record[part]) for part in ("key", "value"))
                found.append((partition, record["offset"], record["timestamp"], *contents, headers))
    return found


def bytes_of(data):
    if data["type"] == "AVRO":
        return msgspec.json.encode(data["data"])
    return data["data"].encode() if data["type"] == "STRING" else base64.b64decode(data["data"])


SEEDS = pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.regression) for seed in (2, 3, 4))])


@pytest.mark.ci
@SEEDS
def test_every_interface_returns_the_odd_records_that_a_kafka_client_reads(kraft_cluster, kraft_client, seed):
    chance, topic = random.Random(seed), kraft_cluster.create_topic(partitions=PARTITIONS)
    write(kraft_cluster, topic, chance, lambda: odd_record(chance))
    expected = read_by_kafka(kraft_cluster, kraft_client, topic)
    found = client_reads(kraft_cluster, kraft_client, topic, len(expected))
    found |= command_reads(kraft_cluster, topic, len(expected))
    found["JSON"] = route_read(kraft_cluster, topic, "format=auto", "application/json", bytes_of)
    found["MessagePack"] = route_read(kraft_cluster, topic, "", "application/msgpack", bytes)
    for name, rows in found.items():
        assert sorted(rows) == expected, name
    table = csv.DictReader(io.StringIO(printed(kraft_cluster, topic, len(expected), "--format", "csv").decode(), ""))
    cells = [(int(row["partition_id"]), int(row["offset"]), restored(row["value"], is_exact=False)) for row in table]
    assert sorted(cells) == [(partition, offset, value or b"") for partition, offset, _, _, value, _ in expected]


@pytest.mark.ci
@SEEDS
@pytest.mark.parametrize("odd_share", [0, 0.2])
def test_every_interface_decodes_the_records_that_a_kafka_client_reads(kraft_cluster, kraft_client, seed, odd_share):
    chance, topic = random.Random(seed), kraft_cluster.create_topic(partitions=PARTITIONS)
    kraft_client.api.update_subject_config(f"{topic}-value", {"compatibility": "NONE"})
    ids = [kraft_client.api.register_schema(f"{topic}-value", {"schema": json.dumps(one)})["id"] for one in SCHEMAS]
    documents = {}

    def new_record():
        version = int(chance.random() < odd_share)
        value = {"n": chance.getrandbits(40) + 2**40, "text": chance.choice([None, "", "é\n"]), "i": 7}
        value = {field["name"]: value[field["name"]] for field in SCHEMAS[version]["fields"]}
        fastavro.schemaless_writer(payload := io.BytesIO(), SCHEMAS[version], value)
        prefix, content = b"\0" + ids[version].to_bytes(4), payload.getvalue()
        documents[prefix + content] = documents[content] = msgspec.json.encode(value)
        if chance.random() >= odd_share:
            return b"key", prefix + content, []
        damaged = [prefix + content[:3], prefix + content + b"x", prefix, b"\0\0\7\7\7" + content, None, b"plain"]
        in_header = None, content, [("__value_schema_id", prefix)]
        return chance.choice([in_header, (prefix + content, None, []), (b"key", chance.choice(damaged), [])])

    write(kraft_cluster, topic, chance, new_record)
    expected = [
        (*place, documents.get(key, key), documents.get(value, value), headers)
        for *place, key, value, headers in read_by_kafka(kraft_cluster, kraft_client, topic)
    ]
    found = client_reads(kraft_cluster, kraft_client, topic, len(expected), schema=True)
    found["JSON"] = route_read(kraft_cluster, topic, "format=schema", "application/json", bytes_of)
    for name, rows in found.items():
        assert sorted(rows) == expected, name
    for group in ([], ["-g", next(GROUPS)]):
        lines = printed(kraft_cluster, topic, len(expected), "--decode", "-f", r"%p %o %K %V\n", *group).splitlines()
        assert sorted(tuple(map(int, line.split())) for line in lines) == [
            (partition, offset, *(-1 if content is None else len(content) for content in contents))
            for partition, offset, _, *contents, _ in expected
        ]


@pytest.mark.parametrize("query", ["format=json", "format=decoded", "max_value_bytes=5"])
def test_columns_are_refused_with_a_parameter_that_only_json_can_follow(kraft_cluster, topic, query):
    with pytest.raises(urllib.error.HTTPError) as refused:
        fetch(kraft_cluster, topic, 0, query, COLUMNS)
    with refused.value as response:
        assert (response.status, "whole keys and values" in json.load(response)["message"]) == (400, True)
