"""A data directory belongs to one node of one cluster; every other node refuses it."""

import uuid

import pytest

from broker.configuration import meta_properties
from broker.configuration.config import ConfigError
from broker.configuration.meta_properties import (
    Formation,
    MetaProperties,
    check_meta_properties,
    forget_formation,
    format_directory,
    id_to_text,
    new_cluster_id,
    read_formation,
    read_meta_properties,
    write_formation,
    write_meta_properties,
)

CLUSTER = "5L6g3nShT-eMCtK--X86sw"
IDENTITY = MetaProperties(CLUSTER, 1, uuid.UUID(int=7))


def test_an_identity_is_stored_in_the_format_of_kafkas_file(tmp_path):
    assert read_meta_properties(tmp_path) is None
    write_meta_properties(tmp_path, IDENTITY)
    assert read_meta_properties(tmp_path) == IDENTITY
    text = (tmp_path / "meta.properties").read_text(encoding="utf-8")
    assert f"version=1\ncluster.id={CLUSTER}\nnode.id=1\ndirectory.id={id_to_text(IDENTITY.directory_id)}\n" in text


def test_a_formatted_directory_is_not_formatted_for_another_node(tmp_path):
    write_meta_properties(tmp_path, IDENTITY)
    write_meta_properties(tmp_path, IDENTITY)
    with pytest.raises(ConfigError, match="already formatted for node 1"):
        write_meta_properties(tmp_path, MetaProperties(CLUSTER, 2, uuid.uuid4()))


def test_a_directory_of_another_node_or_cluster_is_refused(tmp_path):
    check_meta_properties(tmp_path, IDENTITY, node_id=1, cluster_id=None)
    check_meta_properties(tmp_path, IDENTITY, node_id=1, cluster_id=CLUSTER)
    with pytest.raises(ConfigError, match=r"belongs to node 1, but node\.id is 2"):
        check_meta_properties(tmp_path, IDENTITY, node_id=2, cluster_id=None)
    with pytest.raises(ConfigError, match="belongs to cluster"):
        check_meta_properties(tmp_path, IDENTITY, node_id=1, cluster_id=new_cluster_id())


def test_a_formation_lists_the_voters_directories_until_it_is_deleted(tmp_path):
    voters = {1: uuid.uuid4(), 2: uuid.uuid4(), 3: uuid.uuid4()}
    assert read_formation(tmp_path) is None
    identity = format_directory(tmp_path / "node", cluster_id=CLUSTER, node_id=2, voter_directories=voters)
    assert identity == MetaProperties(CLUSTER, 2, voters[2])
    assert read_formation(tmp_path / "node") == Formation(CLUSTER, voters)
    forget_formation(tmp_path / "node")
    assert read_formation(tmp_path / "node") is None
    forget_formation(tmp_path / "node")


def test_a_node_without_a_vote_gets_a_new_directory_id(tmp_path):
    voters = {1: uuid.uuid4()}
    identity = format_directory(tmp_path, cluster_id=CLUSTER, node_id=2, voter_directories=voters)
    assert identity.directory_id not in voters.values()


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("", "cluster.id is missing|node.id is missing"),
        ("version=9\n", "written by another release"),
        (f"cluster.id={CLUSTER}\nnode.id=x\n", "no whole number"),
        (f"cluster.id={CLUSTER}\nnode.id=1\ndirectory.id=short\n", "22 characters"),
        ("\0\0\0\0", "expected key=value"),
    ],
)
def test_a_damaged_file_is_refused_by_name(tmp_path, text, part):
    (tmp_path / "meta.properties").write_text(text, encoding="utf-8")
    with pytest.raises(ConfigError, match=part) as caught:
        read_meta_properties(tmp_path)
    assert "meta.properties" in str(caught.value)


def test_a_formation_without_voters_is_refused(tmp_path):
    (tmp_path / "formation.properties").write_text(f"cluster.id={CLUSTER}\n", encoding="utf-8")
    with pytest.raises(ConfigError, match="names no voter"):
        read_formation(tmp_path)


def test_s1_the_name_of_a_new_log_directory_is_synced(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr("runtime.system.durable_files.sync_folder", synced.append)
    meta_properties.identify_directory(tmp_path / "disk" / "data", cluster_id=new_cluster_id(), node_id=1)
    assert set(synced) == {tmp_path, tmp_path / "disk", tmp_path / "disk" / "data"}


def test_a_crash_before_the_rename_leaves_the_old_identity(tmp_path, monkeypatch):
    write_meta_properties(tmp_path, IDENTITY)

    def crash(*_):
        raise OSError("power failure")

    monkeypatch.setattr("os.fsync", crash)
    with pytest.raises(OSError, match="power failure"):
        write_formation(tmp_path, Formation(CLUSTER, {1: IDENTITY.directory_id}))
    assert read_meta_properties(tmp_path) == IDENTITY
    assert read_formation(tmp_path) is None


def test_a_cluster_id_has_22_characters_as_in_kafka_and_does_not_look_like_an_option():
    for _ in range(200):
        assert len(cluster_id := new_cluster_id()) == 22
        assert not cluster_id.startswith("-")
