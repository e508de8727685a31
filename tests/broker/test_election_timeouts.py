"""A node starts with every allowed election timeout, although pysyncobj's constructor asserts rules of its own."""

import pytest

from tests.clusters import RealCluster, create


@pytest.mark.parametrize("timeout_ms", [100, 60_000])
async def test_a_node_serves_with_the_shortest_and_the_longest_election_timeout(tmp_path, timeout_ms):
    settings = [f"controller.quorum.election.timeout.ms={timeout_ms}"]
    async with RealCluster(tmp_path, settings=settings) as cluster:
        node = cluster.nodes[0].node
        assert node.config.quorum_election_timeout_ms == timeout_ms
        assert await create(node, "t") in node.image.topics
