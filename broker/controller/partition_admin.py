"""Elections, reassignments and assignments of many partitions, shared by the HTTP API and the Kafka API.

One command of the metadata log changes at most `MAX_CHANGES_PER_COMMAND` partitions. So a larger request takes several
commands, and each partition has an outcome of its own.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Literal, TypeVar

from broker.node_context import NodeContext
from metadata.answers import AdminAnswer, PartitionRefusal, PartitionsChanged
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.deciding.leader_choices import partitions_with_new_leader
from metadata.image import Topic
from metadata.requests import AdminRequest, ElectLeadersRequest
from wire.errors import ErrorCode, RefusedError

Change = TypeVar("Change")
Refusals = dict[tuple[str, int], PartitionRefusal]
"""The refusals of partitions, by the topic's name as the request gave it and the partition's index."""


async def change_partitions(
    changes: Sequence[Change], send: Callable[[tuple[Change, ...]], Awaitable[AdminAnswer | None]]
) -> Refusals:
    """Send the changes in as many commands as they need, and return the partitions that the controller has refused.

    `send` returns the controller's answer, or None if it has dealt with a failure of the whole command itself.
    """
    refusals: Refusals = {}
    for start in range(0, len(changes), MAX_CHANGES_PER_COMMAND):
        if (answer := await send(tuple(changes[start : start + MAX_CHANGES_PER_COMMAND]))) is not None:
            assert isinstance(answer, PartitionsChanged), answer
            refusals.update(((refusal.name or "", refusal.partition), refusal) for refusal in answer.refusals)
    return refusals


async def elect_all(
    node: NodeContext, ask: Callable[[AdminRequest], Awaitable[AdminAnswer]], election: Literal["PREFERRED", "UNCLEAN"]
) -> Iterable[tuple[Topic, int]]:
    """Hold the election wherever it is needed, and return the partitions that have got another leader."""
    before = node.image
    while True:
        answer = await ask(ElectLeadersRequest(election=election))
        assert isinstance(answer, PartitionsChanged), answer
        if answer.changed < MAX_CHANGES_PER_COMMAND:
            return partitions_with_new_leader(before, node.image)


def ordered_assignments(assigned: Sequence[tuple[int, Sequence[int]]], *, field: str) -> tuple[tuple[int, ...], ...]:
    """Return the brokers of a new topic's partitions in their order, from pairs of a partition and its brokers.

    Raises RefusedError, which names the request's `field`, if a partition is missing or is named twice.
    """
    by_partition = dict(assigned)
    if len(by_partition) != len(assigned) or sorted(by_partition) != list(range(len(assigned))):
        reason = f"{field} must name every partition from 0 up, each once"
        raise RefusedError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, reason)
    return tuple(tuple(by_partition[partition]) for partition in range(len(assigned)))
