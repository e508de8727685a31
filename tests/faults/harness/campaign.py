"""Minutes of faults on real processes, judged by the checker: what `scripts/faults` runs.

--minutes N         how long; rounds of a few cycles each, every round with topics of its own
--seed N            draws the same kinds of faults in the same order, at the same kinds of victims, for as long
                    (processes and clocks make each run another one)
--only a,b          these kinds of faults: see --list
--nodes 3|5         how many; a topic has three replicas
--network KIND      between the nodes: namespaces (faults on packets) or proxies (on bytes, without any privilege);
                    without it namespaces where they can be had
--think-ms N        the pause between two requests of a plain producer, 10 by default: more on a busy machine
--tiered            the topics are tiered, their records leave the disks within seconds, and the store fails too
--redo-bytes N      the nodes' `log.redo.bytes`: 65536 wraps all the time, 0 is without a redo log, -1 is the default of
                    a node; without it, the seed draws a size for each cluster
--everything        other rounds: all features work on the same topics of three nodes, and the operator does two or
                    three of the manual's recipes. --list names them, and --only gives each round these, in this order
--round-trip-ms N   with --everything: the delay between the nodes; it needs namespaces and a C compiler
--keep FOLDER       put the nodes' folders and histories there and leave them; without it they go, unless something
                    was found
"""

import argparse
import contextlib
import dataclasses
import os
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.faults.everything import rounds as everything_rounds
from tests.faults.everything import slow_links
from tests.faults.harness import fault_kinds
from tests.faults.harness.battlefield import Battlefield, calls_can_fail
from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.health_watch import HealthWatch
from tests.faults.harness.checkers.history import save
from tests.faults.harness.checkers.judgement import Judgement, judge
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.expiring_workload import SHORT_RETENTION, ExpiringWorkload
from tests.faults.harness.clients.group_members import GroupMembers
from tests.faults.harness.clients.queue_workers import QueueWorkers
from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.clients.trims import Trims
from tests.faults.harness.cluster import HEALED_S, Deadline
from tests.faults.harness.disks import redo_logs
from tests.faults.harness.disks.store import make_switchable
from tests.faults.harness.fault_kinds import KINDS, NOTHING, STORE, Strike
from tests.faults.harness.network import network_choice
from tests.faults.harness.network.namespaces import NoNamespacesError
from tests.faults.harness.network.network_choice import Choice
from tests.faults.harness.network.own_namespace import bring_loopback_up
from tests.faults.harness.tally import ALL, Cycle, Tally, transaction_table
from tests.faults.operator import rounds as operator_rounds
from tests.faults.transactions import history as transaction_history
from tests.faults.transactions.history import Ending, count_endings
from tests.faults.transactions.judgement import judge_transactions, wait_until_healed
from tests.faults.transactions.workload import ENDED_S, SMALL_INTERNAL_TOPICS, TransactionWorkload
from tests.waiting import wait_until

PARTITIONS = 6
CYCLES_A_ROUND = 6
STRIKE_S = (0.3, 8.0)
QUIET_RECORDS = (50, 600)
VIOLATIONS_SHOWN = 12
THINK_MS = 10.0
SETTINGS = (
    "log.flush.offset.checkpoint.interval.ms=500",
    "offsets.retention.minutes=525600",  # longer than any jump of a clock
    *SMALL_INTERNAL_TOPICS,
    *SHORT_RETENTION,
)
TIERED_SETTINGS = (
    "log.remote.storage.enable=true",
    "log.local.retention.bytes=0",
    "remote.checkpoint.interval.ms=3000",
)
SUMMARIES = {name: (kind.__doc__ or "").partition("\n")[0] for name, kind in KINDS.items()}
SUMMARIES[operator_rounds.KIND] = operator_rounds.SUMMARY


