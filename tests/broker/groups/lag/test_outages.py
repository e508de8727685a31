"""Which outages of a consumer are reported, and when (G8), with the default timeout of 15 minutes."""

import random

import pytest

from broker.groups.lag.presence import MARKS_MAX, Presence
from broker.groups.offsets import TopicPartition
from tests.broker.groups.lag.world import DAY_S, HOUR_S, MINUTE_S, World

TIMEOUT_S = 15 * MINUTE_S
UNSEEN_OUTAGES = {
    ("hangs", "at its start", "one record"),
    ("crashes repeatedly", "at its start", "one record"),
    ("crashes repeatedly", "before its first commit", "one record"),
}
"""There is no commit, and the only record was there when a consumer was first seen, which may have skipped it."""


def steady(_now_s):
    return 1


def traffic_of(kind, first_s):
    return {
        "one record": lambda now_s: now_s == first_s,
        "one a minute": lambda now_s: now_s >= first_s and (now_s - first_s) % MINUTE_S == 0,
        "a flood": lambda now_s: 10_000 * (now_s >= first_s),
    }[kind]


async def fail(world, failure, traffic):
    """Let the consumer fail, and let 25 minutes pass."""
    end_s = world.now_s + 25 * MINUTE_S
    world.reads = False
    if failure == "hangs":
        await world.run(5 * MINUTE_S, traffic)  # the default `max.poll.interval.ms`
        world.leave()
    elif failure == "is scaled to zero":
        world.leave()
    else:
        world.kill()
    pause_s = 80
    while failure == "crashes repeatedly" and world.now_s < end_s:
        await world.run(pause_s, traffic)
        world.join(reads=False)
        world.kill()
        pause_s = min(2 * pause_s, 5 * MINUTE_S)  # as Kubernetes does
    await world.run(end_s - world.now_s, traffic)


@pytest.mark.parametrize("kind", ["one record", "one a minute", "a flood"])
@pytest.mark.parametrize("when", ["at its start", "before its first commit", "when idle", "when busy"])
@pytest.mark.parametrize("failure", ["hangs", "crashes once", "crashes repeatedly", "is scaled to zero"])
async def test_outage_is_reported_within_the_timeout_and_one_minute(failure, when, kind):
    world = World(round_s=20)
    world.join()
    if when != "at its start":
        world.ends["t"] = 0 if when == "before its first commit" else 5
        await world.run(20 * MINUTE_S, steady if when == "when busy" else lambda _: 0)
    is_waiting = when in ("at its start", "when busy")
    first_s = world.now_s + (world.round_s if is_waiting else 8 * MINUTE_S)
    await fail(world, failure, traffic_of(kind, first_s))
    if when == "at its start" and failure in ("crashes once", "is scaled to zero"):
        assert world.reports == [], "a short job does the same"
        return
    if (failure, when, kind) in UNSEEN_OUTAGES:
        assert world.reports == []
        return
    times = [at_s for at_s, _ in world.reports]
    # Without a commit, the time begins with the first record that comes while a consumer has the partition.
    is_late = failure == "crashes repeatedly" and when in ("at its start", "before its first commit")
    assert TIMEOUT_S - world.round_s <= times[0] - first_s <= TIMEOUT_S + MINUTE_S * (3 if is_late else 1)
    assert times[-1] == world.now_s
    if failure in ("crashes once", "is scaled to zero"):
        assert {condition for _, condition in world.reports} == {"group_gone"}


@pytest.mark.parametrize("traffic", [steady, lambda _: 0], ids=["busy", "idle"])
async def test_healthy_service_stays_quiet_through_deployments(traffic):
    world = World(round_s=MINUTE_S)
    for _ in range(3):
        world.join()
        await world.run(HOUR_S, traffic)
        world.leave()
        await world.run(10 * MINUTE_S, traffic)
    assert world.reports == []


async def test_slow_replay_stays_quiet():
    world = World(round_s=MINUTE_S)
    world.ends["t"] = 10**9
    world.join(reads=False)
    for offset in range(10):
        await world.run(12 * MINUTE_S)
        world.commit(offset)
    assert world.reports == []


@pytest.mark.parametrize(("run_s", "period_s"), [(HOUR_S, DAY_S), (11 * HOUR_S, DAY_S), (HOUR_S, 8 * DAY_S)])
@pytest.mark.parametrize("between", [lambda _: None, World.move_coordinator, World.restart_all_nodes])
async def test_nightly_job_stays_quiet_from_its_second_run_on(run_s, period_s, between):
    world = World(round_s=HOUR_S if period_s > DAY_S else 20 * MINUTE_S)
    world.ends["t"] = 1
    for _ in range(3):
        world.join()
        await world.run(run_s, steady)
        world.leave()
        await world.run(period_s - run_s - world.round_s, steady)
        between(world)
        await world.run(world.round_s, steady)
    assert [at_s for at_s, _ in world.reports if at_s > period_s] == []


async def gone_service():
    world = World(round_s=5 * MINUTE_S)
    world.ends["t"] = 1
    world.join()
    await world.run(HOUR_S)
    world.leave()
    return world


async def test_service_is_reported_for_one_day_also_if_its_first_record_comes_days_later():
    world = await gone_service()
    await world.run(2 * DAY_S)
    first_s = world.now_s + world.round_s
    await world.run(DAY_S + HOUR_S, steady)
    assert (world.reports[0][0], world.reports[-1][0] + world.round_s) == (
        first_s + TIMEOUT_S,
        first_s + TIMEOUT_S + DAY_S,
    )


