"""The folder of `kraft up` lies in a user's project: Git ignores it, and it may have any name, move or vanish."""

import errno
import json
import os
import shutil
import subprocess
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from api.process import own_folder
from broker.configuration.config import ConfigError, load_config
from broker.configuration.meta_properties import identify_directory, new_cluster_id
from cli.local import formation, node_process
from cli.local.data_directory import read_cluster
from cli.local.given_settings import with_absolute_paths
from kraft.files.disk import PosixDisk
from runtime.system.processes import process_identity
from tests.cli.harness.real_cluster import PROJECT, Cluster
from tests.programs import skip_without
from tests.tar_files import extract_all
from tests.waiting import wait_until

SPLIT_BY_070 = PROJECT / "tests/released/comma-in-path.tar.xz"
"""What `kraft up` of 0.7.0 has made in `Acme, Inc/shop`. Each of the two partitions of `orders` has one record."""
needs_proc = pytest.mark.skipif(not Path("/proc/self/cwd").exists(), reason="not applicable: the system has no /proc")


def untracked(folder):
    skip_without("git")
    environment = {"PATH": os.environ["PATH"]}
    subprocess.run(["git", "init", "-q"], cwd=folder, env=environment, check=True)
    listed = subprocess.check_output(["git", "ls-files", "-o", "--exclude-standard"], cwd=folder, env=environment)
    return set(listed.decode().split()) - {"stdin"}


@pytest.mark.usefixtures("fake_nodes")
@pytest.mark.parametrize("command", [("up", "--any-port"), ("init", "--nodes", "kafka1")])
def test_git_ignores_a_new_and_an_existing_folder(kraft, away, command, monkeypatch):
    monkeypatch.setattr("cli.machines.host_folders.has_ready_node", lambda _: False)
    for _ in range(2):
        assert kraft(*command).code == 0
        assert untracked(away) == set()
        (path,) = away.glob("*/.gitignore")
        path.unlink()


@pytest.mark.usefixtures("fake_nodes")
@pytest.mark.parametrize("name", [".git", ".gitignore"])
def test_a_repository_and_a_gitignore_of_the_user_are_left_alone(kraft, away, name):
    (folder := away / "kraft-data").mkdir()
    (folder / name).write_text("mine")
    for command in (("up", "--any-port"), ("down",), ("purge", "-y")):
        assert kraft(*command).code == 0
        assert {path.name: path.read_text() for path in folder.glob(".*")} == {name: "mine"}


@pytest.mark.usefixtures("fake_nodes")
def test_git_still_sees_other_files_beside_a_cluster_in_the_working_directory(kraft, away, monkeypatch):
    (away / "shop").mkdir()
    monkeypatch.chdir("shop")
    assert kraft("up", "--any-port", "--data-dir", ".").code == 0
    Path("app.py").touch()
    assert untracked(away) == {"shop/app.py"}
    Path(".gitignore").unlink()
    monkeypatch.chdir(away)
    assert kraft("up", "--data-dir", "shop").code == 0
    assert untracked(away) == {"shop/app.py"}


def test_no_path_is_split_at_a_comma_of_its_folder(tmp_path):
    identify_directory(tmp_path / "Acme", cluster_id=new_cluster_id(), node_id=1)  # of another project
    (folder := tmp_path / "Acme, Inc").mkdir()
    identify_directory(folder, cluster_id=new_cluster_id(), node_id=1)
    file, users = folder / "server.properties", f"first.users.directory={folder}/users"
    file.write_text(f"node.directory=.\nlog.dirs=one, two\nmetadata.log.dir={folder}/metadata\n")
    config, warnings = load_config(file, {}, ())
    assert config.log_directories == (folder / "one", folder / "two")
    assert config.metadata_directory == folder / "metadata"
    assert warnings == []
    assert with_absolute_paths([users]) == [users]


def test_a_split_node_without_its_own_directory_finds_its_metadata(away):
    cluster_id, parts = new_cluster_id(), (away / "Acme", away / "Inc/data")
    for path in (*parts, away / "Acme/__cluster_metadata"):
        identify_directory(path, cluster_id=cluster_id, node_id=1)
    for name, expected in (("Acme, Inc", parts), ("Acme, Ltd", (away / "Acme, Ltd/data",))):
        (away / name).mkdir()
        (file := away / name / "server.properties").write_text("log.dirs=data\n")
        assert load_config(file, {}, ())[0].log_directories == expected


