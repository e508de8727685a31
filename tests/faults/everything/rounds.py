"""`scripts/faults --everything`: rounds in which all features work on the same topics while the operator does recipes.

Each round has its own cluster, since a recipe may replace all of it.
"""

import random
import shutil
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.faults.everything import checker
from tests.faults.everything.evidence import Evidence
from tests.faults.everything.recipes import RECIPES
from tests.faults.everything.replicas import lasting_differences
from tests.faults.everything.world import AHEAD, BEHIND, World
from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.disks import redo_logs
from tests.faults.operator.checker import crashes

SUMMARIES = {name: (recipe.__doc__ or "").partition("\n")[0] for name, recipe in RECIPES.items()}
LATE_S = 4.0


@dataclass(slots=True)
class EverythingCampaign:
    """One seed; `counts` and `violations` remain after a failure."""

    seed: int
    directory: Path
    say: Callable[[str], None]
    only: Sequence[str] = ()
    """The recipes of every round, in their order; without any, each round draws two or three."""
    redo_bytes: int | None = None
    """The nodes' `log.redo.bytes`; without it, each round draws a size."""
    counts: Counter[str] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)

    def run(self, minutes: float) -> None:
        """Run rounds until the time is over or something is found, and at least one."""
        end_s, number = time.monotonic() + 60 * minutes, 0
        # The rounds take their recipes from one shuffled stack, so that a short campaign has as many as it can.
        chance, stack = random.Random(f"{self.seed} recipes"), list[str]()
        while not self.violations and (number == 0 or time.monotonic() < end_s):
            stack += chance.sample([*RECIPES], len(RECIPES)) if len(stack) < 3 else []
            self.run_round(number, self.only or [stack.pop(0) for _ in range(chance.randint(2, 3))])
            number += 1

    def run_round(self, number: int, recipes: Sequence[str]) -> None:
        chance = random.Random(f"{self.seed} {number}")
        redo_setting = redo_logs.campaign_setting(f"{self.seed} {number}", self.redo_bytes)
        self._say_now(f"round {number}: {','.join(recipes)}, with {redo_setting}")
        world = World(self.directory / f"everything-{number}", chance, self._say_now, [redo_setting])
        failures = []
        try:
            self._play(world, recipes)
        except Exception as error:  # noqa: BLE001 - the evidence is judged in any case, and this is printed with it
            traceback.print_exc()
            failures.append(Violation(type(error).__name__, "-", str(error)))
        finally:
            world.close()
        self.violations += [*checker.check(world.evidence), *crashes(world.nodes), *failures]
        self._count(world.evidence)
        if self.violations:
            world.evidence.save(world.cluster.directory / "evidence.json")
        else:
            shutil.rmtree(world.cluster.directory)

    def _play(self, world: World, recipes: Sequence[str]) -> None:
        restores_all_metadata = "restore-metadata" in recipes or "restore-everything" in recipes
        world.begin(copies_before_store=world.chance.random() < 0.5 and restores_all_metadata)
        world.settle("the start")
        for name in recipes:
            world.go_on()
            if world.chance.random() < 0.5:
                world.backups.complete()
            self._say_now(f"  {name}")
            RECIPES[name](world)
            world.wait_ready()
            _come_late(world)
            world.settle(name)
            world.evidence.differences += lasting_differences(world)
            world.advisor.facts.clear()
            self.counts[f"recipe: {name}"] += 1
            if checker.check(world.evidence):
                return  # the next recipe would remove the traces
        world.finish()
        self.counts["rounds judged"] += 1

    def _say_now(self, text: str) -> None:
        self.say(f"{time.strftime('%H:%M:%S')} {text}")

    def _count(self, evidence: Evidence) -> None:
        self.counts.update(evidence.counts)
        acknowledged = (send for send in evidence.sends if send.outcome is Outcome.ACKNOWLEDGED)
        self.counts["records acknowledged"] += sum(len(send.values) for send in acknowledged)
        self.counts["records delivered to readers"] += len(evidence.deliveries)
        self.counts["records set aside"] += len(set().union(*(survey.set_aside for survey in evidence.surveys)))
        self.counts["dead letters"] += len(evidence.dead_letters or ())
        self.counts["schemas registered"] += len({known.schema for known in evidence.registrations})
        self.counts["destructive steps"] += len(evidence.steps)


def _come_late(world: World) -> None:
    """The nodes are ready, but the operator has not read health yet: machines fail, logs grow, and groups start."""
    if world.chance.random() < 0.3:
        victims = world.chance.sample(world.nodes, world.chance.choice((1, 1, len(world.nodes))))
        for node in victims:
            node.kill()
        world.start(*victims)
        world.evidence.counts["nodes killed before a recipe was finished"] += len(victims)
        world.wait_ready()
    if world.chance.random() < 0.3:
        world.resume(AHEAD)
    if world.chance.random() < 0.8:
        world.outgrow()
        world.resume(AHEAD, BEHIND)
        time.sleep(LATE_S)  # sleeps: how long the operator is away
