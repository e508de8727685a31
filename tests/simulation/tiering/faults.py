"""The faults of a store, in addition to those of machines and networks."""

from typing import Any, Final

from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.tiering.cluster import TieredCluster
from tests.simulation.transactions.faults import TransactionNemesis

SLOW_S: Final = (0.1, 1.5)


class TieredNemesis(Nemesis):
    cluster: TieredCluster

    def __init__(self, cluster: TieredCluster, **how: Any) -> None:
        super().__init__(cluster, **how)
        for copy in ("", " again"):  # so that they are drawn more often
            self._faults |= {
                f"store down{copy}": lambda: self._fail_store("is_down", True),  # noqa: FBT003 - a value
                f"slow store{copy}": lambda: self._fail_store("delay_s", SLOW_S),
                f"store without answers{copy}": lambda: self._fail_store("unanswered_share", 0.4),
            }
        self._faults |= {"move again": self._move, "lost disk again": self._lose_disk}

    def _fail_store(self, what: str, value: object) -> str:
        store, for_s = self.cluster.simulated_store, self.rng.choice([0.3, 1.0, 3.0])
        setattr(store, what, value)
        self._later(for_s, store.heal)
        return f"for {for_s} s"

    def _delete_records(self) -> str | None:
        """As DeleteRecords does, since the quorum has the start of a tiered partition."""
        cluster = self.cluster
        leading = [found for found in cluster.replicas() if found[1].is_leader]
        if not leading or self.rng.random() < 0.5:
            return None
        node_id, replica = self.rng.choice(leading)
        offset = self.rng.randint(0, replica.high_watermark)
        checkers = cluster.watch.of(replica.key)
        checkers.deleted_to = max(checkers.deleted_to, offset)
        self._trim(node_id, replica, offset)
        return f"{replica.name} before {offset}"


class TieredTransactionNemesis(TieredNemesis, TransactionNemesis):
    """Also those that aim at transactions."""
