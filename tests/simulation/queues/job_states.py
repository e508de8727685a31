"""Runs in which a client asks for the states of random jobs, while an operator retries, discards, resends and seeks.

Each response must be true or `unknown` (Q11), and no cancelled job may begin (Q2). Odd seeds remember so few endings
and cancels that the queue forgets most of them.
"""

import asyncio
from collections import Counter
from contextlib import ExitStack, suppress
from typing import Any, Final
from unittest.mock import patch

from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share import cancels, endings
from broker.groups.share.coordinator import ShareCoordinator
from broker.groups.share.resets import effect_of
from broker.groups.share.state import SharedPartition, Verdict
from broker.shares import calls
from broker.shares.calls import LetterAction, LetterFate
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.cancelling import CancelLedger, Canceller
from tests.simulation.queues.course import DEAD_LETTERS, QueueCourse
from tests.simulation.queues.ledger import NEVER_S, Delivery
from tests.simulation.queues.trimming import TrimmedCourse
from tests.simulation.queues.workers import ANSWER_S, GROUP, HttpWorker
from tests.simulation.transactions.history import History
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.errors import ErrorCode, RefusedError

TOLD: Final = {state: f"jobs called {state}" for state in ("finished", "cancelled", "dead", "discarded", "unknown")}
RETRIES: Final = "retries of dead letters"
DISCARDS: Final = "discards of dead letters"
RESENDS: Final = "resends of dead letters"
REPLAYS: Final = "replays"
SKIPS: Final = "skips"
REFUSED_REPLAYS: Final = "replays that may run a cancelled job"
BUSY_S: Final = 4.0

JobId = tuple[Key, int]


class OutcomeLedger(CancelLedger):
    """Knows what may have become of each job, from the requests that were sent. Finished jobs may come again here."""

    def __init__(self, cluster: SimulatedCluster, history: History, counts: Counter[str]) -> None:
        super().__init__(cluster, history, counts)
        self.given_up: set[JobId] = set()
        """The jobs for which a discard of their letter, or a skip, was sent."""
        self.resent_s: dict[JobId, float] = {}
        self.called_dead: set[JobId] = set()

    def _was_accepted(self, job: JobId) -> bool:
        return job in self._jobs and self._jobs[job].sent[Verdict.ACCEPT] > 0

    def _check_begin(self, job: JobId, asked_s: float) -> None:
        """A running job that succeeds although its cancel was requested may be replayed like any other."""
        is_final = job in self.final or not self._was_accepted(job)
        if is_final and self.acknowledged_s.get(job, NEVER_S) < asked_s:
            raise ViolationError("Q2", f"{job} begins after its cancel at {self.acknowledged_s[job]}")

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        self.counts["deliveries"] += 1
        self._check_begin(delivery[:2], delivery.asked_s)

    def on_first_renewal(self, key: Key, offsets: range, sent_s: float) -> None:
        for offset in offsets:
            self._check_begin((key, offset), sent_s)

    def on_success(self, delivery: Delivery, verdict: Verdict, sent_s: float) -> None:
        """A response to a verdict proves nothing here, because a seek may have ended the lock."""

    def on_state(self, job: JobId, state: str, asked_s: float) -> None:
        is_resent = self.resent_s.get(job, NEVER_S) < asked_s
        is_false = {
            "finished": not self._was_accepted(job),
            "cancelled": job not in self.asked,
            "discarded": job not in self.given_up,
            "gone": is_resent,
        }
        if is_false.get(state):
            raise ViolationError("Q11", f"{job} is called {state}, but its history is {self._jobs.get(job)}")
        if state == "dead":
            self.called_dead.add(job)
        if state in TOLD:
            self.counts[TOLD[state]] += 1

    def check_all_ended(self, key: Key, dead_offsets: set[int]) -> None:
        for partition, offset in self.called_dead:
            if partition == key and offset not in dead_offsets:
                raise ViolationError("Q11", f"offset {offset} of {key} was called dead, and has no dead letter")


