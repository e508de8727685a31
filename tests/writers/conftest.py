"""One cluster for the tests of a file, whose cleaner and retention run every second."""

import pytest

from tests.writers.harness.nodes import Nodes


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("writers"))
    storage = [f"remote.storage.url={nodes.folder / 'remote'}", "log.remote.storage.enable=false"]
    try:
        nodes.start(3, *storage, "log.cleaner.backoff.ms=1000", "log.retention.check.interval.ms=1000")
        yield nodes
    finally:
        nodes.run("down")


@pytest.fixture
def nodes(cluster):
    yield cluster
    cluster.check_for_bugs()
