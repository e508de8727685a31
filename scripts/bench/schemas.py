"""What the schema registry costs: a known schema by its id, a registration in a full registry, and validation.

The sides of a ratio are measured alternately. Ratios are of the node's CPU time, which neighbours change least.
"""

import json
import os
import time
from collections.abc import Sequence
from functools import partial
from statistics import median
from typing import Final

import msgspec

from schemas.copies import RegistryCopy, parts_of
from schemas.framing import prefix_of
from schemas.model import SchemaSource, StoredSchema, StoredVersion
from scripts.bench.kafka_producer import Leaders, produce_for
from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import Connection, create_topic, encode_request, expect
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show
from wire.record_batch import build_batch
from wire.records import Header

ROUNDS: Final = 5
READS: Final = 500
REGISTRATIONS: Final = 100
VERSIONS_PER_SUBJECT: Final = 10
REGISTRATION_MS_MAX: Final = 20
VALIDATED_SHARE_MIN: Final = 0.5
RECORD_BYTES: Final = 1024
TRACE_HEADERS: Final = (("traceparent", b"0" * 55), ("source", b"shop"))

Row = dict[str, object]


def schema_text(number: int) -> str:
    """Ten fields, which are compatible with those of every other number."""
    fields = [{"name": f"field_{number + position}", "type": "long", "default": 0} for position in range(10)]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def fill(connection: Connection, versions: int) -> None:
    copy = RegistryCopy()
    for number in range(versions):
        subject, version = divmod(number, VERSIONS_PER_SUBJECT)
        source = SchemaSource(schema_type="AVRO", text=schema_text(number))
        copy.schemas.append(StoredSchema(schema_id=number + 1, source=source))
        copy.versions.append(StoredVersion(subject=f"t{subject}-value", version=version + 1, schema_id=number + 1))
    for part in parts_of(copy):
        connection.client.api.import_schemas(msgspec.to_builtins(part))


def registration(connection: Connection, versions: int) -> Row:
    times_ms = []
    for number in range(versions, versions + REGISTRATIONS):
        began_s = time.perf_counter()
        expect(connection.post("/subjects/t1-value/versions", {"schema": schema_text(number)}), 200)
        times_ms.append(1000 * (time.perf_counter() - began_s))
    return {
        "figure": f"median ms of a registration beside {versions:,} versions",
        "value": median(times_ms),
        "bound": bound(median(times_ms), at_most=REGISTRATION_MS_MAX),
    }


def known_schema(node: Node, connection: Connection) -> Row:
    def cpu_s(path: str) -> float:
        request = encode_request("GET", path)
        before_s = node.cpu_seconds()
        for _ in range(READS):
            expect(connection.ask(request), 200)
        return node.cpu_seconds() - before_s

    ratio = median(cpu_s("/schemas/ids/1") / cpu_s("/v3/clusters/-/topics/plain") for _ in range(ROUNDS))
    return {"figure": "CPU of a schema by id / of a topic", "value": ratio, "bound": bound(ratio, at_most=1)}


def validation(node: Node, records: int, headers: Sequence[Header], seconds: float) -> Row:
    value = prefix_of(1) + os.urandom(RECORD_BYTES)
    batch = bytes(build_batch([(None, value, headers, time.time_ns() // 1_000_000)] * records))
    produce = partial(produce_for, batch=batch, acks=1, in_flight=5, seconds=seconds)

    def bytes_per_cpu_s(topic: str) -> float:
        leaders = Leaders(("127.0.0.1", kafka_port(node.directory)), topic)
        before_s = node.cpu_seconds()
        return produce(leaders) / (node.cpu_seconds() - before_s)

    share = median(bytes_per_cpu_s("t0") / bytes_per_cpu_s("plain") for _ in range(ROUNDS))
    return {
        "figure": f"bytes a CPU second, ids validated / not, {records} records of 1 KiB, {len(headers)} headers",
        "value": share,
        "bound": bound(share, at_least=VALIDATED_SHARE_MIN),
    }


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--versions", type=int, default=10_000)
    options.add_argument("--seconds", type=float, default=0.5, help="of one round of writes")
    chosen = options.parse_args()
    with cluster(1, directory=chosen.directory) as made, made.nodes[0].connect() as connection:
        node = made.nodes[0]
        create_topic(connection, "plain")
        create_topic(connection, "t0", confluent_value_schema_validation="true")
        fill(connection, chosen.versions)
        rows = [registration(connection, chosen.versions), known_schema(node, connection)]
        for headers in ((), TRACE_HEADERS):
            rows += [validation(node, records, headers, chosen.seconds) for records in (1, 15, 100, 900)]
    show("the schema registry of one node", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