@pytest.mark.ci
def test_a_cluster_that_070_has_split_keeps_both_folders(kraft, away):
    with tarfile.open(SPLIT_BY_070) as archive:
        extract_all(archive, away)
    project = Cluster(away / "Acme, Inc/shop")
    data = project.folder / "kraft-data"
    (node,) = formation.with_free_ports(read_cluster(data)).nodes
    try:
        warning = project.open("up").communicate()[1].decode()
        assert sorted(project.run("consume", "orders", "--from-beginning").split()) == [b"one", b"zero"]
    finally:
        project.run("down")
    advised = f"log.dirs={away}/Acme,Inc/shop/kraft-data/node-1/data"
    assert advised in warning
    (edited := node.directory / "edited.properties").write_text(f"{node.config_file.read_text()}\n{advised}\n")
    assert load_config(edited, {}, ())[0].log_directories == load_config(node.config_file, {}, ())[0].log_directories
    renamed = project.folder.rename(project.folder.with_name("store"))
    with pytest.raises(ConfigError, match="former path"):
        load_config(renamed / "kraft-data/node-1/server.properties", {}, ())
    renamed.rename(project.folder)
    outside = set((away / "Acme").rglob("*"))
    assert f"{away}/Acme still has records" in kraft("purge", "-y", "--data-dir", str(data)).err
    assert set((away / "Acme").rglob("*")) == outside


@needs_proc
@pytest.mark.usefixtures("fake_nodes")
def test_commands_find_the_node_of_a_renamed_folder_but_not_of_a_copy(kraft, away):
    kraft("up", "--any-port")
    shutil.copytree("kraft-data", "copy")
    (node,) = read_cluster((away / "kraft-data").rename("moved")).nodes
    pid = node_process.running_pid(node)
    assert "No node was running" in kraft("down", "--data-dir", "copy").out
    assert "kraft down first" in kraft("purge", "-y", "--data-dir", "moved").err
    assert kraft("up", "--data-dir", "moved").code == 0
    assert process_identity(pid) is None
    (away / "moved").rename("again")
    assert "Stopped 1 node" in kraft("down", "--data-dir", "again").out


@pytest.mark.parametrize(
    ("error", "seconds", "ends"),
    [(errno.ENOENT, 5.5, True), (errno.ENOENT, 4.5, False), (errno.EIO, 60, False), (errno.ESTALE, 60, False)],
)
def test_a_node_ends_only_if_its_folder_is_missing_for_five_seconds(tmp_path, monkeypatch, error, seconds, ends):
    def stat():
        if sum(pauses) < seconds:
            raise OSError(error, os.strerror(error))
        return tmp_path.stat()

    pauses, exits, path = [], [], SimpleNamespace(stat=tmp_path.stat)
    folder = own_folder.OwnFolder(path)
    path.stat = stat
    monkeypatch.setattr(own_folder, "time", SimpleNamespace(sleep=pauses.append, monotonic=lambda: sum(pauses)))
    monkeypatch.setattr(own_folder, "os", SimpleNamespace(path=os.path, _exit=exits.append))
    folder.require()
    assert bool(exits) == ends


@pytest.mark.ci
def test_nodes_whose_folders_are_deleted_or_replaced_end_and_write_nothing(tmp_path):
    project, data = Cluster(tmp_path), tmp_path / "kraft-data"
    nodes = json.loads(project.run("up", "-n", "2", "--any-port", "--format", "json"))["nodes"]
    pids = [node["pid"] for node in nodes]
    try:
        shutil.rmtree(data.rename(tmp_path / "deleted"))
        (data / "node-1").mkdir(parents=True)
        wait_until(lambda: not any(map(process_identity, pids)))
    finally:
        for pid in filter(process_identity, pids):
            os.kill(pid, 9)
    assert set(tmp_path.rglob("*")) == {data, data / "node-1"}


def test_the_quorum_changes_no_file_in_a_folder_that_has_replaced_its_own(tmp_path):
    disk = PosixDisk(str(folder := tmp_path / "metadata"))
    folder.rename(tmp_path / "former")
    folder.mkdir()
    (folder / "journal").write_text("of another cluster")
    for change in (disk.create, disk.open, lambda name: disk.rename(name, "other")):
        with pytest.raises(OSError, match="was replaced"):
            change("journal")
