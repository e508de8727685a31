"""`scripts/faults --everything` is documented, and a short round of it on real processes finds nothing."""

from pathlib import Path

import pytest

from broker.replication import replica
from tests.faults.everything.recipes import RECIPES
from tests.faults.everything.rounds import EverythingCampaign
from tests.faults.everything.world import FOLLOWER_BYTES
from tests.faults.harness.battlefield import calls_can_fail
from tests.faults.harness.disks.redo_logs import ROOMY_BYTES

BEYOND_THE_HIGH_WATERMARK = """
import sys
if "kraft_bundle.server" in sys.orig_argv:
    from kraft_bundle import put_packages_first
    put_packages_first()
    from broker.replication.replica import Replica
    read = Replica._read

    def read_too_far(self, offset, max_bytes, **options):
        if options.get("is_consumer") and not self.is_leader and not options["lists_aborted"]:
            options["upper_offset"] = self.log.log_end_offset
        return read(self, offset, max_bytes, **options)

    Replica._read = read_too_far
"""
"""The planted bug spares `read_committed`, because an aborted record would give it away more easily."""


def test_the_page_names_every_recipe():
    page = (Path(__file__).parents[1] / "README.md").read_text(encoding="utf-8")
    assert [name for name in RECIPES if f"`{name}`" not in page] == []


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_round_with_a_lost_majority_finds_nothing(tmp_path):
    campaign = EverythingCampaign(5, tmp_path, print, ("lost-majority",))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert campaign.counts["advice: kraft quorum recover --dry-run"] >= 1
    assert campaign.counts["records read by python"]
    assert campaign.counts["records read by python-async"]
    assert campaign.counts[FOLLOWER_BYTES]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_s31_followers_serve_only_committed_records_while_a_node_stands_still(tmp_path):
    campaign = EverythingCampaign(4, tmp_path, print, ("frozen-follower",))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert campaign.counts[FOLLOWER_BYTES]
    assert campaign.counts["high watermarks seen below the log's end"]


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.skipif(not replica.__file__.endswith(".py"), reason="a compiled class can't be patched")
@pytest.mark.plants_bug
def test_s31_a_follower_that_serves_beyond_its_high_watermark_is_found(tmp_path, monkeypatch):
    (tmp_path / "planted").mkdir()
    (tmp_path / "planted/sitecustomize.py").write_text(BEYOND_THE_HIGH_WATERMARK)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "planted"))
    campaign = EverythingCampaign(4, tmp_path, print, ("frozen-follower",))
    campaign.run(0)
    assert {violation.name for violation in campaign.violations} == {"read-beyond-high-watermark"}


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_copy_from_before_the_first_tiered_topic_gets_the_store_back(tmp_path):
    campaign = EverythingCampaign(1, tmp_path, print, ("restore-everything",))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert campaign.counts["take-overs that only the manual advises"] == 1


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.skipif(not calls_can_fail(), reason="needs Linux and a C compiler")
def test_power_failures_and_a_lost_redo_log_lose_nothing(tmp_path):
    campaign = EverythingCampaign(3, tmp_path, print, ("power-failure", "lost-redo-log"), ROOMY_BYTES)
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert (campaign.counts["redo logs lost"], campaign.counts["destructive steps"]) == (1, 0)
    assert campaign.counts["writes taken back"]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_s25_compaction_before_a_log_loss_leaves_all_replicas_the_same(tmp_path):
    campaign = EverythingCampaign(2, tmp_path, print, ("compacted-election", "compacted-recovery"))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["comparisons of all replicas"]) == ([], 2)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_faulty_proxy_and_broken_links_lose_nothing_while_nodes_die(tmp_path):
    campaign = EverythingCampaign(1, tmp_path, print, ("faulty-proxy",))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert campaign.counts["destructive steps"] == 0
    assert campaign.counts["HTTP connections broken between nodes"]
    assert campaign.counts["proxy: requests sent twice"]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_l9_a_flood_fences_no_node_and_loses_nothing(tmp_path):
    campaign = EverythingCampaign(1, tmp_path, print, ("flood",))
    campaign.run(0)
    assert (campaign.violations, campaign.counts["rounds judged"]) == ([], 1)
    assert campaign.counts["floods without a fence or a lost leader"] == 1
    assert campaign.counts["flood: useful requests"]
