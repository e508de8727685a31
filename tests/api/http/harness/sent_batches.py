"""Writes record batches to partition 0 of the topic `t`."""

from wire.record_batch import build_batch

PATH = "/v3/clusters/-/topics/t/partitions/0/records"
BATCHES = {"Content-Type": "application/vnd.kafka.recordbatch"}


async def send(api, *values: bytes | None, key: bytes | None = None, timestamp: int = 1000) -> None:
    """One batch of these values."""
    batch = build_batch([(key, value, (), timestamp + n) for n, value in enumerate(values)])
    answer = await api("POST", PATH, data=bytes(batch), headers=BATCHES)
    assert answer.status == 200, answer
