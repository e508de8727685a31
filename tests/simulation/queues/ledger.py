"""What the workers of a share group have seen, and the promises Q1 to Q5 in their terms."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from broker.groups.share.state import Verdict
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.history import History

DELIVERIES_MAX: Final = 4
DELAY_MS: Final = 600
NEVER_S: Final = float("inf")


class Delivery(NamedTuple):
    key: Key
    offset: int
    count: int
    worker: object
    asked_s: float
    received_s: float
    has_receipt: bool = False
    """Whether an HTTP worker has got it."""


@dataclass
class Job:
    value: int = -1
    deliveries: list[Delivery] = field(default_factory=list)
    sent: Counter[Verdict] = field(default_factory=Counter)
    """Verdicts, with or without an answer."""
    finished_s: float = NEVER_S
    """When an accept or a reject was first answered."""
    delays_s: list[tuple[float, float]] = field(default_factory=list)
    """For each release or snooze: when it was answered, and the earliest end of its delay."""
    late_success: str = ""
    """A finding, unless the record had used up its deliveries."""


class Ledger:
    def __init__(self, cluster: SimulatedCluster, history: History, counts: Counter[str]) -> None:
        self.counts = counts
        self.trimmed: defaultdict[Key, set[int]] = defaultdict(set)
        """The offsets that `retention.queue` has deleted. Unlike other deleted jobs, they must all have ended."""
        self._cluster = cluster
        self._history = history
        self._jobs: defaultdict[tuple[Key, int], Job] = defaultdict(Job)

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        job = self._jobs[delivery[:2]]
        job.value = value
        job.deliveries.append(delivery)
        self.counts["deliveries" if delivery.count == 1 else "repeated deliveries"] += 1
        if job.finished_s < delivery.asked_s:
            raise ViolationError("Q1", f"{delivery} came after its end at {job.finished_s}")
        if delivery.count > DELIVERIES_MAX:
            raise ViolationError("Q2", f"{delivery} is beyond the limit")
        is_early = any(from_s < delivery.asked_s and delivery.received_s < end_s for from_s, end_s in job.delays_s)
        if is_early and not self._cluster.watch.has_clock_jumped:  # a new leader goes by its wall clock
            raise ViolationError("Q5", f"{delivery} came before the end of a delay of {job.delays_s}")
        self._check_committed(job, is_final=False)

    def _check_committed(self, job: Job, *, is_final: bool) -> None:
        is_committed = self._history.is_committed(job.value)
        if is_committed is False or (is_final and not is_committed):
            raise ViolationError("Q4", f"{job.deliveries[0]} is a record of a transaction that has not committed")

    def on_first_renewal(self, key: Key, offsets: range, sent_s: float) -> None:
        """Note that the renewal has succeeded after which Kraft's worker begins these jobs."""

    def on_sent(self, delivery: Delivery, verdict: Verdict) -> None:
        self._jobs[delivery[:2]].sent[verdict] += 1

    def on_success(self, delivery: Delivery, verdict: Verdict, sent_s: float) -> None:
        """A verdict also succeeds, without any effect, if the record is finished."""
        job, now_s = self._jobs[delivery[:2]], self._cluster.loop.time()
        self.counts[f"{verdict.name.lower()}s"] += 1
        later = [one for one in job.deliveries if delivery.received_s < one.asked_s and one.received_s < sent_s]
        ends_count = job.sent[Verdict.ACCEPT] + job.sent[Verdict.REJECT] - (verdict in (Verdict.ACCEPT, Verdict.REJECT))
        if later and not ends_count:
            job.late_success = f"the {verdict.name} of {delivery} counts, although {later[0]} came after it"
        if verdict in (Verdict.RELEASE, Verdict.SNOOZE):
            job.delays_s.append((now_s, sent_s + (DELAY_MS - 1) / 1000))
        elif verdict is not Verdict.RENEW:
            job.finished_s = min(job.finished_s, now_s)

    def is_rejected(self, key: Key, offset: int) -> bool:
        job = self._jobs.get((key, offset), Job())
        return job.finished_s < NEVER_S and not job.sent[Verdict.ACCEPT]

    def check_all_ended(self, key: Key, dead_offsets: set[int]) -> None:
        """Q2 to Q4, when the lag is 0 and a reader has seen the outcome of every transaction."""
        checkers = self._cluster.checkers(*key)
        for offset, (_, value) in enumerate(checkers.committed):
            job = self._jobs.get((key, offset), Job())
            if offset < checkers.deleted_to and offset not in self.trimmed[key]:
                continue
            if job.deliveries:
                self._check_committed(job, is_final=True)
            if job.late_success and offset not in dead_offsets:
                raise ViolationError("Q3", job.late_success)
            is_job = value in checkers.sent and self._history.is_committed(value)
            if is_job and not job.sent[Verdict.ACCEPT] and offset not in dead_offsets:
                raise ViolationError("Q2", f"offset {offset} of {key} is neither accepted nor dead: {job}")
        self.counts["dead letters"] += len(dead_offsets)
