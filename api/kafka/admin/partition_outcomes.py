"""Sends elections or reassignments to the controller, and collects an outcome for each partition that was named."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeVar

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt, duplicates, failure_of
from broker.controller.partition_admin import change_partitions
from metadata.answers import AdminAnswer
from metadata.requests import AdminRequest
from wire.errors import ErrorCode, RefusedError

Change = TypeVar("Change")
TWICE: Final = Failure(ErrorCode.INVALID_REQUEST, "the partition is named twice: name it once")


class Name(NamedTuple):
    topic: str
    partition: int


Outcomes = dict[Name, Failure | None]
"""The outcome for each partition: its failure, or None if the change has succeeded."""


async def outcomes_of(
    call: AdminCall,
    changes: Iterable[tuple[Name, Change]],
    request: Callable[[Sequence[Change]], AdminRequest],
) -> Outcomes:
    """Send the changes to the controller in as many commands as they need, and return each partition's outcome.

    `request` builds the controller's request for a slice of the changes. If a whole command fails, times out or has an
    unknown outcome, all its partitions get that failure. A partition that is named twice is refused.
    """
    listed = list(changes)
    twice = duplicates(name for name, _ in listed)
    outcomes: Outcomes = {name: TWICE if name in twice else None for name, _ in listed}

    async def send(some: tuple[tuple[Name, Change], ...]) -> AdminAnswer | None:
        answer = await attempt(call.ask(request([change for _, change in some])))
        if isinstance(answer, Failure):
            outcomes.update((name, answer) for name, _ in some)
            return None
        return answer

    refusals = await change_partitions([(name, change) for name, change in listed if name not in twice], send)
    for key, refusal in refusals.items():
        outcomes[Name(*key)] = failure_of(RefusedError(refusal.code, refusal.message))
    return outcomes
