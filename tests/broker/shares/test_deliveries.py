"""How a queue's core counts the outcomes of deliveries, and their rates."""

from broker.groups.share.state import ShareState, Verdict
from broker.shares import deliveries
from broker.shares.deliveries import BOUNDS_S, Deliveries, DeliveryTotals, Outcome, forget_unused
from broker.shares.partition import Limits, SharePartition

LOCK_MS = 30_000


def new_core(totals):
    return SharePartition(ShareState(next_offset=0), Limits(5, 100, (), has_dead_letters=True), 0, totals=totals)


def deliver(core, count, member_id=None, **options):
    first, lock = core.next_span().first, core.new_lock(member_id, LOCK_MS, **options)
    core.acquire(first, first + count, lock)
    core.start_lock(first, first + count, lock, 0)
    return lock.epoch, lock.number


def test_each_delivery_is_counted_once_with_its_outcome_and_duration():
    core = new_core(totals := DeliveryTotals())
    lock_id = deliver(core, 15)
    core.settle_by_lock((0, 15), lock_id, Verdict.RENEW, 0, None)
    spans = {Verdict.ACCEPT: (0, 1), Verdict.RELEASE: (1, 3), Verdict.REJECT: (3, 6), Verdict.GIVE_BACK: (10, 15)}
    for _ in range(2):  # a worker may repeat its request
        for verdict, span in spans.items():
            core.settle_by_lock(span, lock_id, verdict, 2_000, None)
    core.expire(LOCK_MS)
    assert totals.by_outcome == [1, 2, 3, 4, 5]
    buckets = {bound_s: count for bound_s, count in zip(BOUNDS_S, totals.by_duration, strict=False) if count}
    assert (buckets, totals.sum_s) == ({2.5: 11, 30.0: 4}, 11 * 2 + 4 * 30)
    assert core.deliveries.measure_rates(LOCK_MS) == (1 / 30, 9 / 30)


def test_a_kafka_member_that_leaves_has_released_its_jobs():
    core = new_core(totals := DeliveryTotals())
    deliver(core, 3, "member")
    core.settle("member", [(0, 1)], Verdict.ACCEPT, 10)
    core.release_all("member", 20)
    assert totals.by_outcome == [1, 2, 0, 0, 0]


def test_records_that_never_reached_a_worker_are_no_delivery():
    core = new_core(totals := DeliveryTotals())
    core.give_back_by_lock(deliver(core, 1))
    deliver(core, 1, renews_first=True)
    core.expire(LOCK_MS)
    core.acquire(0, 1, core.new_lock("member", LOCK_MS))
    core.release_all("member", LOCK_MS)
    core.cancel(0, 1, LOCK_MS)
    assert (sum(totals.by_outcome), totals.sum_s) == (0, 0)


def test_rates_cover_only_the_last_45_seconds():
    counted, rates = Deliveries(DeliveryTotals(), 0), {}
    for second in range(5, 125, 5):
        counted.add(Outcome.ACCEPTED, 50 if second <= 60 else 0, 1)
        rates[second] = counted.measure_rates(1000 * second).finished_per_s
    assert (rates[5], rates[60], rates[75], rates[90]) == (10, 10, 5, 0)


def test_totals_are_forgotten_only_if_unused_and_their_topic_is_gone_or_their_series_are_needed(monkeypatch):
    totals = {tuple(pair): DeliveryTotals() for pair in ("at", "bt", "cx", "dt")}
    used = {totals["a", "t"]}
    forget_unused(totals, used, {"t"})
    assert [group for group, _ in totals] == ["a", "b", "d"]
    monkeypatch.setattr(deliveries, "PAIRS_MAX", 2)
    forget_unused(totals, used, {"t"})
    assert [group for group, _ in totals] == ["a", "d"]
