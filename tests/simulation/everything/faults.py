"""The faults of machines, the network and the stores, which strike while the operator follows a recipe."""

from typing import Any, Final

from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.faults.partial_partitions import PORTS
from tests.simulation.tiering.faults import TieredNemesis

FAULTS: Final = (
    "kill", "kill leader", "reboot", "power cut", "death in a write", "pause", "cut link", "isolate",
    "reset connections", "slow disk", "store down", "slow store", "store without answers",
)  # fmt: skip
FAULTS_S: Final = 6.0
"""Then all faults end, so that a command which waits for the cluster comes to an end too."""


class MachineFaults(TieredNemesis):
    """Destroys no disk: only the operator's steps lose records here, so the ledger knows when that may happen."""

    cluster: WholeCluster
    blockable_ports = tuple(PORTS)

    def __init__(self, cluster: WholeCluster, **how: Any) -> None:
        super().__init__(cluster, **how)
        self._faults = {kind: self._faults[kind] for kind in FAULTS}
        self.log = cluster.log
        self._deadline_s = 0.0

    def begin(self) -> None:
        self._deadline_s = self.cluster.loop.time() + FAULTS_S
        super().begin()

    def _strike(self) -> None:
        if self.cluster.loop.time() < self._deadline_s:
            super()._strike()
        else:
            self.end()

    def end(self) -> None:
        """Stop the faults, and mend what they have broken."""
        if not self.is_over:
            self.stop()
            self.cluster.heal()

    def allows(self, name: str, kind: str) -> bool:
        """Note a step of the operator, unless the run leaves it out (`--without`)."""
        if name not in self._without:
            self.note(name, kind, "")
        return name not in self._without
