"""A producer's id and epoch."""

from typing import Final, NamedTuple

EPOCH_MAX: Final = 2**15 - 1


class Producer(NamedTuple):
    """The identity of an idempotent or transactional producer."""

    producer_id: int
    epoch: int
