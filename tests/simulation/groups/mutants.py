"""Bugs of groups of KIP-848, put into real nodes one at a time."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from broker.groups.consumer import conversion, current_assignment, records
from broker.groups.consumer.facts import ConsumerFacts
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.journal import Journal
from tests.simulation.harness.kinds import GROUPS
from tests.simulation.harness.mutant import Mutants
from wire.errors import ErrorCode

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("a partition is free as soon as its owner is asked to give it up", "G1", kind=GROUPS)
def partitions_move_unconfirmed() -> Iterator[None]:
    with patch.object(current_assignment, "_may_own", lambda *_: False):
        yield


@mutant("a heartbeat is answered before its write is committed", "G1", "G2", kind=GROUPS)
def assignment_before_the_commit() -> Iterator[None]:
    with patch.object(Journal, "when_committed", lambda _, on_outcome: on_outcome(ErrorCode.NONE)):
        yield


@mutant("a new coordinator forgets the partitions that members have still to give up", "G1", kind=GROUPS)
def revocations_forgotten_after_failover() -> Iterator[None]:
    read = records.read_current_assignment
    with patch.object(records, "read_current_assignment", lambda value: read(value)._replace(revoking={})):
        yield


@mutant("a converted group forgets what its classic members read", "G1", kind=GROUPS)
def conversion_frees_partitions() -> Iterator[None]:
    with patch.object(
        conversion, "CurrentAssignment", lambda epoch, *_: current_assignment.CurrentAssignment(epoch, epoch)
    ):
        yield


@mutant("every older epoch of a member may commit", "G2", kind=GROUPS)
def old_epochs_commit_anything() -> Iterator[None]:
    with patch.object(
        ConsumerFacts, "_may_commit", lambda _, one, commit: commit.generation_id <= one.current_assignment.epoch
    ):
        yield


@mutant("only changes of members lead to a new assignment", "G3", kind=GROUPS)
def new_partitions_are_not_assigned() -> Iterator[None]:
    assign = ConsumerGroup.assign_if_due

    def assign_if_outdated(group: ConsumerGroup, now: Any) -> None:
        if group.generation_id > group.assignment_epoch:
            assign(group, now)

    with patch.object(ConsumerGroup, "assign_if_due", assign_if_outdated):
        yield


@mutant("a new coordinator starts no sessions", "G3", kind=GROUPS)
def sessions_forgotten_after_failover() -> Iterator[None]:
    with patch.object(ConsumerGroup, "start_sessions", lambda *_: None):
        yield