@dataclass(slots=True)
class Campaign:
    """One cluster and one seed; its results so far remain after a failure."""

    field: Battlefield
    names: list[str]
    seed: int
    directory: Path
    think_ms: float = THINK_MS
    tally: Tally = dataclasses.field(default_factory=Tally)
    counts: Counter[str] = dataclasses.field(default_factory=Counter)
    found: list[Violation] = dataclasses.field(default_factory=list)
    endings: Counter[tuple[str, Ending]] = dataclasses.field(default_factory=Counter)
    resumed_s_max: float = 0.0
    """From the end of a fault until every transactional client had committed again, and the readers had that."""
    cycles: int = 0
    ran_minutes: float = 0.0
    _all_cycles: list[Cycle] = dataclasses.field(default_factory=list)

    @property
    def _fault_times(self) -> list[tuple[float, float]]:
        """When each fault began and had healed. Earlier rounds count too, because leaderships move back late."""
        return [(cycle.began_s, cycle.ended_s) for cycle in self._all_cycles if cycle.is_fault]

    def run(self, minutes: float) -> None:
        """Run rounds until the time is over or something is found; an error counts as a finding."""
        began_s = time.monotonic()
        number = 0
        try:
            while time.monotonic() < began_s + 60 * minutes and not self.found:
                self._round(number, began_s + 60 * minutes)
                number += 1
        except Exception as error:  # noqa: BLE001 - printed with the table
            traceback.print_exc()
            self.found.append(Violation(type(error).__name__, "-", str(error)))
        finally:
            self.ran_minutes = (time.monotonic() - began_s) / 60
        self.found += self.tally.found_outside()

    # --- one round ----------------------------------------------------------------------------------------------------

    def _round(self, number: int, end_s: float) -> None:
        """Run one round with topics of its own, and judge it in whatever state it ends."""
        topic, chance = f"round-{number}", random.Random(f"{self.seed} round {number}")
        transactions = TransactionWorkload(self.field.nodes, topic, chance)
        create(self.field, topic, PARTITIONS, segment_bytes=chance.choice((2**16, 2**30)))
        create(self.field, transactions.topic, transactions.partitions, segment_bytes=chance.choice((2**14, 2**30)))
        members = GroupMembers(self.field.nodes, topic, random.Random(f"{self.seed} members {number}"), self.directory)
        create(self.field, members.topic, members.partitions, segment_bytes=2**30)
        trims = Trims(self.field.nodes, topic, random.Random(f"{self.seed} trims {number}"))
        create(self.field, trims.topic, trims.partitions, segment_bytes=2**10)
        workload = ReplicatedWorkload(self.field.nodes, topic, PARTITIONS, chance)
        workload.think_s = self.think_ms / 1000
        workload.start(producers=2, pollers=1)
        workload.start_replicated(idempotent=2, kafka=1, consumers=1)
        transactions.start()
        workers = QueueWorkers(self.field.nodes, topic, chance)
        expiring = ExpiringWorkload(self.field.cluster, self.field.nodes, topic, random.Random(f"{self.seed} {topic}"))
        health = HealthWatch(self.field.nodes)
        cycles: list[Cycle] = []
        judgement = Judgement()
        try:
            with judgement.attempt():
                workers.start()
                members.start()
                trims.start()
                expiring.start()
                health.start()
                transactions.wait_for_progress(Deadline(ENDED_S))
                while len(cycles) < CYCLES_A_ROUND and (not cycles or time.monotonic() < end_s):
                    self._cycle(topic, workload, transactions, cycles)
                workload.wait_for_more(PARTITIONS)
            judgement.violations += health.judge(workload.history)
            if judgement.failures:
                for mend in (self.field.heal, self.field.begin_dead):
                    with judgement.attempt():
                        mend()
            with judgement.attempt():
                judgement.violations += trims.judge()
            judge_transactions(judgement, self.field.cluster, transactions)
            judge(judgement, self.field.cluster, topic, PARTITIONS, workload)
            if judgement.is_judged:
                with judgement.attempt():
                    judgement.violations += workers.judge(workload.history)
                with judgement.attempt():
                    judgement.violations += members.judge(self._fault_times)
                with judgement.attempt():
                    judgement.violations += expiring.judge()
        except BaseException:  # interrupted: do not wait for clients that wait for nodes
            workload.abandon()
            transactions.abandon()
            raise
        finally:
            workers.abandon()
            members.abandon()
            trims.abandon()
            expiring.abandon()
            health.abandon()
            self.found += judgement.violations
            self.tally.add(workload.history, cycles, judgement.violations, is_judged=judgement.is_judged)
            self.counts["acknowledged without an offset"] += workload.without_offset
            save(workload.history, self.directory / f"{topic}.jsonl")
            transaction_history.save(transactions.history, self.directory / f"{transactions.topic}.jsonl")
            self.counts += transactions.context.counts + workers.counts + members.counts + trims.counts
            self.counts += expiring.jobs.counts
        judgement.raise_first()
        self.endings += count_endings(transactions.history)
        if not self.found:
            for name in (topic, transactions.topic, workers.dead_letters, members.topic, trims.topic):
                delete(self.field, name)
            for name in expiring.jobs.topic_names:
                delete(self.field, name)
            (self.directory / f"{topic}.jsonl").unlink()  # those of the transactions and the keys are small

    def _cycle(
        self, topic: str, workload: ReplicatedWorkload, transactions: TransactionWorkload, cycles: list[Cycle]
    ) -> None:
        """Write without faults, inject one or several at once, end them, and wait for L1 and T3.

        Each cycle has its own random numbers, so what one fault draws does not change later cycles.
        """
        chance = random.Random(f"{self.seed} cycle {self.cycles}")
        self.cycles += 1
        workload.wait_for_more(chance.randint(*QUIET_RECORDS), timeout_s=60)
        kinds, lasts_s = fault_kinds.choose(self.names, chance), chance.uniform(*STRIKE_S)
        victim = fault_kinds.draw_victim(self.field, topic, PARTITIONS, chance)
        strike = Strike(self.field, topic, victim, chance, workload.history, transactions=transactions)
        is_hit = kinds != [NOTHING] and bool(workload.in_flight) and strike.hits_a_leader
        now = time.strftime("%H:%M:%S")
        say(f"{now} {topic}: {' + '.join(kinds)} at node {victim.node_id} for {lasts_s:.1f} s")
        cycle = Cycle(tuple(kinds), time.monotonic(), is_hit)
        cycles.append(cycle)
        self._all_cycles.append(cycle)
        with contextlib.ExitStack() as faults:
            for kind in kinds:
                faults.enter_context(KINDS[kind](strike))
            time.sleep(lasts_s)  # sleeps: how long the faults are on is what the seed draws
        within = Deadline(HEALED_S)
        try:
            self._heal(topic, workload, within)
            cycle.ended_s = time.monotonic()
        finally:
            cycle.heal_s = within.passed_s
            self.counts += strike.counts
            self.counts["calls that failed or were delayed"] = sum(
                calls.failures for calls in self.field.calls.values()
            )
        wait_until_healed(self.field.cluster, transactions, within.began_s)
        self.resumed_s_max = max(self.resumed_s_max, within.passed_s)

    def _heal(self, topic: str, workload: ReplicatedWorkload, within: Deadline) -> None:
        """Wait for L1, all of it by one deadline."""
        self.field.heal()
        self.field.start_dead(within)
        self.field.cluster.wait_well(topic, PARTITIONS, within)
        for partition in range(PARTITIONS):
            workload.wait_for_write(partition, within)