class RareCanceller(Canceller):
    async def _cancel_a_job(self, source: Any) -> None:
        if self.rng.random() < 0.3:  # or hardly any job would be left to fail
            await super()._cancel_a_job(source)


class LetterReader(HttpWorker):
    _ledger: OutcomeLedger

    async def _letters_of(self, source: Any) -> list[calls.FoundLetter]:
        if (topic := self.cluster.watch.image.topic(DEAD_LETTERS)) is None:
            return []
        self._leader_id = self.leader_of(0, DEAD_LETTERS)
        page = await self._call(calls.ReadDeadLetters(GROUP, SharedPartition(topic.topic_id, 0), 0, None))
        self._leader_id = self.leader_of(source.partition, source.topic)
        letters = [] if page is None else page.letters
        return [letter for letter in letters if letter[2:4] == (source.topic, source.partition)]

    async def _review(self, source: Any, action: LetterAction, letters: list[calls.FoundLetter]) -> Any:
        claims = [calls.LetterClaim(letter.job_offset, letter.seal) for letter in letters]
        return await self._call(calls.ReviewLetters(GROUP, SharedPartition(*key_of(source)), action, claims, False))  # noqa: FBT003 - a field


class Follower(LetterReader):
    """Asks for the states of jobs with the calls of the HTTP route."""

    def __init__(self, cluster: SimulatedCluster, number: int, ledger: OutcomeLedger) -> None:
        super().__init__(cluster, number, ledger)
        self._digests: dict[JobId, str] = {}

    async def work(self) -> None:
        while True:
            await self.rest(0.02)
            if partitions := data_partitions(self.cluster):
                await self._ask_for_a_job(self.rng.choice(partitions))

    async def _ask_for_a_job(self, source: Any) -> None:
        key = key_of(source)
        partition = SharedPartition(*key)
        self._leader_id = self.leader_of(source.partition, source.topic)
        offset = self.rng.randint(0, len(self.cluster.checkers(*key).committed))
        if self.rng.random() < 0.5 and (letters := await self._letters_of(source)):
            offset = self.rng.choice(letters).job_offset
        if (key, offset) not in self._digests:
            page = await self._call(calls.SearchRecords(partition, [], offset, offset + 1))
            self._digests |= {(key, at): digest for at, digest in (page.matches if page else ())}
        if (digest := self._digests.get((key, offset))) is not None:
            asked_s = self.cluster.loop.time()
            if (state := await self._state(source, calls.FindRef(GROUP, partition, offset, digest))) is not None:
                self._ledger.on_state((key, offset), state, asked_s)

    async def _state(self, source: Any, call: calls.FindRef) -> str | None:
        report = await self._call(call)
        if report is not None and report.may_be_dead:
            letters = [letter for letter in await self._letters_of(source) if letter.job_offset == call.offset]
            if not letters or (fates := await self._review(source, LetterAction.FIND, letters)) is None:
                return None
            if LetterFate.WAITING in fates or LetterFate.GONE in fates:
                return "dead"
            report = await self._call(call)
        if report is None:
            return None
        return "cancelled" if report.is_cancelled else str(report.job.state)


