"""The phases of a run in which all features work on the same topics, and the operator has two or three bad days."""

from collections import Counter
from collections.abc import Coroutine
from typing import Any, Final

from broker.health.conditions import Condition
from tests.simulation.everything.advice import Advice
from tests.simulation.everything.backups import Backups
from tests.simulation.everything.clients import BURST, GROUPS, Clients
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.faults import MachineFaults
from tests.simulation.everything.ledger import COMPACTED, TIERED, TOPICS, Record, require_none
from tests.simulation.everything.readers import POLL_S
from tests.simulation.everything.recipes import Plan, Recipes
from tests.simulation.everything.replicas import Replicas
from tests.simulation.harness.course import Course
from tests.simulation.queues.course import DEAD_LETTERS
from tests.simulation.queues.course import SETTINGS as QUEUE_SETTINGS
from tests.simulation.queues.workers import GROUP as QUEUE

REMOTE_STORAGE: Final = "-c remote.storage.enable=true"
TIERING: Final = f"{REMOTE_STORAGE} -c local.retention.bytes=1000"
READ_WITHIN_S: Final = 20.0


class EverythingCourse(Course):
    _cluster: WholeCluster
    _nemesis: MachineFaults

    def __init__(self, cluster: WholeCluster, nemesis: MachineFaults) -> None:
        super().__init__(cluster, nemesis)
        self.transactions = cluster.ledger.counts
        self._clients = Clients(cluster)
        self._advice = Advice(cluster, nemesis)
        self._recipes = Recipes(cluster, self._clients, self._advice)
        self._backups = Backups(cluster, self._clients, self._advice)
        self._replicas = Replicas(cluster, self._advice)

    def outcomes(self) -> Counter[str]:
        return self._clients.outcomes + self._advice.followed

    def check_set_aside(self) -> None:
        """Without effect: the recipes set records aside with good reason."""

    async def run(self) -> None:
        recipes, rng = self._recipes, self._recipes.rng
        plan = Plan.of(self._cluster.seed, has_grown=len(self._cluster.voters) == 1)
        await self._begin(is_tiered_late=plan.is_tiered_late)
        for day, name in enumerate(plan.recipes):
            if not recipes.copies or (day and rng.random() < 0.3):
                await self._copy_directories()
            if rng.random() < 0.5:
                self._nemesis.begin()
            await self._backups.back_up()
            if self._nemesis.allows(f"day-{day}", name):
                await recipes.follow(name)
            await self._settle()
        self._clients.stop()
        await self._backups.check_all()
        # The operator may just have followed advice. The other nodes learn of that with their next heartbeat.
        await self._advice.until(self._cluster.is_well, "well in the end")
        await self._advice.insist("kraft status")
        await self._replicas.check()
        await self._replicas.check_command()

    async def _begin(self, *, is_tiered_late: bool) -> None:
        cluster, advice = self._cluster, self._advice
        cluster.heal()
        await self._recipes.form()
        create = "kraft topic create -r 3 -c min.insync.replicas=2 -c retention.ms=-1"
        compaction = "-c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.2"
        await advice.insist(f"{create} {TIERED} -p 2 {'' if is_tiered_late else TIERING}")
        await advice.insist(f"{create} {COMPACTED} -p 1 {compaction} {'' if is_tiered_late else REMOTE_STORAGE}")
        await advice.insist(f"{create} {DEAD_LETTERS} -p 1 -c errors.deadletterqueue.group.enable=true")
        settings = " ".join(f"-c {key}={value}" for key, value in QUEUE_SETTINGS.items())
        await advice.insist(f"kraft group config {QUEUE} {settings}")
        self._clients.start()
        await cluster.run_for(1.5)
        if is_tiered_late:
            await self._copy_directories()
            await advice.insist(f"kraft topic config {TIERED} {TIERING}")
            await advice.insist(f"kraft topic config {COMPACTED} {REMOTE_STORAGE}")
            await cluster.run_for(2.0)

    async def _copy_directories(self) -> None:
        await self._recipes.copy_directories()
        await self._advice.until(self._cluster.is_well, "well on an ordinary day")
        await self._cluster.run_for(1.0)

    async def _settle(self) -> None:
        """Follow the advice of health until the cluster is well and serves everybody, then judge what it serves."""
        cluster, ledger, began_s = self._cluster, self._cluster.ledger, self._cluster.loop.time()
        while True:
            await self._advice.until(cluster.is_well, "well again")
            if (outcome := await self._serve(self._write_and_read())) is not None and cluster.is_well():
                break
        owed, kept, served = outcome
        self.healed_s = max(self.healed_s, cluster.loop.time() - began_s)
        require_none("S1", ledger.lacking(owed, served), "are not served, though no step has come after them")
        require_none("R5", ledger.lacking(self._recipes.in_checkpoint, served), "of the checkpoint are not served")
        self._recipes.in_checkpoint = set()
        ledger.check_kept(kept, served)
        self._check_notices(served)
        await self._replicas.check()
        self._clients.start_groups()
        await self._check_readers(owed)

    async def _write_and_read(self) -> tuple[set[Record], set[Record], set[Record]]:
        """What the cluster owes and must keep after a write to each partition, and what it serves then."""
        # Groups that are stopped come back to logs that have grown beyond their commits again.
        await self._clients.write_to_all(1 if self._clients.members else 3 * BURST)
        ledger = self._cluster.ledger
        return ledger.owed(), {*ledger.kept}, await self._clients.historian.read_topics(TOPICS)

    async def _serve(self, work: Coroutine[Any, Any, Any]) -> Any:
        """The result of a client's work; None if the operator had to take a destructive step meanwhile."""
        ledger, era = self._cluster.ledger, self._cluster.ledger.era
        task = self._clients.historian.run(work, "probe")
        await self._advice.until(lambda: task.done() or not ledger.is_current(era), "a client served")
        task.cancel()
        return task.result() if ledger.is_current(era) else None

    def _check_notices(self, served: set[Record]) -> None:
        """H1: if a command has given records up, health says so."""
        ledger = self._cluster.ledger
        given_up, ledger.given_up = ledger.lacking(ledger.given_up, served), set()
        findings = [finding for node in self._cluster.nodes().values() for finding in node.health().findings]
        if all(finding.is_reason or finding.condition is Condition.GROUP_OVERTAKEN for finding in findings):
            require_none("H1", given_up, "were given up without a notice")

    async def _check_readers(self, owed: set[Record]) -> None:
        """Each group gets all that is owed. So does the queue, unless a job is among its dead letters."""
        cluster, ledger = self._cluster, self._cluster.ledger
        # After a long wait of the operator, clients rest 20 times as long. A reader may need several polls even then.
        within_s = READ_WITHIN_S + 4 * POLL_S / cluster.haste
        deadline_s, era, jobs = cluster.loop.time() + within_s, ledger.era, owed
        for worker in self._clients.workers:
            worker.is_calm = True
        while ledger.is_current(era):
            if jobs := ledger.not_received(QUEUE, jobs):
                dead = await self._serve(self._clients.historian.read_dead_letters(DEAD_LETTERS))
                jobs = [job for job in jobs if job[:3] not in (dead or ())]
            missed = {kind.group_id: ledger.not_received(kind.group_id, owed) for kind in GROUPS}
            if not jobs and not any(missed.values()):
                break
            if cluster.loop.time() > deadline_s:
                for group_id, records in missed.items():
                    require_none("G4", records, f"do not reach the group {group_id}")
                require_none("Q2", jobs, "are neither accepted nor dead letters")
            await self._advice.follow()
            await cluster.run_for(0.5)
        for worker in self._clients.workers:
            worker.is_calm = False
