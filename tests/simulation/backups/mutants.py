"""Bugs of backup and restore, put in one at a time: runs of the kind `backups` must find each (R5)."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from broker.backups import next_object
from broker.replication.replica import Replica
from tests.simulation.harness.kinds import BACKUPS
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("an object lacks the aborts whose markers are in a later one", "R5", kind=BACKUPS)
def later_aborts_are_not_copied() -> Iterator[None]:
    survey = next_object._survey

    def survey_and_forget(parts: Any, offset: int, aborts: dict[tuple[int, int], int]) -> Any:
        last, count = survey(parts, offset, aborts)
        for abort in [one for one, end in aborts.items() if end >= last.last_offset and not last.is_control]:
            del aborts[abort]
        return last, count

    with patch.object(next_object, "_survey", survey_and_forget):
        yield


@mutant("an abort lasts until the end of its object", "R5", kind=BACKUPS)
def aborts_outlast_their_markers() -> Iterator[None]:
    survey = next_object._survey
    with patch.object(next_object, "_survey", lambda parts, offset, aborts: survey(parts, offset, dict(aborts))):
        yield


@mutant("a restore takes the leader's own log for committed", "R5", kind=BACKUPS)
def copies_are_acknowledged_at_once() -> Iterator[None]:
    wait = Replica._wait_until_committed

    async def wait_unless_copied(replica: Replica, *args: Any) -> None:
        if not replica.log.config.mirror_source:
            await wait(replica, *args)

    with patch.object(Replica, "_wait_until_committed", wait_unless_copied):
        yield
