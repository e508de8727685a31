"""The notice for a topic that gets a codec as its `compression.type`, which does less than in Kafka."""

from typing import Final

COMPRESSION_NOTICE: Final = (
    "Nodes do not compress the batches of Kafka producers, so set compression.type in those producers too"
)


def sets_codec(key: str, value: object) -> bool:
    return key == "compression.type" and value not in (None, "producer", "uncompressed")
