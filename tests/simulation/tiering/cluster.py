"""A simulated cluster whose topics are tiered, and whose disks keep few of their records."""

import contextlib
from collections.abc import Iterator
from random import Random
from typing import Any, Final
from unittest.mock import patch

from archive import manifests, objects
from broker.remote import chunks, sweep
from metadata.requests import ConfigChange
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.tiering.checkers import StoreCheckers
from tests.simulation.tiering.store import SimulatedStore

CHECKPOINT_MS: Final = 1_200
SMALL_SIZES: Final = (
    (objects, "OBJECT_BYTES", 3_000),
    (objects, "BLOCK_BYTES", 700),
    (manifests, "PAGE_ENTRIES", 4),
    (chunks, "OVERHEAD_BYTES", 50),
    (chunks, "CACHE_BYTES", 25_000),
    (chunks, "UNREAD_BYTES", 15_000),
    (sweep, "LISTED_AT_ONCE", 12),
    (sweep, "SMALL_STORE_REQUESTS", 0),
    (sweep, "LISTING_PERIOD_S", 4.0),
)
"""So that a run has many blocks, pages and evictions, and both ways of sweeping."""


class TieredCluster(SimulatedCluster):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.store = self.simulated_store = SimulatedStore(self.loop, Random(f"{self.seed} store"))
        self.settings += (
            "remote.storage.url=/simulated",
            f"remote.checkpoint.interval.ms={CHECKPOINT_MS}",
            "log.segment.bytes=2048",
        )
        self._retention_bytes = 20_000 if self.seed % 3 == 2 else -1
        self.store_checkers = StoreCheckers(
            self, self.simulated_store.content, has_retention=self._retention_bytes >= 0
        )
        self.simulated_store.on_delete = lambda key: self.watch.check(self.store_checkers.may_be_deleted, key)
        self.metadata.on_commit = self._on_commit

    def _on_commit(self, index: int, command: bytes) -> None:
        self.watch.committed(index, command)
        self.store_checkers.on_commit(self.watch.image)

    @property
    def topic_configs(self) -> tuple[ConfigChange, ...]:
        return (
            *super().topic_configs,
            ConfigChange(name="local.retention.bytes", value=str(self.seed % 2 * 3_000)),
            ConfigChange(name="retention.bytes", value=str(self._retention_bytes)),
        )

    def heal(self) -> None:
        super().heal()
        self.simulated_store.heal()

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for module, name, value in SMALL_SIZES:
                stack.enter_context(patch.object(module, name, value))
            stack.enter_context(self.store_checkers.installed())
            yield
