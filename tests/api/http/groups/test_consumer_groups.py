"""Groups over HTTP, through any node: members, lags and resets."""

from urllib.parse import quote

import pytest

from tests.api.http.harness.real_groups import C, group_cluster

G = f"{C}/consumer-groups"


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path) as made:
        yield made


@pytest.mark.ci
async def test_every_node_answers_for_every_group(api):
    """Committed through one node, read through all."""
    await api.ready("t", 3)
    assert (await api("GET", G, node=2)).body["data"] == [], "a listing does not need the offsets topic"
    assert (await api("GET", f"{G}/none", node=3)).status == 404
    for partition in range(3):
        await api.produce("t", partition, *"abcd"[: partition + 2])
    groups = [f"g{number}" for number in range(6)]
    for number, group in enumerate(groups):
        answer = await api.commit(group, {("t", 0): 1, ("t", 2): 3}, node=number % 3 + 1)
        assert answer.status == 200, answer
    assert {api.coordinator(group) for group in groups} | {1, 2, 3} == {1, 2, 3}
    for node in (1, 2, 3):
        listed = (await api("GET", G, node=node)).body["data"]
        assert [one["consumer_group_id"] for one in listed] == groups
        assert {(one["state"], one["is_simple"], one["members_count"]) for one in listed} == {("EMPTY", True, 0)}
        for group in groups:
            described = await api("GET", f"{G}/{group}", node=node)
            assert (
                api.cluster.url(f"/v3/clusters/{api.cluster.cluster_id}/consumer-groups/{group}", node=node)
                == (described.body["metadata"]["self"])
            ), "links begin where the caller asked"
            assert await api.committed(group, node=node) == {("t", 0): 1, ("t", 2): 3}
            lags = (await api("GET", f"{G}/{group}/lags", node=node)).body["data"]
            assert [
                (one["partition_id"], one["current_offset"], one["log_end_offset"], one["lag"]) for one in lags
            ] == [(0, 1, 2, 1), (2, 3, 4, 1)]
            summary = (await api("GET", f"{G}/{group}/lag-summary", node=node)).body
            assert (summary["total_lag"], summary["max_lag"], summary["max_lag_topic_name"]) == (2, 1, "t")
    assert (await api("GET", f"{G}/g0/lags/t/partitions/2")).body["lag"] == 1
    missing = await api("GET", f"{G}/g0/lags/t/partitions/1")
    assert (missing.status, missing.body["error_code"]) == (404, 40402)
    assert (await api("DELETE", f"{G}/g0", node=2)).status == 204
    gone = await api("DELETE", f"{G}/g0", node=3)
    assert (gone.status, gone.body["error_code"]) == (404, 40405)
    assert [one["consumer_group_id"] for one in (await api("GET", G, node=3)).body["data"]] == groups[1:]


async def test_pages_have_every_group_of_every_coordinator_once(api):
    await api.ready("t", 1)
    groups = sorted(["a b", "a&limit=1", "a+b", "a/b", "grüße", "100%", *(f"g{number}" for number in range(6))])
    for group in groups:
        assert (await api.commit(quote(group, safe=""), {("t", 0): 0})).status == 200
    assert len({api.coordinator(group) for group in groups}) > 1

    async def pages(query):
        found, path = [], f"{G}?{query}"
        while path and len(found) <= len(groups):
            body = (await api("GET", path, node=len(found) % 3 + 1)).body
            found.append([one["consumer_group_id"] for one in body["data"]])
            path = body["metadata"]["next"] and body["metadata"]["next"][body["metadata"]["next"].index("/v3/") :]
        return found

    assert await pages("") == await pages("limit=12") == [groups]
    assert await pages("limit=1") == [[group] for group in groups]
    assert await pages("limit=5&state=empty") == [groups[:5], groups[5:10], groups[10:]]
    assert await pages("limit=5&after=g4x") == [["g5", "grüße"]], "the last group of a page may be gone"
    assert await pages("limit=5&state=stable") == [[]]
    assert (await api("GET", f"{G}?limit=0")).status == 400
