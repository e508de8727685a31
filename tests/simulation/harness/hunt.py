"""The search for a seed that finds a mutant.

A search begins at the seed that found the bug last time, if first_seeds.json has one. That only saves time: after a
change of the nodes' timing the search continues with the next seeds, and its budget suffices for the rarest bug.
"""

import json
import time
from dataclasses import dataclass
from pathlib import Path

from tests.simulation.backups import mutants as backup_mutants
from tests.simulation.everything import mutants as everything_mutants
from tests.simulation.groups import mutants as group_mutants
from tests.simulation.harness import mutants
from tests.simulation.harness.mutant import Mutant
from tests.simulation.harness.run import Finding, run
from tests.simulation.mirrors import mutants as mirror_mutants
from tests.simulation.progress import mutants as progress_mutants
from tests.simulation.queues import mutants as queue_mutants
from tests.simulation.racks import mutants as rack_mutants
from tests.simulation.schedules import mutants as schedule_mutants
from tests.simulation.tiering import mutants as tiering_mutants
from tests.simulation.transactions import mutants as transaction_mutants

FIRST_SEEDS_FILE = Path(__file__).with_name("first_seeds.json")
MUTANTS = [
    *mutants.MUTANTS,
    *backup_mutants.MUTANTS,
    *mirror_mutants.MUTANTS,
    *tiering_mutants.MUTANTS,
    *transaction_mutants.MUTANTS,
    *group_mutants.MUTANTS,
    *queue_mutants.MUTANTS,
    *schedule_mutants.MUTANTS,
    *everything_mutants.MUTANTS,
    *progress_mutants.MUTANTS,
    *rack_mutants.MUTANTS,
]


@dataclass(frozen=True, slots=True)
class Hunt:
    """The result of searching for a mutant; `found` is the first violation."""

    mutant: Mutant
    seeds_run: int
    elapsed_s: float
    seed: int | None
    found: Finding | None

    @property
    def is_killed(self) -> bool:
        return self.found is not None and self.found.name in self.mutant.killed_by

    @property
    def has_failed(self) -> bool:
        """Whether the checkers found nothing, or another violation than expected."""
        return not self.is_killed and (self.found is not None or not self.mutant.is_masked)

    @property
    def found_by(self) -> str:
        """The name of the violation, for the report."""
        if self.found is None:
            return ""
        return self.found.name if self.is_killed else f"something else: {self.found.name}"

    def __str__(self) -> str:
        name, seeds = f"{self.mutant.name:42}", f"{self.seeds_run:3} seeds, {self.elapsed_s:6.1f} s"
        if self.found is None:
            return f"{name} SURVIVED {seeds}" + (", masked by other guards" if self.mutant.is_masked else "")
        if self.is_killed:
            return f"{name} killed by {self.found.name:16} after {seeds}"
        return f"{name} UNEXPECTED FINDING: seed {self.seed}, {self.found} (after {seeds})"


def first_seeds() -> dict[str, int]:
    return json.loads(FIRST_SEEDS_FILE.read_text(encoding="utf-8"))


def record_first_seed(hunted: Hunt) -> None:
    """Let later searches begin at the seed that has found the bug."""
    names = {mutant.name for mutant in MUTANTS}
    seeds = first_seeds() | ({hunted.mutant.name: hunted.seed} if hunted.is_killed else {})
    kept = {name: seed for name, seed in seeds.items() if seed and name in names}
    FIRST_SEEDS_FILE.write_text(json.dumps(kept, indent=2, sort_keys=True) + "\n", encoding="utf-8")


def hunt(mutant: Mutant) -> Hunt:
    """Run seeds until one finds something, or the budget is spent."""
    started_s, first_seed = time.perf_counter(), first_seeds().get(mutant.name, 0)
    for seed in range(first_seed, first_seed + mutant.seeds):
        with mutant.breaks():
            ran = run(seed, kind=mutant.kind)
        if ran.found is not None:
            return Hunt(mutant, seed - first_seed + 1, time.perf_counter() - started_s, seed, ran.found)
    return Hunt(mutant, mutant.seeds, time.perf_counter() - started_s, None, None)
