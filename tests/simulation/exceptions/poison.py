"""Requests that meet a bug in a shard at every retry."""

import contextlib
import itertools
from collections.abc import Callable, Iterator
from typing import Final
from unittest.mock import patch

from broker.coordination.effects import Write
from broker.coordination.shard import Shard
from tests.simulation.exceptions.clients import KafkaClient, pause
from tests.simulation.exceptions.planting import PlantedError
from wire.messages import ApiKey

POISON: Final = "poison"


@contextlib.contextmanager
def poisoned_shards() -> Iterator[None]:
    """Let each shard meet a bug when it writes a record with `POISON` in its key."""
    append_all = Shard._append_all

    def append_or_raise(shard: Shard, write: Write) -> int:
        if any(POISON.encode() in key for key, _ in write.records):
            raise PlantedError
        return append_all(shard, write)

    with patch.object(Shard, "_append_all", append_or_raise):
        yield


async def retry_for_ever(client: KafkaClient, key: ApiKey, version: int, request_of: Callable, pause_s: float) -> None:
    """Send `request_of(number)` with the number of each attempt, until cancelled."""
    for number in itertools.count():
        await client.ask_once(key, version, request_of(number))
        await pause(pause_s)
