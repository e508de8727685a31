"""Each kind of file in docs/reference/node-files.md gets a flipped bit, is truncated, and is deleted.

The outcome is one of three: no effect, a repair with a notice, or a refusal whose advice the test follows. In each case
the cluster ends healthy with all its records and offsets, and its remote storage and its backup can be restored.
"""

import asyncio
import os
import re
import subprocess
from collections.abc import Awaitable, Callable
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

import pytest
from structlog.testing import capture_logs

from cli.main import run
from kraft import raft_member
from tests.broker.remote.recipes import run_advice
from tests.broker.remote.sites import tiered_site
from tests.cli.backups.sites import records, running_site
from tests.faults.harness.cluster import KRAFT
from tests.ports import claim_cluster_ports
from tests.stored_files.operator import (
    copy_metadata,
    restore_metadata,
    run_commands,
    start,
    write_identity_of_metadata,
)
from tests.waiting import until

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/node-files.md"
SETTINGS = ("log.redo.bytes=65536", "log.cleaner.backoff.ms=15", "metadata.log.max.entries.between.snapshots=100")
DAMAGES = ("flip", "truncation", "deletion")
LOCAL = {"remote_storage_enable": "false", "segment_bytes": "1000"}


class Outcome(NamedTuple):
    """`message` must be in what the node or a command says. `follow` carries out the advice of a refusal."""

    message: str | None = None
    follow: Callable[["Trial", str], Awaitable[None]] | None = None


async def run_its_commands(trial, message):
    await run_commands(trial.site, trial.kraft, message)


async def repair_identity(trial, message):
    await run_commands(trial.site, trial.kraft, message)
    assert await start(trial.site) == ""
    if "`rm " in message:
        await elect_the_replicas(trial, "")
    if "is missing" in message:  # the file has another inode now, like that of a copy
        await confirm_the_place(trial, "")


async def elect_the_replicas(trial, _message):
    await until(lambda: "kraft partition transfer-leader" in trial.site.reasons())
    await trial.kraft(trial.site, "partition", "transfer-leader", "--unclean", "-y")


async def restore_the_copy(trial, _message):
    await restore_metadata(trial.site, trial.kraft, trial.folder / "copy")
    await run_advice(trial.kraft, trial.site, "--take-over")


async def delete_and_run_its_commands(trial, message):
    trial.path.unlink()
    await run_its_commands(trial, message)


async def delete_it(trial, _message):
    trial.path.unlink()


async def confirm_the_place(trial, _message):
    await trial.kraft(trial.site, "cluster", "confirm", "-y")


NO_EFFECT = Outcome()
RESTORE = Outcome("from a copy, and accept that copy with `kraft quorum recover`", restore_the_copy)
NEW_DISK = Outcome("lost the last replica that had all records", elect_the_replicas)
IDENTITY = Outcome(r"meta\.properties (is unusable|is missing|says)", repair_identity)
MOVED = Outcome("`kraft cluster confirm`", confirm_the_place)
DELETE = Outcome("delete the file and run", delete_and_run_its_commands)
TAKE_OVER = Outcome("is unknown to this cluster's metadata", run_its_commands)
MOVE_AWAY = Outcome("move that file away", delete_it)
UPLOADED = Outcome("lost object stored again")
COPIED = Outcome("copied again from|copying .* again")


class Kind(NamedTuple):
    """A kind of file: its name on the page, its paths, and the outcome of each of `DAMAGES` or one for all of them."""

    name: str
    pattern: str
    outcomes: tuple[Outcome, ...] = (NO_EFFECT,)
    is_planted: bool = False
    """Whether the trial must create the file, which a healthy node in this process does not have."""


