"""An inbox is overdue by what its coordinator has observed, whatever its clocks and its metadata say (G8)."""

from types import SimpleNamespace

import pytest

from broker.groups.lag import inboxes
from broker.groups.offsets import CommittedOffset, TopicPartition
from tests.broker.groups.lag.inbox_marks import mark
from tests.broker.groups.lag.world import DAY_S, MINUTE_S, World

TIMEOUT_S = 15 * MINUTE_S
YEAR_MS = 365 * DAY_S * 1000
OVERDUE = "group_inbox_overdue"


class InboxWorld(World):
    """A world whose time of day is 50 years ahead of its monotonic clock."""

    def __init__(self):
        super().__init__(round_s=MINUTE_S)
        self.clock_check = SimpleNamespace(certain_ms=lambda: self.wall_ms)

    @property
    def wall_ms(self):
        return 50 * YEAR_MS + 1000 * self.now_s

    def report(self, topic="t", **trouble):
        self.talk.commit(0, topic=topic, metadata=mark(**trouble))

    def notices(self):
        return [finding.text for finding in self.watch.findings()]


@pytest.fixture
async def world():
    made = InboxWorld()
    await made.run(MINUTE_S)
    return made


@pytest.mark.parametrize("clock_error_ms", [0, -YEAR_MS, YEAR_MS])
@pytest.mark.parametrize(
    ("trouble", "time_field"), [({"parked_count": 1}, "parked_since_ms"), ({"stop": "lost"}, "stopped_since_ms")]
)
async def test_a_wrong_clock_neither_hastens_nor_delays_the_notice(world, trouble, time_field, clock_error_ms):
    world.report(**trouble, **{time_field: world.wall_ms + clock_error_ms})
    first_round_s = world.now_s + MINUTE_S
    await world.run(TIMEOUT_S + MINUTE_S)
    assert world.reports == [(first_round_s + TIMEOUT_S, OVERDUE)]
    world.report()
    await world.run(MINUTE_S)
    assert world.notices() == []


@pytest.mark.parametrize("clock_error_ms", [0, -YEAR_MS])
async def test_records_that_keep_failing_and_healing_are_never_overdue(world, clock_error_ms):
    for _ in range(60):
        world.report(parked_count=3, parked_since_ms=world.wall_ms - 5 * MINUTE_S * 1000 + clock_error_ms)
        await world.run(MINUTE_S)
    assert world.reports == []


async def test_the_notice_stays_when_only_the_oldest_records_are_retried(world):
    parked_ms = world.wall_ms
    world.report(parked_count=5000, failed_count=4000, parked_since_ms=parked_ms)
    world.report("u", stop="full", stopped_since_ms=parked_ms)
    await world.run(31 * MINUTE_S)
    (notice,) = world.notices()
    assert "inbox 'g' has 5,000 parked records (4,000 failed) and 1 stopped partition" in notice
    assert "`kraft inbox status MODULE:INBOX`" in notice
    assert "if the inbox is retired, `kraft group delete g` ends this notice" in notice
    world.report("u")
    world.report(parked_count=1, failed_count=1, parked_since_ms=parked_ms + 2 * MINUTE_S * 1000)
    await world.run(MINUTE_S)
    (notice,) = world.notices()
    assert "has 1 parked record (1 failed), and t-0 has waited for 29 min" in notice
    assert "`kraft inbox retry MODULE:INBOX --summary`" in notice


@pytest.mark.parametrize("change", [World.move_coordinator, World.restart_all_nodes])
async def test_a_new_coordinator_continues_the_time(world, change):
    world.report(parked_count=1, parked_since_ms=world.wall_ms)
    due_s = world.now_s + TIMEOUT_S
    for minutes in 10, 6, 1:
        await world.run(minutes * MINUTE_S)
        change(world)
    assert world.reports == [(due_s + minutes * MINUTE_S, OVERDUE) for minutes in range(3)]


async def test_a_mark_without_a_time_is_overdue_too_unless_the_check_is_off(world):
    world.report(parked_count=1)
    await world.run(TIMEOUT_S + MINUTE_S)
    assert len(world.notices()) == 1
    world.image.group_configs["g"] = {"consumer.stuck.timeout.ms": "-1"}
    await world.run(MINUTE_S)
    assert world.notices() == []


async def test_a_commit_that_a_mirror_has_copied_raises_no_notice(world):
    topic = world.image.topic("t")
    mirrored = SimpleNamespace(name="t", topic_id=topic.topic_id, partitions=[0], configs={"mirror.source": "other"})
    world.report(parked_count=1)
    world.image.topic = lambda _: mirrored
    await world.run(2 * TIMEOUT_S)
    assert world.reports == []
    assert list(world.watch.observed_groups()[0][1].inbox) == [TopicPartition("t", 0)]


async def test_a_group_without_metadata_is_not_searched_for_marks(world, monkeypatch):
    world.report(parked_count=1)
    world.report("u")
    world.talk.commit(0)
    world.talk.delete_offsets(TopicPartition("u", 0))
    monkeypatch.setattr(inboxes, "mark_of", lambda _: pytest.fail("a commit was read"))
    await world.run(MINUTE_S)
    assert world.watch.observed_groups()[0][1].inbox == {}


@pytest.mark.parametrize(
    "metadata",
    [
        "",
        "a consumer's own text",
        '{"kraft_inbox":',
        '{"kraft_inbox":null}',
        '{"kraft_inbox":{"database_id":"\ud800"}}',
        '{"kraft_inbox":{"x":' + "[" * 1000,
        mark(parked_count=1, padding="x" * 4000),
        mark(parked_count=-1),
        mark(parked_count="many"),
        mark(parked_count=2**62),
        mark(parked_count=1, failed_count=2),
        mark(parked_count=1, parked_since_ms=10**30),
        mark(stop="<b>\x1b[31m"),
    ],
    ids=lambda metadata: ascii(metadata[-40:]),
)
def test_metadata_that_makes_no_sense_says_nothing(metadata):
    assert inboxes.trouble_of(CommittedOffset(0, metadata=metadata)) is None
