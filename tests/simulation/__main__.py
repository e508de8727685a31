"""`python -m tests.simulation --seed 7`: run one seed, or `--seeds 0:100`, and print what was found.

--seed N            one run; prints its events with -v, and after a finding
--seeds A:B         many runs: a line for each finding, and a summary
--jobs N            with --seeds: the number of processes, by default one per processor
--shrink            after a finding: leave out the faults that it does not need, and list the others
--kind NAME         what fails: replication (the default), clocks, slow-disks, late-joins, flapping, operator,
                    transactions, one-failure, groups, queues, ordered-queues, backups, mirrors, tiering,
                    tiered-transactions, schedules, few-producers, everything, progress, racks, rack-transactions,
                    rack-tiering, rack-everything, distance, outages, sole-replicas, late-retries, cancelled-jobs,
                    a scenario
--without 3,joins-2 leave these faults out
--mutants           inject one bug after another, all or those named, and print how soon each is found
--record            with --mutants: store the seeds that found them, so that later searches begin there
"""

import argparse
import os
import sys

from tests.simulation.harness.campaign import campaign, command, say, say_transactions, shrink
from tests.simulation.harness.hunt import MUTANTS, hunt, record_first_seed
from tests.simulation.harness.kinds import KINDS, REPLICATION
from tests.simulation.harness.run import RunResult, run


def main() -> int:
    """0: nothing was found, or every mutant was, by what may find it, but for those that other guards mask."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seed", type=int)
    parser.add_argument("--seeds", metavar="A:B")
    parser.add_argument("--jobs", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--kind", choices=KINDS, default=REPLICATION)
    parser.add_argument("--without", default="", metavar="N,N")
    parser.add_argument("--shrink", action="store_true")
    parser.add_argument("--mutants", nargs="*", metavar="NAME")
    parser.add_argument("--record", action="store_true")
    parser.add_argument("-v", "--verbose", action="store_true")
    options = parser.parse_args()
    if options.mutants is not None:
        if unknown := set(options.mutants) - {mutant.name for mutant in MUTANTS}:
            parser.error(f"no planted bug is named {', '.join(sorted(unknown))}")
        return hunt_all(options.mutants, records=options.record)
    if options.record:
        parser.error("--record needs --mutants")
    if options.seeds is not None:
        first, last = map(int, options.seeds.split(":"))
        seeds = range(first, last)
        return campaign(seeds, jobs=options.jobs, shrinks=options.shrink, kind=options.kind)
    without = frozenset(filter(None, options.without.split(",")))
    ran = run(options.seed or 0, without=without, kind=options.kind)
    if options.shrink and ran.found is not None:
        ran, without = shrink(ran, without)
    show(ran, without, verbose=options.verbose or ran.found is not None)
    return int(ran.found is not None)


def hunt_all(names: list[str], *, records: bool) -> int:
    failed = 0
    for mutant in MUTANTS:
        if mutant.name in names or not (names or (records and mutant.is_masked)):
            hunted = hunt(mutant)
            failed += hunted.has_failed
            say(str(hunted))
            if records:
                record_first_seed(hunted)
    return int(failed > 0)


def show(ran: RunResult, without: frozenset[str], *, verbose: bool) -> None:
    if verbose:
        for line in ran.log:
            say(line)
    say(
        f"seed {ran.seed}: {ran.acknowledged} acknowledged sends, {ran.faults.total()} faults, {ran.elections} "
        f"elections, {ran.events} events, healed in {ran.healed_s:.1f} s, trace {ran.trace}"
    )
    say(f"answers {dict(ran.outcomes)}; faults {dict(ran.faults)}")
    say_transactions([ran])
    if ran.found is not None:
        say(f"FOUND {ran.found.trace if verbose else ran.found}")
        say(f"again: {command(ran, without)}")


if __name__ == "__main__":
    sys.exit(main())
