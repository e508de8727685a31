"""The calls with which a real client writes and reads records."""

READS_NO_EMPTY = "reads an empty key, value or header as null"


def produce(client, topic, records, *, compression="none", acks="all", idempotent=False):
    return client.call(
        "produce", topic=topic, compression=compression, acks=acks, idempotent=idempotent, records=records
    )


def read(client, topic, count, *, partition=0, offset=0, isolation="read_uncommitted"):
    return client.call("read", topic=topic, partition=partition, offset=offset, count=count, isolation=isolation)