class Operator(LetterReader, Canceller):
    """Retries, resends and discards dead letters, and seeks as a script does that has no `-y`."""

    async def work(self) -> None:
        while not self.is_calm:
            await self.rest(0.04)
            if partitions := data_partitions(self.cluster):
                action = self._seek if self.rng.random() < 0.04 else self._clear_a_letter
                await action(self.rng.choice(partitions))

    async def _clear_a_letter(self, source: Any) -> None:
        letters = await self._letters_of(source)
        if not letters or (fates := await self._review(source, LetterAction.COUNT, letters)) is None:
            return
        waiting = [letter for letter, fate in zip(letters, fates, strict=True) if fate is LetterFate.WAITING]
        if len(waiting) < 2:  # ranges of several letters are split by a retry, and outlast a replay
            return
        letter = self.rng.choice(waiting)
        job = key_of(source), letter.job_offset
        counts = self._ledger.counts
        if self.rng.random() < 0.2:  # the letter may outlast this replay
            await self._seek(source, letter.job_offset)
            await self._cancel(*job, set())
        if self.rng.random() < 0.3:
            self._ledger.given_up.add(job)
            counts[DISCARDS] += await self._review(source, LetterAction.DISCARD, [letter]) == [LetterFate.CLEARED]
            return
        fates = await self._review(source, LetterAction.RETRY, [letter])
        counts[RETRIES] += fates == [LetterFate.CLEARED]
        # A resend writes the copy, which the leader does not see, and then discards the letter.
        if fates == [LetterFate.GONE] and job[1] < self.cluster.checkers(*job[0]).deleted_to:
            self._ledger.given_up.add(job)
            if await self._review(source, LetterAction.DISCARD, [letter]) == [LetterFate.CLEARED]:
                self._ledger.resent_s[job] = self.cluster.loop.time()
                counts[RESENDS] += 1

    async def _seek(self, source: Any, target: int | None = None) -> None:
        """Seek to `target`, or to an offset near the first unfinished job."""
        key = key_of(source)
        partition = SharedPartition(*key)
        process = self.cluster.processes.get(self.leader_of(0, OFFSETS_TOPIC))
        if process is None or not process.is_ready:
            return
        coordinator = process.node.shares.coordinator
        distance = self.rng.choice([-40, *range(-5, 6)])

        async def seek() -> None:
            with suppress(RefusedError, OutcomeUnknownError):
                if (state := coordinator.group(GROUP).state_of(partition)) is None:
                    return
                offset = max(0, state.start_offset + distance) if target is None else target
                offset = min(offset, len(self.cluster.checkers(*key).committed))
                is_skip = offset > state.start_offset

                def check() -> None:
                    present = coordinator.group(GROUP).state_of(partition)
                    if effect_of(present, offset, is_skip=is_skip).cancelled_count:
                        self._ledger.counts[REFUSED_REPLAYS] += 1
                        raise RefusedError(ErrorCode.FENCED_STATE_EPOCH, "a script needs -y")
                    self._ledger.given_up.update((key, at) for at in range(present.start_offset, offset))

                await coordinator.reset(GROUP, {partition: offset}, None, skipping=[partition] * is_skip, check=check)
                self._ledger.counts[SKIPS if is_skip else REPLAYS] += 1

        task = self.cluster.loop.create_task(seek(), context=process.os_process.context)
        await asyncio.wait([task], timeout=ANSWER_S)


class JobStatesCourse(QueueCourse):
    ledger_type = OutcomeLedger
    _ledger: OutcomeLedger

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        for worker in self._workers:
            worker.verdicts += (Verdict.REJECT,) * 3
        for kind in (RareCanceller, Operator, Operator, Follower):
            self._workers.append(kind(cluster, next(self._history.client_numbers), self._ledger))

    async def run(self) -> None:
        with ExitStack() as stack:
            # A real operator would stop the workers before each seek.
            stack.enter_context(patch.object(ShareCoordinator, "check_unused"))
            if self._cluster.seed % 2:
                stack.enter_context(patch.object(endings, "ENDINGS_MAX", 6))
                stack.enter_context(patch.object(cancels, "REMEMBERED_MAX", 1))
            await super().run()

    async def _finish_jobs(self) -> None:
        """Faults make most calls fail. So the clients first go on in the healed cluster, with one more election."""
        cluster = self._cluster
        await cluster.run_for(BUSY_S)
        cluster.kill(leader_id := self._leader(data_partitions(cluster)[0].topic, 0).broker_id)
        await cluster.run_for(BUSY_S)
        cluster.start(leader_id)
        await self._heal_replicas()
        await super()._finish_jobs()


class ResentJobsCourse(JobStatesCourse, TrimmedCourse):
    """The same with `retention.queue`, so that most dead letters can only be resent."""
