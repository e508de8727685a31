"""Fixtures that give tests a Kafka cluster; docs/testing.md explains them.

pytest loads this module in every project where Kraft is installed. So it imports nothing until a test asks for a
cluster.
"""

import re
import sys
from collections.abc import Callable, Generator, Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from _pytest.fixtures import SubRequest

    from kraft_bundle.testing import Cluster

    ClusterOfSize = Callable[[int], Cluster]

_SIZE = pytest.StashKey[int]()
"""The number of nodes that the running test wants."""
_END_CHOICE = pytest.StashKey["Callable[[], None]"]()
"""Makes pytest set up `kraft_cluster` again, if no parameter has chosen its value."""


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", "kraft(nodes): the number of nodes of this test's kraft_cluster; 1 without it.")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Choose the cluster of a marked test. As a parameter, since fixtures of wider scopes may use the cluster too."""
    if "kraft_cluster" not in metafunc.fixturenames:
        return
    if (marker := metafunc.definition.get_closest_marker("kraft")) is not None:
        size = _size(marker)
        metafunc.parametrize("kraft_cluster", [size], indirect=True, scope="session", ids=[f"{size}-nodes"])


def _size(marker: pytest.Mark) -> int:
    size = marker.kwargs.get("nodes")
    if marker.args or set(marker.kwargs) != {"nodes"} or not isinstance(size, int) or size < 1:
        raise pytest.Collector.CollectError("expected @pytest.mark.kraft(nodes=3), with any number from 1 on")
    return size


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Choose the cluster where pytest has no parameters: in `unittest.TestCase`, and for `getfixturevalue`."""
    stash, marker = item.config.stash, item.get_closest_marker("kraft")
    size = 1 if marker is None else _size(marker)
    if size != stash.get(_SIZE, 1) and _END_CHOICE in stash:
        stash[_END_CHOICE]()
        del stash[_END_CHOICE]
    stash[_SIZE] = size


def pytest_fixture_setup(fixturedef: "pytest.FixtureDef[object]", request: "SubRequest") -> None:
    """Note how to end the plugin's `kraft_cluster`; its processes go on."""
    if fixturedef.argname == "kraft_cluster" and "_kraft_clusters" in fixturedef.argnames:
        request.config.stash[_END_CHOICE] = lambda: None if hasattr(request, "param") else fixturedef.finish(request)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_teardown() -> Generator[None, object, object]:
    """Undo what a test broke, before fixtures close their clients, and what these fixtures broke."""
    try:
        _mend()
    finally:
        try:
            result = yield
        finally:
            _mend()
    return result


def _mend() -> None:
    if (testing := sys.modules.get("kraft_bundle.testing")) is not None:
        testing.mend_all()


@pytest.fixture(scope="session")
def _kraft_clusters() -> "Iterator[ClusterOfSize]":
    """Return the cluster with so many nodes, started when it is first asked for."""
    from contextlib import ExitStack  # noqa: PLC0415 - see the module

    from kraft_bundle.testing import cluster  # noqa: PLC0415 - see the module

    made: dict[int, Cluster] = {}
    with ExitStack() as clusters:

        def of_size(size: int) -> "Cluster":
            if size not in made:
                made[size] = clusters.enter_context(cluster(size))
            return made[size]

        yield of_size


@pytest.fixture(scope="session")
def kraft_cluster(request: pytest.FixtureRequest, _kraft_clusters: "ClusterOfSize") -> "Cluster":
    """A Kafka cluster, shared by all tests of this process that want as many nodes: `@pytest.mark.kraft(nodes=3)`."""
    return _kraft_clusters(getattr(request, "param", request.config.stash.get(_SIZE, 1)))


@pytest.fixture(scope="session")
def bootstrap_servers(kraft_cluster: "Cluster") -> str:
    """`host:port,...` of the cluster's Kafka listeners."""
    return kraft_cluster.bootstrap_servers


@pytest.fixture(scope="session")
def http_url(kraft_cluster: "Cluster") -> str:
    """`http://host:port` of the cluster's HTTP API."""
    return kraft_cluster.http_url


@pytest.fixture
def kraft_topic(request: pytest.FixtureRequest, kraft_cluster: "Cluster") -> Iterator[str]:
    """The name of an empty topic for this test alone, with one partition."""
    from uuid import uuid4  # noqa: PLC0415 - see the module

    test = re.sub(r"[^A-Za-z0-9_.-]+", "-", request.node.name)[:80]
    name = kraft_cluster.create_topic(f"{test}-{uuid4().hex[:8]}")
    yield name
    kraft_cluster.delete_topic(name)
