"""What a broker reports of its links, disks and findings, and how that reaches the answers and metrics of all nodes."""

from types import SimpleNamespace

import pytest

from broker.health.conditions import Condition, Finding
from broker.health.peer_links import LASTING_MS, PeerLinks
from broker.health.trouble_reasons import NodeView, worded_findings
from broker.reporter import FINDINGS_OF_A_KIND_MAX
from metadata.broker_reports import ClusterTroubles, FullDisk, ReportedFinding
from tests.api.http.harness.real_groups import group_cluster
from tests.api.http.harness.scrapes import Scraped
from tests.waiting import until


def test_a_link_is_reported_once_its_state_has_lasted():
    links, clock = PeerLinks(), SimpleNamespace(now_ms=0)

    def after(ms, *connected):
        clock.now_ms += ms
        return links.observe([2, 3], connected, clock.now_ms)

    assert after(0, 2) == after(LASTING_MS - 1, 2) == ((), ())
    assert after(1, 2) == ((2,), (3,))
    assert after(500, 2, 3) == after(LASTING_MS - 1, 2, 3) == ((2,), ()), "node 3 starts"
    assert after(1, 2, 3) == ((2, 3), ())
    assert after(500, 3) == after(LASTING_MS - 1, 3) == ((3,), ()), "node 2 may return"
    assert after(1, 3) == ((3,), (2,))


async def test_the_report_and_the_own_view_have_full_disks_and_findings(tmp_path):
    disks, finding = (FullDisk(broker_id=1, path="/data", free_bytes=0),), Finding(Condition.DISK_SLOW, "slow")
    sent = (ReportedFinding(1, "disk_slow", "slow"),)
    async with group_cluster(tmp_path, size=1) as api:
        (node,) = api.cluster.running_nodes
        node.reporter.add_source(lambda: [finding])
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(node._directories.space), "full_disks", lambda _: disks)
            report, view = node.reporter.report(), node.reporter.view()
        assert (report.full_disks, report.findings) == (disks, sent)
        assert (view.full_disks, view.findings) == (disks, [finding])


@pytest.mark.ci
async def test_a_finding_of_one_node_reaches_the_answer_and_the_metric_of_all_and_goes_away(tmp_path):
    notices = [Finding(Condition.JOBS_DROPPED, f"{number}" * 5000) for number in range(9)]
    findings = [*notices, Finding(Condition.DISK_FULL, "full")]
    async with group_cluster(tmp_path) as api:
        nodes = api.cluster.running_nodes
        nodes[0].reporter.add_source(lambda: findings)
        await until(lambda: all(node.health().reasons == ["full"] for node in nodes))
        assert len(nodes[1].health().notices) == FINDINGS_OF_A_KIND_MAX
        answer = (await api("GET", "/v3/clusters/-/health", node=2)).body
        recipe = "docs/operate/disk-failures.md#disk-full"
        assert {"name": "disk_full", "severity": "critical", "message": "full", "recipe": recipe} in answer[
            "conditions"
        ]
        assert (await Scraped.all(api)).sum("kraft_health_condition", condition="disk_full", severity="critical") == 3
        findings.pop()
        await until(lambda: all(node.health().healthy and node.health().notices for node in nodes))
        assert (await Scraped.all(api)).sum("kraft_health_condition", condition="disk_full", severity="critical") == 0


def test_a_condition_of_a_newer_release_does_not_break_health():
    troubles = ClusterTroubles(findings=(ReportedFinding(2, "newer", "a"), ReportedFinding(2, "disk_full", "b")))
    assert worded_findings(troubles, NodeView(node_id=1, voters=())) == [Finding(Condition.DISK_FULL, "b")]