def create(field: Battlefield, topic: str, partitions: int, *, segment_bytes: int) -> None:
    configs = {"min.insync.replicas": "2", "segment.bytes": str(segment_bytes), "retention.ms": "-1"}

    def created() -> bool:
        with field.nodes[0].client() as client:
            made = client.create_topic(topic, partitions, configs, replication_factor=3)
            return made.topic_id is not None or topic in client.topics()

    wait_until(created, f"{topic} is created")
    field.cluster.wait_well(topic, partitions)


def delete(field: Battlefield, topic: str) -> None:
    """Delete the topic, so that a long campaign does not fill the disk."""
    with contextlib.suppress(NotSentError, DoubtfulError), field.nodes[0].client() as client:
        client.request("DELETE", f"/v3/clusters/-/topics/{topic}")


def say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


# --- the command -----------------------------------------------------------------------------------------------------


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/faults", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int)
    parser.add_argument("--only", "--fault", metavar="KIND,KIND")
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3)
    parser.add_argument("--network", choices=network_choice.KINDS)
    parser.add_argument("--think-ms", type=float, default=THINK_MS)
    parser.add_argument("--tiered", action="store_true")
    parser.add_argument("--redo-bytes", type=int)
    parser.add_argument("--everything", action="store_true")
    parser.add_argument("--round-trip-ms", type=float, default=0.0)
    parser.add_argument("--keep", type=Path, metavar="FOLDER")
    parser.add_argument("--list", action="store_true", help="name the kinds and end")
    options = parser.parse_args()
    if options.everything and (options.tiered or options.network or (options.nodes, options.think_ms) != (3, THINK_MS)):
        parser.error("--everything has its own cluster: leave out --nodes, --network, --think-ms and --tiered")
    if options.round_trip_ms and not (options.everything and options.round_trip_ms > 0):
        parser.error("--round-trip-ms needs --everything, and a positive number")
    if options.round_trip_ms and (reason := slow_links.why_not()):
        parser.error(f"--round-trip-ms {reason}")
    options.kinds = kinds = everything_rounds.SUMMARIES if options.everything else SUMMARIES
    left_out = operator_rounds.KIND if options.tiered else STORE
    options.names = options.only.split(",") if options.only else [name for name in kinds if name != left_out]
    if unknown := set(options.names) - kinds.keys():
        parser.error(f"--only: there is no {', '.join(sorted(unknown))}; there are {', '.join(kinds)}")
    return options


