"""Directories from another moment or history cost no record (S21, S22), also with release 0.1.0's formats."""

import re
import shutil
from pathlib import Path

import pytest

from cli.local.ports import free_ports
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_3, unpack
from tests.faults.operator import advice, backups, checker
from tests.faults.operator.rounds import OperatorCampaign
from tests.faults.operator.story import SETTINGS, Story
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(500)]

VERSIONS = pytest.mark.parametrize("version", [3, 4])


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return unpack(RELEASE_OF_VERSION_3, tmp_path_factory.mktemp("release"))


@pytest.fixture
def begin(form, request, monkeypatch):
    """`begin(nodes, version)`: a story with records; release 0.1.0 forms a cluster of version 3."""

    def begin(nodes: int, version: int = 4, *, upgrades: bool = True) -> Story:
        with monkeypatch.context() as patch:
            if version == 3:
                patch.setenv("PYTHONPATH", request.getfixturevalue("release"))
            story = Story(form(nodes, *SETTINGS))
        story.create("old", replicas=nodes)
        story.write()
        if version == 3 and upgrades:
            backups.stop(*story.nodes)
            story.start()  # with this release
        assert version <= story.nodes[0].ask("/v3/clusters/-/metadata-version")["version"]
        return story

    return begin


def back_up_and_go_on(story: Story) -> dict[int, Path]:
    backups.stop(*story.nodes)
    copies = story.copy(story.nodes)
    story.start()
    story.create("new", replicas=len(story.nodes))
    story.write()
    return copies


def unserved_topics(story: Story) -> set[str]:
    return {record.partition("-")[0] for record in story.evidence.before - story.evidence.served}


def has_set_aside(cluster: Cluster) -> bool:
    return any(cluster.directory.glob("node-*/data/set-aside/*/*"))


@VERSIONS
@pytest.mark.parametrize(("victim", "others_run"), [(1, False), (3, False), (3, True)])
def test_one_nodes_older_data_never_leads(begin, version, victim, others_run):
    story = begin(3, version)
    copies, node = back_up_and_go_on(story), story.cluster[victim]
    backups.stop(*(other for other in story.nodes if other is not node and not others_run), node)
    backups.put_back(node, copies[victim], "data")
    story.note_step()
    story.start()
    assert story.judge(must_serve_all=True) == []
    assert (story.operator.steps, has_set_aside(story.cluster)) == ({}, False)


@VERSIONS
@pytest.mark.parametrize("order", ["together", "survivor first", "survivor last"])
def test_two_restored_machines_leave_the_survivor_its_records(begin, version, order):
    story = begin(3, version)
    copies, (*restored, survivor) = back_up_and_go_on(story), story.nodes
    backups.stop(*story.nodes)
    for node in restored:
        backups.put_back(node, copies[node.node_id], "data", "metadata")
    story.note_step()
    if order == "survivor first":
        survivor.start()
        wait_until(lambda: advice.reasons_of(survivor) != ["no answer"], "the survivor runs")
    if order == "survivor last":
        for node in restored:
            node.start()
        for node in restored:
            node.wait_ready()
    story.start()
    assert story.judge() == []
    assert unserved_topics(story) <= {"new"}, "the longest log leads"


@VERSIONS
def test_older_metadata_serves_nothing_until_it_is_recovered(begin, version):
    story = begin(1, version)
    copies, (node,) = back_up_and_go_on(story), story.nodes
    backups.stop(node)
    backups.put_back(node, copies[1], "metadata")
    story.note_step()
    with story.writing():
        story.start()
    assert story.judge() == []
    assert (story.operator.steps, unserved_topics(story)) == ({"kraft quorum recover": 1}, {"new"})


def format_the_only_voter_again(story: Story, folder: Path) -> set[str]:
    """Add node 2 with records, and give node 1 an empty disk; returns these records."""
    voter = story.nodes[0]
    folder.mkdir()
    http, kafka, peer = free_ports(3)
    broker = story.cluster.nodes[2] = Node(2, folder, http, 0)
    listeners = f"http.listeners=http://127.0.0.1:{http}", f"listeners=PLAINTEXT://127.0.0.1:{kafka}"
    settings = ["node.id=2", "node.directory=.", "log.dirs=data", f"peer.listeners=127.0.0.1:{peer}", *listeners]
    broker.join(f"127.0.0.1:{voter.port}", settings)
    broker.wait_ready()
    story.create("pay", replicas=2)
    story.write()
    records = checker.listed_records(broker)
    backups.stop(voter)
    backups.wipe(voter)
    voter.start("--format")
    return records


def test_the_only_voter_that_is_formatted_again_waits_for_a_recovery_from_its_brokers_log(begin, tmp_path):
    story = begin(1)
    records = format_the_only_voter_again(story, tmp_path / "node-2")
    voter, broker = story.nodes
    wait_until(lambda: "kraft quorum recover" in " ".join(advice.reasons_of(voter)), "the voter says what helps")
    story.cluster.kraft("quorum", "recover", "--yes")
    story.cluster.wait_ready()
    assert records
    assert (checker.listed_records(broker), list(checker.crashes(story.nodes))) == (records, [])


@pytest.mark.parametrize("line", ["", r"controller.quorum.voters=\1"], ids=["removed", "only itself"])
def test_other_voters_in_a_voters_file_change_nothing(begin, line):
    story = begin(3)
    node = story.cluster[3]
    backups.stop(node)
    story.note_step()
    good = node.config_file.read_text()
    node.config_file.write_text(re.sub(r"(?m)^controller.quorum.voters=.*,(3@.*)$", line, good))
    node.start()
    node.wait_ready()  # its log has the voters
    assert len(node.ask("/v3/clusters/-/quorum")["voters"]) == 3
    backups.stop(node)
    node.config_file.write_text(good)
    story.start()
    assert story.judge(must_serve_all=True) == []


def test_a_damaged_replica_keeps_what_an_unclean_leader_lacks(begin):
    story = begin(3)
    copies, (restored, *emptied) = back_up_and_go_on(story), story.nodes
    backups.stop(*story.nodes)
    backups.put_back(restored, copies[1], *(f"data/{folder.name}" for folder in copies[1].glob("data/old-*")))
    for node in emptied:
        shutil.rmtree(node.directory / "data")
        (node.directory / "data").mkdir()
    story.note_step()
    story.start()
    assert story.judge() == []


def test_metadata_from_before_the_upgrade_serves_nothing_until_it_is_recovered(begin):
    story = begin(1, 3, upgrades=False)
    (node,) = story.nodes
    backups.stop(node)
    copies = story.copy(story.nodes)
    story.start()
    story.write()
    backups.stop(node)
    backups.put_back(node, copies[1], "metadata")
    story.note_step()
    story.start()
    assert story.judge(must_serve_all=True) == []
    assert story.operator.steps == {"kraft quorum recover": 1}


def test_a_round_of_the_campaign_finds_nothing(tmp_path):
    campaign = OperatorCampaign(1, tmp_path, 3, print)
    campaign.run(0)
    assert (campaign.found, campaign.counts["rounds judged"]) == ([], 1)
