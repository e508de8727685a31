"""A backup finds and replaces its damaged objects, and a restore does not let a damaged topic block the others."""

import re
import shlex
from collections import Counter
from itertools import pairwise

import pytest

from archive import object_checks
from archive.partition_files import PartitionFiles
from broker.clock import SystemClock
from cli.backups.partition_backup import UnsettledError
from tests.cli.backups.failures import files_in, interrupt_after
from tests.cli.backups.sites import records

DAY_MS = 24 * 3_600_000


def flip(folder, text):
    """Flip a bit of the object that has this text, and return its path."""
    (path,) = [path for path in folder.rglob("*.batches") if text in path.read_bytes()]
    path.write_bytes(path.read_bytes().replace(text, text[:-1] + bytes([text[-1] ^ 1])))
    return path


def numbers_in(folder):
    return sorted(int(path.name) for path in folder.glob("checkpoints/*"))


@pytest.fixture
def move_time(monkeypatch):
    """Treat every copy as a large one, and return a function that moves the nodes' clocks forward."""
    monkeypatch.setattr(object_checks, "LARGE_COPY_BYTES", 0)

    def move(by_ms):
        wall_ms = SystemClock.wall_ms
        monkeypatch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) + by_ms)

    return move


@pytest.mark.parametrize("interval_ms", [3_600_000 * 6, DAY_MS, 7 * DAY_MS + 12_345, 30 * DAY_MS])
def test_each_object_is_due_once_a_month_however_often_backups_run(interval_ms):
    names, start_ms = [f"{number:010}-0-0.batches" for number in range(200)], 1_800_000_000_000
    times = [*range(start_ms, start_ms + 30 * DAY_MS, interval_ms), start_ms + 30 * DAY_MS]
    runs = [
        [name for name in names if object_checks.is_due(name, since_ms=since_ms, now_ms=now_ms)]
        for since_ms, now_ms in pairwise(times)
    ]
    assert Counter(name for run in runs for name in run) == dict.fromkeys(names, 1)
    assert max(map(len, runs)) <= 10 + 1.5 * len(names) * interval_ms / (30 * DAY_MS)


async def test_r7_a_backup_writes_damaged_objects_again_for_earlier_checkpoints_too(
    kraft, source, folder, small_objects
):
    await source.create("t")
    await source.write(records(b"aborted"), producer_id=7)
    await source.fill(15)
    await source.end(7, commits=False)
    await kraft(source, "backup", folder)
    intact = files_in(folder / "topics")
    await source.fill(15)
    for path, data in intact.items():
        if path.suffix == ".batches":
            path.write_bytes(bytes(len(data)))
    assert "copied again from t-0" in (await kraft(source, "backup", folder, "--quiet")).err
    assert intact.items() <= files_in(folder / "topics").items()


@pytest.mark.ci
async def test_a_month_of_backups_reads_each_object_once_and_skips_none_for_runs_without_the_check(
    kraft, source, folder, small_objects, move_time, monkeypatch
):
    await source.create("t", retention_ms="-1")
    await source.fill(100)
    await kraft(source, "backup", folder)
    verified, verify = [], PartitionFiles.verify_object
    monkeypatch.setattr(PartitionFiles, "verify_object", lambda *both: verified.append(both[1].name) or verify(*both))
    for option in ("--no-verify", "--verify", "--verify"):
        move_time(10 * DAY_MS)
        await kraft(source, "backup", folder, option)
        assert option == "--verify" or not verified
    assert sorted(verified) == sorted(path.name for path in folder.rglob("*.batches"))


@pytest.mark.ci
async def test_r7_a_backup_that_could_not_ask_the_cluster_leaves_the_damage_to_the_next_one(
    kraft, source, folder, move_time, monkeypatch
):
    await source.create("t", retention_ms="-1")
    await source.write(records(b"precious"))
    await kraft(source, "backup", folder)
    flip(folder, b"precious")
    move_time(30 * DAY_MS)
    with monkeypatch.context() as broken:
        broken.setattr("cli.backups.partition_routes.PartitionRoutes.read_object", refuse)
        await kraft(source, "backup", folder, "--keep", 1, code=1)
    assert numbers_in(folder) == [1, 2]
    assert "copied again" in (await kraft(source, "backup", folder, "--keep", 1)).err
    await kraft(None, "restore", folder, "--dry-run")


async def refuse(*_):
    raise UnsettledError("its leader does not respond")


@pytest.mark.ci
@pytest.mark.parametrize("start_offset", [3, 15])
async def test_r7_a_backup_fails_and_deletes_nothing_if_the_records_of_a_damaged_object_are_gone(
    kraft, source, folder, small_objects, start_offset
):
    await source.create("t")
    await source.fill(30)
    await kraft(source, "backup", folder)
    path, before = flip(folder, b"%0100d" % 1), files_in(folder)
    await kraft(source, "topic", "trim", "t", "-o", start_offset, "-y")
    ended = await kraft(source, "backup", folder, "--keep", 1, code=1)
    assert re.search(f"so nothing was deleted\nkraft: t-0: .*{path.name}", ended.err)
    assert before.items() <= files_in(folder).items()
    await kraft(source, "restore", folder, "--prefix", "x")
    assert await source.read("xt") == await source.read("t")
    await kraft(source, "backup", folder, "--keep", 1)
    assert (numbers_in(folder), path.exists()) == ([3], False)


@pytest.mark.ci
async def test_a_restore_names_no_earlier_checkpoint_that_has_the_same_damage(kraft, source, folder):
    for name in "ab":
        await source.create(name)
        await source.write(records(b"first of " + name.encode()), name)
    for _ in range(2):
        await kraft(source, "backup", folder)
    flip(folder, b"first of a")
    ended = await kraft(source, "restore", folder, "--prefix", "x", code=1)
    assert "no earlier checkpoint has intact records of a" in ended.err
    assert await source.read("xb") == await source.read("b")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_missing", [False, True])
async def test_r5_a_restore_brings_back_the_other_topics_and_names_a_checkpoint_for_the_damaged_one(
    kraft, source, target, folder, is_missing, monkeypatch
):
    for name in "abc":
        await source.create(name)
        await source.write(records(b"early"), name)
        await source.commit("g", 1, name)
    await kraft(source, "backup", folder)
    early = await source.read("b")
    for name in "abc":
        await source.write(records(b"late of " + name.encode()), name)
    for _ in range(2):
        await kraft(source, "backup", folder)
    path = flip(folder, b"late of b")
    if is_missing:
        path.unlink()
    with monkeypatch.context() as broken:
        interrupt_after(broken, "offsets:commit", 0)
        await kraft(target, "restore", folder, code=5)
    ended = await kraft(target, "restore", folder, code=1)
    assert "Restored 2 topics and 1 group from checkpoint 3" in ended.out
    assert re.search(f"topic b: .*{path.name}", ended.err)
    assert (await target.offsets()).keys() == {("g", "a", 0), ("g", "c", 0)}
    for name in "ac":
        assert (await target.read(name), target.node.image.topic(name).configs) == (await source.read(name), {})
    if not is_missing:
        await target.http("POST", "/topics/b/records", json={"value": {"type": "JSON", "data": 1}}, status=409)
        await kraft(target, "topic", "delete", "b", "-y")
    (command,) = re.findall("checkpoint 1 of .* has an intact copy of b: `kraft (.*)`", ended.err)
    await kraft(target, *shlex.split(command))
    assert (await target.read("b"), (await target.offsets())["g", "b", 0][0]) == (early, 1)