def main() -> int:
    options = parse()
    if options.list:
        for name, summary in options.kinds.items():
            say(f"{name:18} {summary}")
        return 0
    bring_loopback_up()
    os.environ["STOP_KRAFT_AT_ANY_BUG"] = "yes"  # also a bug that would cost a user only a request is a finding (L11)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # even if the parent process ignores it
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    seed = random.randrange(2**32) if options.seed is None else options.seed
    only = f" --only {options.only}" if options.only else ""
    only += "" if options.redo_bytes is None else f" --redo-bytes {options.redo_bytes}"
    if options.everything:
        only += f" --round-trip-ms {options.round_trip_ms:g}" if options.round_trip_ms else ""
        say(f"seed {seed} (again: scripts/faults --everything --minutes {options.minutes:g} --seed {seed}{only})")
        return run_in_folder(options.keep, lambda directory: run_everything(options, seed, directory))
    try:
        network = network_choice.choose(options.network)
    except NoNamespacesError as error:
        say(f"--network namespaces: {error}")
        return 2
    can_fail_calls = calls_can_fail()
    names = [name for name in options.names if can_fail_calls or not fault_kinds.needs_compiler(name)]
    again = f"scripts/faults --minutes {options.minutes:g} --seed {seed} --nodes {options.nodes}"
    again += f" --network {network.kind} --think-ms {options.think_ms:g}{' --tiered' * options.tiered}"
    say(f"seed {seed} (again: {again}{only})")
    say(f"network between the nodes: {network.kind}: {network.why}")
    if len(names) < len(options.names):
        say(f"no C compiler here: without {', '.join(sorted(set(options.names) - set(names)))}")
    return run_in_folder(options.keep, lambda directory: run_all(options, names, seed, directory, network))


