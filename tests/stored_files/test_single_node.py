"""The advice that a single node gives for a damaged file of its metadata or its identity, followed step by step."""

import errno
import os
import re
import shutil
from pathlib import Path

import pytest

from api.process.identity_damage import check_identity_files
from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import read_meta_properties
from broker.remote import leaders
from tests.broker.remote.recipes import run_advice
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.queues import acknowledge, acquire
from tests.cli.backups.sites import records, running_site
from tests.stored_files.operator import copy_metadata, restore_metadata, start, write_identity_of_metadata
from tests.waiting import until


def refusal_of(directory, *settings):
    config, _ = load_config(None, {}, ["node.id=1", f"node.directory={directory}", *settings])
    try:
        check_identity_files(config, may_format=False)
    except ConfigError as error:
        return str(error)
    return ""


@pytest.fixture
async def stopped(tmp_path):
    """The directory of a node that has run."""
    async with running_site(tmp_path / "site") as site:
        write_identity_of_metadata(site.node)
        return site.cluster.directories[1]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", ["meta.properties", "data/meta.properties"])
async def test_a_flip_outside_the_directory_id_gets_the_command_that_repairs_the_file(stopped, name):
    path = stopped / name
    intact, identity = path.read_bytes(), read_meta_properties(path.parent)
    lines = intact.decode().splitlines()[1:]
    for at in range(intact.index(b"version="), intact.index(b"directory.id=")):
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 1 << at % 8]) + intact[at + 1 :])
        if message := refusal_of(stopped):
            assert message.startswith(str(path))
            assert f"`printf '%s\\n' {' '.join(lines)} > {path}`" in message
        else:  # the key `version` is optional, and white space separates like `=`
            assert read_meta_properties(path.parent) == identity


async def test_a_file_that_the_system_does_not_open_gets_no_advice_to_replace_it(stopped, monkeypatch):
    def read_text(path, **options):
        if path == directory / "meta.properties":
            raise OSError(code, os.strerror(code))
        return real(path, **options)

    real = Path.read_text
    monkeypatch.setattr(Path, "read_text", read_text)
    for directory in (stopped, stopped / "data"):
        for code in (errno.EACCES, errno.ESTALE, errno.EIO):
            assert refusal_of(stopped) == ""
            with pytest.raises(ConfigError, match=os.strerror(code)):  # this refuses the start instead
                read_meta_properties(directory)


async def test_a_later_version_is_not_called_damage_without_a_doubt(stopped):
    path = stopped / "data/meta.properties"
    path.write_text(re.sub("version=.", "version=3", path.read_text()))
    assert re.search("If a newer release has run here, start that .* Otherwise .*printf", refusal_of(stopped))


async def test_a_directory_that_the_metadata_does_not_know_gets_no_command_that_would_adopt_it(tmp_path, stopped):
    async with running_site(tmp_path / "other") as other:
        foreign = other.cluster.directories[1] / "data"
    assert refusal_of(stopped) == ""
    for name in ("meta.properties", "data/meta.properties"):
        intact = (stopped / name).read_bytes()
        shutil.copy(foreign / "meta.properties", stopped / name)
        message = refusal_of(stopped)
        assert f"{stopped / name} says that it belongs to cluster {other.cluster.cluster_id}" in message
        assert "Either the wrong disk is mounted there, or the file is damaged" in message
        assert not re.search("printf|--format", message)
        (stopped / name).write_bytes(intact)
    own_id = read_meta_properties(stopped).cluster_id
    assert refusal_of(stopped, f"cluster.id={own_id[::-1].strip('-')}") == "", "no file is blamed for a wrong setting"


async def test_of_two_files_that_differ_neither_is_blamed_until_the_setting_decides(stopped):
    cluster_id, path = read_meta_properties(stopped).cluster_id, stopped / "meta.properties"
    (stopped / "metadata/meta.properties").unlink()
    path.write_text(path.read_text().replace(cluster_id, "A" * 22))
    assert re.search("one of these files is damaged. Set cluster.id [^`]*$", refusal_of(stopped))
    assert f"cluster.id={cluster_id} node.id=1" in refusal_of(stopped, f"cluster.id={cluster_id}")