NODE, METADATA, DATA, LOG = "site/node-1/", "site/node-1/metadata/", "site/node-1/data/", "site/node-1/data/t-0.*/"
KINDS = [
    Kind("meta.properties", NODE + "meta.properties", (IDENTITY,)),
    Kind("place.properties", NODE + "place.properties", (MOVED, NO_EFFECT, NO_EFFECT)),
    Kind("journal", METADATA + "journal", (RESTORE,)),
    Kind("term-and-vote", METADATA + "term-and-vote", (RESTORE,)),
    Kind("snapshot", METADATA + "snapshot", (RESTORE,)),
    Kind("lock", METADATA + "lock"),
    Kind("meta.properties", METADATA + "meta.properties"),
    Kind("before-recovery-*/", METADATA + "before-recovery-1/journal", is_planted=True),
    Kind("set-aside-*/", METADATA + "set-aside-1/journal", is_planted=True),
    Kind("meta.properties", DATA + "meta.properties", (IDENTITY, IDENTITY, NEW_DISK)),
    Kind("*-checkpoint", DATA + "recovery-point-offset-checkpoint"),
    Kind("*-checkpoint", DATA + "replication-offset-checkpoint"),
    Kind("*-checkpoint", DATA + "log-start-offset-checkpoint"),
    Kind("*-checkpoint", DATA + "cleaner-offset-checkpoint"),
    Kind("redo-log", DATA + "redo-log"),
    Kind("unplaced/", DATA + "unplaced/t-0/00000000000000000000.log", is_planted=True),
    Kind(".lock", DATA + ".lock"),
    Kind(".kraft_cleanshutdown", DATA + ".kraft_cleanshutdown"),
    Kind("registration", DATA + "registration", (NO_EFFECT, NO_EFFECT, NEW_DISK)),
    Kind("scrub-position", DATA + "scrub-position", is_planted=True),
    Kind("cut-tails/", DATA + "cut-tails/1/t-0/00000000000000000000.log", is_planted=True),
    Kind("set-aside/", DATA + "set-aside/1/t-0/00000000000000000000.log", is_planted=True),
    Kind("00000000000000000000.index", DATA + "table-0.*/*.index"),
    Kind("00000000000000000000.timeindex", LOG + "*.timeindex"),
    Kind("00000000000000000000.txnindex", LOG + "*.txnindex"),
    Kind("00000000000000000900-3.basis", DATA + "table-0.*/*.basis"),
    Kind("00000000000000000900.snapshot", LOG + "*.snapshot"),
    Kind("00000000000000000900.start", LOG + "00000000000000000900.start", is_planted=True),
    Kind("leader-epoch-checkpoint", LOG + "leader-epoch-checkpoint"),
    Kind("time-stretches", LOG + "time-stretches", is_planted=True),
    Kind("partition.metadata", LOG + "partition.metadata"),
    Kind("damaged-ranges", LOG + "damaged-ranges", is_planted=True),
    Kind("checkpoints/", "store/checkpoints/*", (DELETE, DELETE, TAKE_OVER)),
    Kind("*.batches", "store/topics/*/0/*.batches", (UPLOADED,)),
    Kind("*.manifest", "store/topics/*/0/*.manifest", (Outcome("manifest written again"),)),
    Kind("*.page", "store/topics/*/0/*.page", (Outcome("manifest written again"),)),
    Kind("schedules/", "store/schedules/*", (Outcome("file of schedules not reused"),)),
    Kind("checkpoints/", "backup/checkpoints/*", (MOVE_AWAY, MOVE_AWAY, NO_EFFECT)),
    Kind("*.batches", "backup/topics/*/0/*.batches", (COPIED,)),
    Kind("*.manifest", "backup/topics/*/0/*.manifest", (COPIED,)),
    Kind("*.page", "backup/topics/*/0/*.page", (COPIED,)),
    Kind("unfinished", "backup/unfinished", is_planted=True),
]
SEGMENT = Kind("00000000000000000000.log", LOG + "*.log")
"""Its repair needs other replicas, so it has a test of its own. So do the files that only `kraft up` writes."""
FILES_OF_KRAFT_UP = ("server.properties", "kraft.log", "pid")