def run_in_folder(keep: Path | None, run_campaign: Callable[[Path], list[Violation]]) -> int:
    """Returns the exit code. A temporary folder stays only if something was found."""
    directory = keep.absolute() if keep else Path(tempfile.mkdtemp(prefix="kraft-faults-"))
    directory.mkdir(parents=True, exist_ok=True)
    is_clean = False
    try:
        is_clean = not run_campaign(directory)
    except (KeyboardInterrupt, SystemExit):
        say("interrupted: all nodes are stopped")
        is_clean = True
        return 130
    finally:
        if is_clean and keep is None:
            shutil.rmtree(directory, ignore_errors=True)
        elif not is_clean:
            say(f"the nodes' folders, logs and histories: {directory}")
    return int(not is_clean)


def run_everything(options: argparse.Namespace, seed: int, directory: Path) -> list[Violation]:
    recipes = options.names if options.only else ()
    campaign = everything_rounds.EverythingCampaign(seed, directory, say, recipes, options.redo_bytes)
    try:
        with slow_links.far_nodes(options.round_trip_ms) if options.round_trip_ms else contextlib.nullcontext():
            campaign.run(options.minutes)
    finally:
        show_findings(campaign.counts, campaign.violations)
    return campaign.violations


def run_all(
    options: argparse.Namespace, names: list[str], seed: int, directory: Path, network: Choice
) -> list[Violation]:
    """Run the operator's rounds after the others, for the share of the time that one kind has."""
    others = [name for name in names if name != operator_rounds.KIND]
    minutes = options.minutes * len(others) / len(names) if others else 0
    found = run(options, others, seed, directory, network, minutes=minutes).found if others else []
    if found or others == names:
        return found
    campaign = operator_rounds.OperatorCampaign(seed, directory, options.nodes, say, options.redo_bytes)
    try:
        campaign.run(options.minutes - minutes)
    finally:
        show_findings(campaign.counts, campaign.found)
    return campaign.found


def run(
    options: argparse.Namespace, names: list[str], seed: int, directory: Path, network: Choice, *, minutes: float
) -> Campaign:
    redo_setting = redo_logs.campaign_setting(seed, options.redo_bytes)
    say(f"the nodes have {redo_setting}")
    field = Battlefield(
        directory / "cluster",
        options.nodes,
        seed,
        (*SETTINGS, *TIERED_SETTINGS * options.tiered, redo_setting),
        with_journal=bool({"power", "power-all"} & set(names)),
        can_fail_calls=calls_can_fail(),
        lay=network.lay,
    )
    campaign = Campaign(field, names, seed, directory, options.think_ms)
    try:
        if options.tiered:
            make_switchable(field.cluster.directory)
        campaign.run(minutes)
    finally:
        field.close()
        show(campaign)
    return campaign


def show(campaign: Campaign) -> None:
    tally = campaign.tally
    say(f"\n{tally.table()}\n\n{transaction_table(campaign.endings)}\n")
    cycles = tally.rows[ALL].cycles
    say(
        f"{tally.records:,} records acknowledged; {tally.hit_leader} of {cycles} cycles hit a leader or the controller "
        f"with requests in flight; outside of faults {tally.outside_share:.1%} of requests were acknowledged; "
        f"{campaign.ran_minutes:.1f} minutes"
    )
    say(f"transactions were committed and read again at most {campaign.resumed_s_max:.1f} s after a fault")
    if tally.unjudged:
        say(f"{tally.unjudged:,} requests of rounds that could not be judged as a whole are not counted above")
    show_findings(campaign.counts, campaign.found)


def show_findings(counts: Counter[str], found: list[Violation]) -> None:
    for what, count in sorted((+counts).items()):
        say(f"  {count} x {what}")
    for violation in found[:VIOLATIONS_SHOWN]:
        say(f"FOUND {violation.name} in {violation.partition}: {violation.what}")
    if len(found) > VIOLATIONS_SHOWN:
        say(f"... and {len(found) - VIOLATIONS_SHOWN} more")


def leave(code: int) -> None:
    """Exit without waiting for abandoned clients."""
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


if __name__ == "__main__":
    try:
        leave(main())
    except SystemExit as end:
        leave(end.code if isinstance(end.code, int) else 2)