async def test_verdict_and_time_outlast_the_coordinator():
    world = await gone_service()
    first_s = world.now_s + world.round_s
    for _ in range(5):
        await world.run(world.round_s, steady)
        world.move_coordinator()
    assert world.reports[0] == (first_s + TIMEOUT_S, "group_gone")


async def test_service_that_does_not_return_after_a_restart_of_all_nodes_is_reported():
    world = await gone_service()
    world.join()
    await world.run(HOUR_S)
    world.restart_all_nodes()
    world.kill()
    await world.run(HOUR_S, steady)
    assert world.reports[-1] == (world.now_s, "group_gone")


@pytest.mark.parametrize("remedy", ["member", "setting", "offsets", "group"])
async def test_notice_ends_at_once_with_each_remedy(remedy):
    world = await gone_service()
    await world.run(HOUR_S, steady)
    (finding,) = world.watch.findings()
    assert "group 'g' has no consumers any more, and records have waited 55 min in t-0: start" in finding.text
    assert "`kraft group config g -c consumer.stuck.timeout.ms=-1`" in finding.text
    if remedy == "member":
        world.join()
    elif remedy == "setting":
        world.image.group_configs["g"] = {"consumer.stuck.timeout.ms": "-1"}
    elif remedy == "offsets":
        world.talk.delete_offsets(TopicPartition("t", 0))
        world.on_offsets_deleted("g", {"t"})
    else:
        world.talk.delete_group()
        world.on_deleted("g")
    assert list(world.watch.findings()) == []
    world.reports = []
    await world.run(HOUR_S, steady)
    assert world.reports == []
    assert world.talk.successor().core.gone_services == {}


@pytest.mark.parametrize("between", [lambda _: None, World.move_coordinator])
async def test_topic_is_left_seven_days_after_its_last_subscriber_and_raises_nothing(between):
    world = World(round_s=HOUR_S)
    world.ends["t"] = 1
    world.join("t")
    await world.run(8 * DAY_S)
    assert not world.watch.has_left(world.talk.current, "t"), "a quiet topic has a subscriber"
    world.leave()
    world.join("u")
    await world.run(7 * DAY_S - HOUR_S, steady)
    between(world)
    await world.watch.take_round()
    assert not world.watch.has_left(world.talk.current, "t")
    await world.run(2 * HOUR_S, steady)
    assert world.watch.has_left(world.talk.current, "t")
    world.restart_all_nodes()
    assert world.watch.has_left(world.talk.current, "t")
    await world.run(HOUR_S, steady)
    world.leave()
    await world.run(3 * HOUR_S, steady)
    assert (world.reports, world.talk.offset("t")) == ([], 1)


async def test_lag_without_a_commit_is_at_least_what_came_after_the_assignment():
    world = World()
    world.ends["t"] = 7
    world.join(reads=False)

    async def lag():
        await world.run(world.round_s)
        found = world.watch.standstills_of("g")[TopicPartition("t", 0)].offset_lag
        return found.lag, found.is_lower_bound

    assert await lag() == (None, True)
    world.ends["t"] = 10
    assert await lag() == (3, True)
    world.move_coordinator()
    assert await lag() == (3, True)


async def test_consumer_without_a_commit_is_not_stuck_on_records_from_before_its_assignment():
    world = World()
    world.join(reads=False)
    await world.run(MINUTE_S)
    world.leave()
    await world.run(MINUTE_S)
    await world.run(MINUTE_S, steady)
    world.join(reads=False)  # with `latest` it has nothing to read
    await world.run(HOUR_S)
    assert world.reports == []


@pytest.mark.parametrize("restart_s", [10 * MINUTE_S, HOUR_S], ids=["before the first record", "while it is reported"])
async def test_gone_service_outlasts_restarts_of_all_nodes_for_its_day_and_then_leaves_no_record(restart_s):
    world = await gone_service()
    first_s = world.now_s + 20 * MINUTE_S
    traffic = traffic_of("one record", first_s)
    await world.run(restart_s, traffic)
    world.restart_all_nodes()
    await world.run(12 * HOUR_S, traffic)
    world.restart_all_nodes()
    await world.run(DAY_S, traffic)
    times = [at_s for at_s, _ in world.reports]
    assert times == list(range(first_s + TIMEOUT_S, first_s + TIMEOUT_S + DAY_S, world.round_s))
    assert world.talk.successor().core.gone_services == {}


@pytest.mark.parametrize("seed", range(10))
def test_verdict_follows_the_share_of_the_last_day_with_bounded_memory(seed):
    chance = random.Random(seed)
    presence = Presence()
    minutes = []
    for _ in range(150):
        if chance.random() < 0.03 or not minutes:
            longest = {True: chance.choice([10, 100]), False: chance.choice([10, 100])}
        for has_members in (True, False):
            presence.observe(
                has_members=has_members, has_had_members=False, unchanged_ms=0, now_ms=60_000 * len(minutes)
            )
            share = sum(minutes[-1440:]) / max(1, len(minutes[-1440:]))
            if not has_members and abs(share - 0.5) > 0.03:
                assert presence.is_gone(1, 0) == (share > 0.5)
            minutes += [has_members] * chance.randint(1, longest[has_members])
    assert len(presence.copy(0).marks) <= MARKS_MAX