def damage(path, how):
    """Damage the file in place, as a disk would. An empty file gets a byte in place of a flipped bit."""
    data = bytearray(path.read_bytes() or b"\x00")
    data[len(data) // 2] ^= 1
    if how == "deletion":
        path.unlink()
    else:
        path.write_bytes(data if how == "flip" else data[: len(data) // 2])


class Trial:
    """A cluster with every kind of file: transactions, a trim, compaction, tiering, a schedule and a backup."""

    def __init__(self, site, kraft, folder):
        self.site, self.kraft, self.folder = site, kraft, folder
        self.path = None

    async def fill(self):
        site = self.site
        write_identity_of_metadata(site.node)
        await site.create("t", **LOCAL)
        await site.create("table", cleanup_policy="compact", min_cleanable_dirty_ratio="0", **LOCAL)
        await site.create("tiered", segment_bytes="3000")
        await site.fill(4)
        await site.write(records(b"aborted"), producer_id=7)
        await site.end(7, commits=False)
        await site.fill(40)
        await self.kraft(site, "topic", "trim", "t", "-o", 2, "-y")
        for _ in range(4):
            await site.write(records(bytes(600), key=b"key"), "table")
        await site.fill(45, "tiered")
        await site.commit("g", 3)
        await site.http("POST", "/topics/t/schedules", json={"delay_s": 10**6, "value": {"type": "JSON", "data": 1}})
        await until(lambda: list(self.folder.glob(DATA + "table-0.*/*.basis")))
        await site.node.quorum.skip(1100, timeout_s=30)
        for _ in range(2):
            await site.fill(12, "tiered")
            await site.checkpoint()
        copy_metadata(site, self.folder / "copy")
        await site.node.quorum.skip(3, timeout_s=30)
        await site.checkpoint()
        await self.kraft(site, "backup", self.folder / "backup")

    async def state(self):
        table = await self.site.read("table")
        schedules = await self.site.http("GET", "/topics/t/schedules")
        tiered, offsets = await self.site.read("tiered"), await self.site.offsets()
        return await self.site.read("t"), tiered, table[2][-1], offsets, len(schedules["data"])

    def plant(self, kind):
        """Create a file of this kind, with the bytes of a segment."""
        parent, _, name = kind.pattern.rpartition("/")
        folder = next(self.folder.glob(parent), self.folder / parent)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(min(self.folder.glob(SEGMENT.pattern)).read_bytes())

    async def refusal(self, kind, outcome):
        """Start the node, and return the refusal of its start, of its health or of a backup, if one is expected."""
        if (message := await start(self.site)) or outcome.follow is None:
            return message
        if kind.pattern.startswith("backup/"):
            return (await self.kraft(self.site, "backup", self.folder / "backup", code=1)).err
        await until(lambda: re.search(outcome.message, self.site.reasons()))
        return self.site.reasons()

    async def use_every_file(self):
        """Free the disk, write checkpoints, back up, and check both stores. Return what the backup has said."""
        await self.site.configure("tiered", local_retention_bytes="0")
        await self.site.free("tiered")
        for _ in range(2):
            await self.site.checkpoint()
        said = (await self.kraft(self.site, "backup", self.folder / "backup")).err
        for store in ("store", "backup"):
            await self.kraft(None, "restore", self.folder / store, "--dry-run")
        return said


@pytest.fixture
async def trial(tmp_path, kraft):
    async with tiered_site(tmp_path / "site", tmp_path / "store", settings=SETTINGS) as site:
        await (filled := Trial(site, kraft, tmp_path)).fill()
        yield filled


async def test_the_table_has_every_kind_of_file_that_the_manual_names_or_a_cluster_writes(trial):
    first_cells = re.findall(r"(?m)^\| (`.*?) \|", PAGE.read_text())
    named = [name for cell in first_cells for name in re.findall("`(.*?)`", cell)]
    assert {*(kind.name for kind in (*KINDS, SEGMENT)), *FILES_OF_KRAFT_UP} == {*named}
    await trial.site.cluster.members[1].stop()
    patterns = [re.sub(r"(t|table)-0\.\*", "*-[0-9]*.*", kind.pattern) for kind in (*KINDS, SEGMENT)] + ["copy/*"]
    written = [str(path.relative_to(trial.folder)) for path in trial.folder.rglob("*") if path.is_file()]
    assert [path for path in written if not any(fnmatchcase(path, pattern) for pattern in patterns)] == []


def case(kind, how):
    """One damage of each file that the cluster can't simply rebuild is in the regression suite."""
    is_main_path = how == "flip" and kind.outcomes != (NO_EFFECT,)
    return pytest.param(kind, how, id=f"{kind.pattern}-{how}", marks=[pytest.mark.regression] * is_main_path)


@pytest.mark.long
@pytest.mark.parametrize(("kind", "how"), [case(kind, how) for kind in KINDS for how in DAMAGES])
async def test_damage_has_no_effect_is_repaired_with_a_notice_or_is_refused_with_advice_that_works(trial, kind, how):
    site, outcome = trial.site, kind.outcomes[DAMAGES.index(how) % len(kind.outcomes)]
    if kind.name == "redo-log":
        await until((trial.folder / kind.pattern).exists)
        await site.fill(1)
    before = await trial.state()
    await site.cluster.members[1].stop()
    if kind.is_planted:
        trial.plant(kind)
    trial.path = max(trial.folder.glob(kind.pattern))
    damage(trial.path, how)
    with capture_logs() as events:
        said = await trial.refusal(kind, outcome)
        assert (outcome.follow is not None) == bool(said), said
        if outcome.follow is not None:
            await outcome.follow(trial, said)
        await until(lambda: not site.reasons() and not site.node.health().leaderless)
        assert await trial.state() == before
        said += await trial.use_every_file()
    said += " ".join(event["event"] for event in events if event["log_level"] in {"warning", "error"})
    assert outcome.message is None or re.search(outcome.message, said), said
    assert (await trial.state(), site.reasons()) == (before, "")


@pytest.mark.sampled(1, rest="regression")
@pytest.mark.parametrize("how", DAMAGES)
async def test_s16_a_running_node_repairs_its_metadata_files_and_health_names_the_disk(tmp_path, monkeypatch, how):
    monkeypatch.setattr(raft_member, "REREAD_INTERVAL_S", 0.02)
    async with running_site(tmp_path / "site", settings=SETTINGS) as site:
        await site.node.quorum.skip(100, timeout_s=30)
        await site.create()
        for name in ("journal", "term-and-vote", "snapshot"):
            damage(tmp_path / METADATA / name, how)
            notice = f"repaired its damaged metadata file {name}: check the disk of {tmp_path / METADATA}"
            await until(lambda notice=notice: notice in " ".join(site.node.health().notices))
        await site.cluster.members[1].stop()
        await site.start_again()
        assert site.topic_names == ["t"]


@pytest.mark.regression
@pytest.mark.parametrize("how", DAMAGES)
async def test_a_segment_is_repaired_from_another_replica_with_a_notice(tmp_path, how):
    async with running_site(tmp_path / "site", 3) as site:
        await site.create(replicas=3, segment_bytes="1000")
        await site.fill(20)
        before = await site.read()
        await site.cluster.members[1].leave()
        path = sorted(tmp_path.glob(SEGMENT.pattern))[1]
        intact = path.read_bytes()
        damage(path, how)
        assert await start(site) == ""
        await until(lambda: not site.node.health().reasons or how != "flip")
        await asyncio.to_thread(run, ["log", "verify", "t", "--replicas", "-b", site.servers])  # in place of the scrub
        await until(lambda: "has repaired damaged records" in " ".join(site.node.health().notices))
        await until(lambda: not site.node.health().reasons)
        assert intact in b"".join(one.read_bytes() for one in sorted(tmp_path.glob(SEGMENT.pattern)))
        assert await site.read() == before


@pytest.mark.long
@pytest.mark.parametrize("name", FILES_OF_KRAFT_UP)
def test_of_the_files_of_kraft_up_only_the_settings_must_be_put_back(tmp_path, name):
    def code_of(*words):
        environment = {key: value for key, value in os.environ.items() if not key.startswith("KRAFT_")}
        environment["KRAFT_DATA_DIR"] = str(tmp_path / "kraft-data")
        return subprocess.run(
            [KRAFT, *words], env=environment, capture_output=True, check=False, timeout=120
        ).returncode

    path = tmp_path / "kraft-data/node-1" / name
    try:
        assert [code_of("up", "--any-port"), code_of("topic", "create", "t")] == [0, 0]
        claim_cluster_ports(tmp_path / "kraft-data")
        intact = b"none" if name == "pid" else path.read_bytes()  # a damaged number could be another process's
        for how in DAMAGES:
            assert code_of("down") == 0
            path.write_bytes(intact)
            damage(path, how)
            if name == "server.properties":  # it has no checksum, so only some damage is refused
                code_of("up", "--timeout", "20")
                code_of("down")
                path.write_bytes(intact)
            assert [code_of("up"), code_of("topic", "describe", "t")] == [0, 0]
    finally:
        code_of("down")