async def test_a_node_starts_again_once_its_unreadable_place_is_deleted_as_advised(tmp_path):
    async with running_site(tmp_path / "site") as site:
        await site.cluster.members[1].stop()
        (path := site.cluster.directories[1] / "place.properties").write_bytes(b"\xff")
        assert re.search("place.properties: .* Delete that file", await start(site))
        path.unlink()
        assert await start(site) == ""


@pytest.mark.ci
async def test_s22_older_metadata_is_recovered_and_its_retention_is_corrected_before_it_acts(tmp_path, kraft):
    checks = ("log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=15")
    async with tiered_site(tmp_path / "site", tmp_path / "store", settings=checks) as site:

        async def create_user(name):
            (tmp_path / "password").write_text(f"password-of-{name}")
            await kraft(site, "user", "create", name, "--new-password-file", tmp_path / "password")

        async def correct_settings():
            for name in ("plain", "tiered"):
                await site.configure(name, retention_ms="-1")
            await site.configure("table", cleanup_policy="delete")

        local = {"remote_storage_enable": "false", "segment_bytes": "200"}
        await site.create("t", **local)
        await site.create("plain", retention_ms="60000", **local)
        await site.create("table", cleanup_policy="compact", min_cleanable_dirty_ratio="0", **local)
        await site.create("tiered", retention_ms="60000", **TIERED)
        await site.fill(6)
        await site.commit("g", 1)
        await acknowledge(site, accept=list((await acquire(site, timeout=60_000, max_records=2)).values()))
        await create_user("alice")
        await site.checkpoint()
        copy_metadata(site, tmp_path / "copy")

        await correct_settings()
        await create_user("bob")
        await kraft(site, "user", "delete", "alice", "-y")
        for name in 5 * ["plain", "table", "tiered"]:
            await site.write(records(bytes(1000), key=b"key", age_ms=3_600_000), name)
        await site.free("tiered")
        await site.commit("g", 5)
        await acknowledge(site, accept=list((await acquire(site, timeout=60_000, max_records=2)).values()))
        written = [await site.read(name) for name in site.topic_names]
        await site.cluster.members[1].stop()
        (site.cluster.directories[1] / "metadata/journal").write_bytes(b"damaged")

        assert re.search("restore .*metadata from a copy, .*`kraft quorum recover`.* a backup", await start(site))
        paused = "log.retention.check.interval.ms=9000000000000", "log.cleaner.enable=false"
        said = await restore_metadata(site, kraft, tmp_path / "copy", *paused)
        assert all(part in said for part in ("Old users and ACLs return", "can delete newer records", *paused))
        assert site.node.image.access.users.keys() == {"alice"}
        await run_advice(kraft, site, "--take-over")
        await site.checkpoint()
        await correct_settings()
        await site.cluster.members[1].stop()
        await site.start_again()
        await until(lambda: not site.reasons())
        assert [await site.read(name) for name in site.topic_names] == written
        assert (await site.offsets())["g", "t", 0][0] == 5
        assert sorted(offset for offset, _ in await acquire(site, timeout=60_000)) == [4, 5]


@pytest.mark.ci
async def test_s22_a_restart_does_not_end_the_pause_of_a_tiered_topics_retention(tmp_path, monkeypatch):
    paused = "log.retention.check.interval.ms=9000000000000"
    async with tiered_site(tmp_path / "site", tmp_path / "store", settings=[paused]) as site:
        await site.create(retention_ms="-1", **TIERED)
        await site.write(records(b"old", age_ms=3_600_000))
        await site.free()
        await site.configure(retention_ms="60000")
        await site.cluster.members[1].stop()
        monkeypatch.setattr(leaders, "TICK_S", 1.0)  # so that the node leads before its first check
        await site.start_again()
        past_first_check_s = site.node.loop.time() + 2 * leaders.TICK_S
        await until(lambda: site.node.loop.time() > past_first_check_s)
        await site.checkpoint()
        assert site.uploaded().start_offset == 0
        site.node.apply_retention()
        await until(lambda: site.uploaded().start_offset == 1)
