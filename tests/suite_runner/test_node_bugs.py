"""A node's bug fails the test in which it happens, wherever that node runs (L11)."""

import re

import pytest

from tests.suite_runner.small_project import SmallProject

TESTS = """
    import asyncio
    import errno
    from urllib.request import urlopen

    import pytest

    from kraft_log.testing import cluster
    from tests.clusters import RealCluster
    from tests.simulation.exceptions.clients import HttpClient
    from tests.simulation.exceptions.world import simulated_world

    ROUTE = "/v3/clusters/-/topics/t/partitions/0/records"
    PLANTING = "import api.http.reads.partition_records as reads; reads.fetch_batches = None"


    def with_node(folder, act):
        async def run():
            async with RealCluster(folder) as nodes:
                act(nodes.running_nodes[0])
                await asyncio.sleep(0)

        asyncio.run(run())


    @pytest.fixture
    def failing_at_teardown(tmp_path):
        yield
        with_node(tmp_path, lambda node: node.fail(KeyError()))


    def test_bad_request_in_this_process(tmp_path):
        with_node(tmp_path, lambda node: node.tasks.on_client_bug(KeyError()))


    def test_bad_callback_in_this_process(tmp_path):
        with_node(tmp_path, lambda node: node.loop.call_soon(node.replica, [], 0))


    def test_bad_teardown(failing_at_teardown):
        pass


    def test_bad_simulated_node_that_survives(monkeypatch):
        monkeypatch.setattr("api.http.reads.partition_records.fetch_batches", None)
        with simulated_world(1) as world:
            world.run(world.begin())
            world.run(HttpClient(world)._exchange(f"GET {ROUTE} HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n".encode()))


    @pytest.fixture(scope="module")
    def shared_process(tmp_path_factory):
        folder = tmp_path_factory.mktemp("planting")
        (folder / "sitecustomize.py").write_text(PLANTING)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PYTHONPATH", str(folder), prepend=":")
            patch.setenv("STOP_KRAFT_AT_ANY_BUG", "no")
            with cluster(1) as nodes:
                nodes.create_topic("t")
                yield nodes


    def test_good_before_the_shared_process_fails(shared_process):
        pass


    def test_bad_shared_process(shared_process):
        with pytest.raises(OSError, match="500") as refused:
            urlopen(shared_process.http_url + ROUTE)
        refused.value.close()


    def test_good_after_the_shared_process_has_failed(shared_process):
        pass


    def test_good_full_disk(tmp_path):
        with_node(tmp_path, lambda node: node.fail(OSError(errno.ENOSPC, "full")))


    @pytest.mark.plants_bug
    def test_good_planted(tmp_path):
        with_node(tmp_path, lambda node: node.fail(KeyError()))
"""


@pytest.mark.ci
def test_a_bug_fails_its_own_test_unless_that_test_plants_it(tmp_path):
    project = SmallProject(tmp_path, "tests.node_bugs")
    project.write("test_nodes.py", TESTS)
    _, output = project.run("-rfE")
    failed = re.findall(r"(?m)^(?:FAILED|ERROR) test_nodes.py::(\w+)", output)
    assert sorted(failed) == sorted(re.findall(r"def (test_bad\w+)", TESTS)), output
    assert len(re.findall(r"(?m)^(?:A node|Node 1) has met a bug:", output)) == len(failed), output
    assert "5 passed" in output  # with the body of the test whose teardown fails
