"""Bugs that show only where two features meet after a recipe: runs of the kind `everything` must find each."""

from collections.abc import Iterator
from unittest.mock import patch

from broker.formation import second_quorum
from broker.groups.log_losses import LogLosses
from broker.remote.remote_storage import RemoteStorage
from broker.replication import tiered_records
from logstore.log.compaction_state import NO_BASIS
from logstore.partition_log import PartitionLog
from tests.simulation.harness.kinds import DIVERGED_DONOR, EVERYTHING
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("a group's commit stays beyond the offset at which its log was cut", "G4", kind=EVERYTHING)
def commits_stay_beyond_a_cut() -> Iterator[None]:
    with patch.object(LogLosses, "first_after", lambda *_: None):
        yield


@mutant("a log continues the store if their leader epochs agree", "R2", "R5", "S21", kind=EVERYTHING)
def the_store_is_compared_by_epochs() -> Iterator[None]:
    with patch.object(
        tiered_records, "is_same_batch", lambda batch, end: batch.partition_leader_epoch == end.leader_epoch
    ):
        yield


@mutant("metadata from before the first stored topic takes the local start for the start", "R4", kind=EVERYTHING)
def older_metadata_forgets_the_store() -> Iterator[None]:
    with patch.object(RemoteStorage, "may_have_forgotten", lambda *_: False):
        yield


@mutant("a first node with an empty disk goes on as a second cluster", "V14", kind=EVERYTHING)
def a_second_quorum_serves_on() -> Iterator[None]:
    with patch.object(second_quorum, "claim_to_obey", lambda *_: None):
        yield


@mutant("a log is only truncated although the cut goes below what it has compacted", "S25", kind=EVERYTHING)
def compacted_logs_survive_a_cut() -> Iterator[None]:
    with patch.object(PartitionLog, "basis", NO_BASIS):
        yield


@mutant("a repair accepts a batch of another leader epoch", "S12", kind=DIVERGED_DONOR)
def a_repair_ignores_epochs() -> Iterator[None]:
    with patch("logstore.repair.patch._has_epoch", lambda *_: True):
        yield
