"""The peer of the rows for Parquet: the plain scripts that a user would write with confluent-kafka and pyarrow.

python -m scripts.bench.clients.plain_tables export|load SETTINGS REGISTRY TOPIC COUNT
"""

import json
import sys
from typing import Any, Final

import pyarrow as pa
import pyarrow.parquet as pq
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

BATCH_ROWS: Final = 10_000
COLUMNS: Final = pa.schema(
    {
        "id": pa.int64(),
        "customer": pa.string(),
        "status": pa.string(),
        "total": pa.decimal128(10, 2),
        "weight": pa.float64(),
        "placed": pa.timestamp("ms", "UTC"),
        "note": pa.string(),
        "tags": pa.list_(pa.string()),
    }
)


def export(settings: dict[str, Any], registry: SchemaRegistryClient, topic: str, count: int) -> None:
    """Write the values, with their partitions and offsets, to stdout."""
    consumer = Consumer({**settings, "group.id": "plain", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    deserialize = AvroDeserializer(registry)
    context = SerializationContext(topic, MessageField.VALUE)
    columns = COLUMNS.append(pa.field("partition", pa.int32())).append(pa.field("offset", pa.int64()))
    with pq.ParquetWriter(sys.stdout.buffer, columns) as writer:
        while count:
            rows = []
            for message in consumer.consume(min(count, BATCH_ROWS), timeout=1):
                row: Any = deserialize(message.value(), context)
                row["partition"] = message.partition()
                row["offset"] = message.offset()
                rows.append(row)
            writer.write_table(pa.Table.from_pylist(rows, columns))
            count -= len(rows)
    consumer.close()


def load(settings: dict[str, Any], registry: SchemaRegistryClient, topic: str) -> None:
    """Write each row of the file on stdin as a record, with its customer as the key."""
    producer = Producer(settings)
    schema = registry.get_latest_version(f"{topic}-value").schema
    serialize = AvroSerializer(registry, schema, conf={"auto.register.schemas": False})
    context = SerializationContext(topic, MessageField.VALUE)
    for batch in pq.ParquetFile(sys.stdin.buffer).iter_batches(BATCH_ROWS):
        for row in batch.to_pylist():
            producer.produce(topic, serialize(row, context), row["customer"])
        while len(producer) > 5 * BATCH_ROWS:
            producer.poll(0.005)
    producer.flush()


def main() -> None:
    action, settings, url, topic, count = sys.argv[1:]
    registry = SchemaRegistryClient({"url": url})
    if action == "export":
        export(json.loads(settings), registry, topic, int(count))
    else:
        load(json.loads(settings), registry, topic)


if __name__ == "__main__":
    main()
