"""Bugs of the mirror and of its route, put in one at a time: runs of the kind `mirrors` must find each (M1 to M3)."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from broker.backups import copied_batches
from broker.replication.replica import Replica
from cli.mirroring import fetcher, partition_mirror
from tests.simulation.harness.kinds import MIRRORS
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("a mirror fetches without read_committed, and believes all of it", "M1", kind=MIRRORS)
def mirrors_copy_aborted_records() -> Iterator[None]:
    with patch.object(fetcher, "READ_COMMITTED", 0):
        yield


@mutant("a mirrored batch keeps its producer, and the leader takes it", "M3", kind=MIRRORS)
def mirrors_keep_producers() -> Iterator[None]:
    with (
        patch.object(partition_mirror, "without_producers", lambda run: bytearray().join(one.buffer for one in run)),
        patch.object(copied_batches, "_invalid_reason", lambda *_, **__: None),
    ):
        yield


@mutant("a mirror takes the writes of producers", "M2", kind=MIRRORS)
def mirrors_are_writable() -> Iterator[None]:
    append = Replica.append_now

    def append_anyway(replica: Replica, *args: Any, **kwargs: Any) -> Any:
        config = replica.log.config
        replica.log.config = replace(config, mirror_source="")
        try:
            return append(replica, *args, **kwargs)
        finally:
            replica.log.config = config

    with patch.object(Replica, "append_now", append_anyway):
        yield
