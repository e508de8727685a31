"""Which topics count as filling a disk of 1,000 bytes, whose last space is 100 bytes, and who is refused for that."""

import re
from types import SimpleNamespace

import pytest

from broker.disks.growth import Growth
from broker.health.conditions import Condition
from broker.replication.short_disks import ShortDisks
from metadata.broker_reports import ClusterTroubles, ShortSpace
from tests.metadata.harness.world import an_id


class Disk:
    """`others` is what other programs have on it. The reserve is 50 bytes."""

    def __init__(self, others, percent=10, **sizes):
        self.growth, self.others, self.percent, self.sizes, self.mirrored = Growth(), others, percent, sizes, ()
        self.grow()

    def grow(self, others=0, **added):
        self.others += others
        self.sizes |= {name: self.sizes.get(name, 0) + size for name, size in added.items()}
        logs = [
            SimpleNamespace(
                topic_id=an_id(number),
                topic_name=name,
                size_bytes=size,
                config=SimpleNamespace(
                    mirror_source=name in self.mirrored, compacts=name.startswith("table"), deletes_old_segments=False
                ),
            )
            for number, (name, size) in enumerate(self.sizes.items())
        ]
        free_bytes = 1000 - self.others - sum(self.sizes.values())
        self.growth.measure(
            logs, total_bytes=1000, free_bytes=free_bytes, room_bytes=free_bytes - 50, percent=self.percent
        )
        return sorted(key.name for key in self.growth.outgrown)

    def conditions(self, *, is_full=False):
        return [one.condition for one in self.growth.findings("disk", {}.get, is_full=is_full)]


def test_a_topic_takes_half_of_the_last_space_and_the_largest_topic_is_not_blamed():
    disk = Disk(0, history=800, runaway=52)
    assert disk.grow(runaway=49) == []
    assert disk.grow(runaway=1) == ["runaway"]
    assert disk.grow(history=20) == ["runaway"]
    assert disk.grow(history=5) == ["history", "runaway"]
    assert disk.grow(runaway=-60) == []


def test_three_runaway_topics_leave_a_quarter():
    disk = Disk(0, history=851, a=0, b=0, c=0)
    assert disk.grow(a=24, b=24, c=24) == []
    assert disk.grow(a=1, b=1, c=1) == ["a", "b", "c"]


@pytest.mark.parametrize("step", [5, 20, 90])
def test_no_topic_is_blamed_when_another_program_fills_the_disk(step):
    disk = Disk(851, steady=0, idle=0)
    assert disk.grow(idle=30 * (step == 5)) == []
    while disk.growth.room_bytes:
        assert disk.grow(others=step, steady=step // 20) == []
    assert step == 5 or disk.conditions() == []


def test_a_runaway_topic_is_refused_on_a_disk_that_three_nodes_share():
    disk = Disk(851, runaway=0, other=0)
    while not disk.grow(others=4, runaway=2):
        assert disk.growth.room_bytes > 20


@pytest.mark.parametrize("case", ["only topic", "internal", "mirrored", "off"])
def test_exempt_topics_may_take_all_the_space_and_are_named_in_the_notice(case):
    name = "__consumer_offsets" if case == "internal" else "large"
    others = {"__transaction_state": 0} if case == "only topic" else {"a": 0, "b": 0}
    disk = Disk(851, 0 if case == "off" else 10, **{name: 0}, **others)
    disk.mirrored = [name] if case == "mirrored" else []
    assert disk.grow(**{name: 90}) == []
    (notice,) = disk.growth.findings("disk", {}.get, is_full=False)
    assert (notice.condition, f"are {name} " in notice.text) == (Condition.DISK_FILLING, True)


def test_health_advises_a_lower_retention_only_for_topics_that_are_no_mirrors():
    disk = Disk(0, copy=600, own=300)
    for mirrored, advised in ((["copy"], ["lower the retention of own,"]), (["copy", "own"], [])):
        disk.mirrored = mirrored
        disk.grow()
        (finding,) = disk.growth.findings("disk", {}.get, is_full=True)
        assert re.findall(r"lower .*?retention.*?,", finding.text) == advised
        assert f"old records of {', '.join(mirrored)} at the source" in finding.text


def test_health_advises_no_lower_retention_for_a_topic_that_is_only_compacted():
    disk = Disk(0, table=600, own=300)
    disk.grow()
    (finding,) = disk.growth.findings("disk", {}.get, is_full=True)
    assert finding.text.endswith("retention of own, which deletes their oldest records, or delete keys of table")


def test_health_names_the_three_largest_topics_only_while_the_disk_is_nearly_full():
    disk = Disk(0, a=100, b=400, c=300, d=40)
    assert (disk.conditions(), disk.growth.is_short) == ([], True)
    disk.grow(d=20)
    for is_full, condition in ((False, Condition.DISK_FILLING), (True, Condition.DISK_FULL)):
        (finding,) = disk.growth.findings("disk", {}.get, is_full=is_full)
        assert (finding.condition, "b (0.0 MiB), c (0.0 MiB), a (0.0 MiB)" in finding.text) == (condition, True)
        assert " d " not in finding.text


def test_a_disk_that_other_programs_have_nearly_filled_is_not_reported():
    disk = Disk(900, a=2, b=2)
    disk.grow(a=2)
    assert (disk.conditions(), disk.growth.is_short) == ([], False)


@pytest.mark.parametrize(
    ("short", "in_sync", "replicas_count", "refusing"),
    [
        ([1], [1], 1, [1]),
        ([1], [1, 2], 2, []),
        ([1], [1, 2, 3], 3, []),
        ([1], [1, 2], 3, [1]),
        ([1, 2], [1, 2, 3], 3, [1, 2]),
        ([1, 2], [3], 3, []),
        ([4, 5], [1, 2, 3], 3, []),
    ],
)
def test_s19_a_topic_is_refused_only_if_too_few_replicas_have_space_for_it(short, in_sync, replicas_count, refusing):
    disks = ShortDisks()
    reports = tuple(ShortSpace(broker_id=one, outgrown=(an_id(1),)) for one in short)
    disks.on_summary(ClusterTroubles(short_spaces=reports))
    assert disks.refusing_ids(an_id(1), in_sync, replicas_count) == refusing
    assert disks.refusing_ids(an_id(1), in_sync, replicas_count, is_for_workers=True) == []
    assert disks.refusing_ids(an_id(2), in_sync, replicas_count) == []


def test_a_directory_with_many_logs_is_measured_less_often(monkeypatch):
    disk = Disk(0, history=852, runaway=0, other=0)
    monkeypatch.setattr("broker.disks.growth.LOGS_PER_CALL", 1)
    assert [disk.grow(runaway=60), disk.grow(), disk.grow()] == [[], [], ["runaway"]]


def test_2000_logs_on_a_half_full_disk_are_measured_every_ten_seconds():
    disk = Disk(0, history=600, **{f"idle{number}": 0 for number in range(1999)})
    for _ in range(8):
        disk.grow()
    assert not disk.growth.is_short
    disk.grow()
    assert disk.growth.is_short


def test_s19_2000_logs_are_measured_at_once_when_the_disk_reaches_or_leaves_its_last_space():
    disk = Disk(0, history=600, runaway=0, **{f"idle{number}": 0 for number in range(1998)})
    assert disk.grow(runaway=252) == []
    assert disk.grow(runaway=50) == ["runaway"]
    assert disk.grow(history=-300) == []
