"""Encodes a set of operations as the bit field in which answers report the authorized operations (KIP-430)."""

from collections.abc import Iterable
from typing import Final

from metadata.access.acls import OPERATIONS, Operation, ResourceType


def bits_of(operations: Iterable[Operation]) -> int:
    return sum(1 << operation for operation in operations)


ALL_TOPIC_OPERATIONS: Final = bits_of(OPERATIONS[ResourceType.TOPIC])
ALL_GROUP_OPERATIONS: Final = bits_of(OPERATIONS[ResourceType.GROUP])
ALL_CLUSTER_OPERATIONS: Final = bits_of(OPERATIONS[ResourceType.CLUSTER])
