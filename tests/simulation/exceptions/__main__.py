"""Raises one exception at each line that nodes run for clients, and checks what becomes of their state (L11).

    python -m tests.simulation.exceptions [--scenarios Commits,HttpJobs] [--nodes 3] [--only broker/shares/queue.py:4]

Each scenario runs once. At each line that is new, the process forks, and the child raises there and finishes the trial.
The command prints each wrong trial and a table of all outcomes, and fails if a trial was wrong.
"""

import argparse
import asyncio
import gc
import io
import json
import os
import random
import signal
import sys
import traceback
import warnings
import zlib
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Final, NoReturn

from broker import event_log
from tests.simulation.exceptions.outcomes import RIGHT, Result, as_table
from tests.simulation.exceptions.planting import before_each_line, path_of
from tests.simulation.exceptions.scenarios import groups, queues, records, services, transactions
from tests.simulation.exceptions.trial import LOADED_STATE, Trial
from tests.simulation.exceptions.world import simulated_world

SCENARIOS: Final = (*groups.ALL, *transactions.ALL, *queues.ALL, *records.ALL, *services.ALL)
SHARD: Final = "broker/coordination/shard.py"
CPU_S_MAX: Final = 60


class Sweep:
    """The trials of one scenario. `tried` has the lines of the earlier scenarios too."""

    def __init__(self, trial: Trial, name: str, tried: set[tuple], is_wanted: Callable[[tuple], bool]) -> None:
        self.results: list[Result] = []
        self._trial = trial
        self._name = name
        self._nodes_count = len(trial.world.node_ids)
        self._tried = tried
        self._is_wanted = is_wanted
        self._pipe: int | None = None
        """Set only in a child, which writes its outcome there."""

    def run(self) -> None:
        trial = self._trial
        try:
            trial.world.run(trial.run(before_each_line(self._visit)))
        except BaseException:
            if self._pipe is not None:
                self._exit("crashed", traceback.format_exc(limit=-2))
            raise
        if self._pipe is not None:
            self._exit_with_outcome()
        assert trial.outcome() == "retried", f"{self._name} fails without any bug: {self._details()}"

    def _scope_of(self, path: str) -> tuple:
        """A shard drives many cores in many steps, and a core's line may matter in only one kind of request."""
        is_alone = self._nodes_count == 1
        if path == SHARD:
            return (self._name, self._trial.world.step) if is_alone else (self._name,)
        if path.startswith(LOADED_STATE):
            return (self._name,) if is_alone else (self._nodes_count,)
        return ()

    def _visit(self, frame: FrameType) -> None:
        path = path_of(frame)
        key = (path, frame.f_lineno, *self._scope_of(path))
        if key in self._tried:
            return
        self._tried.add(key)
        if not self._is_wanted(key):
            return
        reading, writing = os.pipe()
        if not (child := os.fork()):
            asyncio._set_running_loop(self._trial.world.loop)  # asyncio forgets it at a fork
            self._pipe = writing
            self._trial.world.on_stop = self._on_stop
            random.seed(0)  # and draws a new seed
            signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)
            self._trial.raise_at(frame)
        os.close(writing)
        with os.fdopen(reading) as pipe:
            outcome = json.loads(pipe.read() or '["crashed", "the trial has not ended"]')
        os.waitpid(child, 0)
        place = (self._trial.world.step, path, frame.f_lineno, frame.f_code.co_name)
        self.results.append(Result(self._name, self._nodes_count, *place, *outcome))

    def _on_stop(self) -> None:
        """The simulator's other runs prove restarts. But state in memory could be stored in the node's last moments."""
        if not self._trial.has_interrupted_state:
            self._exit_with_outcome()

    def _details(self) -> str:
        world = self._trial.world
        details = (*world.faults[:3], self._trial.final_error, *world.silences[:1], world.stop)
        return " ".join(repr(detail) for detail in details if detail)

    def _exit_with_outcome(self) -> NoReturn:
        self._exit(self._trial.outcome(), self._details())

    def _exit(self, outcome: str, details: str) -> NoReturn:
        os.write(self._pipe, json.dumps([outcome, details]).encode())
        os._exit(0)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenarios", help="only these, separated by commas")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="only clusters of this size")
    parser.add_argument("--only", nargs="+", default=[""], help="only the lines whose PATH:LINE begins like this")
    parser.add_argument("--part", default="1/1", help="only the K-th of N equal parts of the lines, as K/N")
    parser.add_argument("--results", type=Path, help="append a line of JSON for each trial to this file")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    part, parts_count = map(int, options.part.split("/"))

    def is_wanted(key: tuple) -> bool:
        place = ":".join(map(str, key))
        return f"{place}:".startswith(tuple(options.only)) and zlib.crc32(place.encode()) % parts_count == part - 1

    gc.disable()
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")  # a bug may come before the `await`
    event_log.configure(node_id=0, level="error", log_format="json", stream=io.StringIO())
    kinds = [kind for kind in SCENARIOS if options.scenarios is None or kind.__name__ in options.scenarios.split(",")]
    runs = [(size, kind) for size in (1, 3) for kind in kinds if size in kind.sizes and options.nodes in (None, size)]
    results = []
    tried = set()
    for nodes_count, kind in runs:
        with simulated_world(nodes_count) as world:
            trial = Trial(world, kind)
            world.run(trial.prepare())
            gc.collect()
            sweep = Sweep(trial, kind.__name__, tried, is_wanted)
            sweep.run()
        results += sweep.results
        sys.stdout.writelines(f"{result}\n" for result in sweep.results if result.outcome not in RIGHT)
        sys.stdout.write(f"{kind.__name__} on {nodes_count}: {len(sweep.results)} trials\n")
        sys.stdout.flush()
        if options.results is not None:
            with options.results.open("a", encoding="utf-8") as file:
                file.writelines(f"{json.dumps(result._asdict())}\n" for result in sweep.results)
    sys.stdout.write(f"{as_table(results)}\n")
    return int(not results or any(result.is_wrong for result in results))


if __name__ == "__main__":
    sys.exit(main())
