"""Fixtures that give tests a Kafka cluster; docs/guides/testing.md explains them.

pytest loads this module in every project where Kraft is installed. So it imports nothing until a test asks for a
cluster.
"""

import inspect
import re
import sys
from collections.abc import Callable, Generator, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

if TYPE_CHECKING:
    from _pytest.fixtures import SubRequest

    from kraft_log import Client
    from kraft_log.testing import Cluster, Setting

    ClusterOf = Callable[["_Wanted"], Cluster]


class _Wanted(NamedTuple):
    """The cluster that a test wants; `settings` are sorted by key."""

    nodes: int = 1
    settings: "tuple[tuple[str, Setting], ...]" = ()


_WANTED = pytest.StashKey[_Wanted]()
"""Of the running test."""
_TEST = pytest.StashKey[pytest.Item]()
_CLUSTERS = pytest.StashKey[list[object]]()
"""The values of the fixtures named `kraft_cluster` that are set up, the latest last. A project may define its own."""
_PARAMETERS = pytest.StashKey[dict[_Wanted, _Wanted]]()
_END_CHOICE = pytest.StashKey["Callable[[], None]"]()
"""Makes pytest set up `kraft_cluster` again, if no parameter has chosen its value."""

_IS_OLD_PLUGGY = "wrapper" not in inspect.signature(pytest.hookimpl).parameters
"""Debian 12 has pluggy 1.0. It has only the old kind of hook wrapper, whose `yield` returns an outcome."""
_WRAPPER: dict[str, Any] = {"hookwrapper" if _IS_OLD_PLUGGY else "wrapper": True}


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", "kraft(nodes=1, settings={}): the nodes of this test's kraft_cluster.")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Choose the cluster of a marked test. As a parameter, since fixtures of wider scopes may use the cluster too."""
    if "kraft_cluster" not in metafunc.fixturenames:
        return
    if (marker := metafunc.definition.get_closest_marker("kraft")) is not None:
        wanted = _wanted(marker)
        name = "-".join([f"{wanted.nodes}-nodes", *(f"{key}={value}" for key, value in wanted.settings)])
        # One object for equal wishes, so that pytest shares the fixture however it compares parameters.
        wanted = metafunc.config.stash.setdefault(_PARAMETERS, {}).setdefault(wanted, wanted)
        metafunc.parametrize("kraft_cluster", [wanted], indirect=True, scope="session", ids=[name])


def _wanted(marker: pytest.Mark) -> _Wanted:
    nodes = marker.kwargs.get("nodes", 1)
    settings = marker.kwargs.get("settings", {})
    is_valid = isinstance(settings, Mapping) and all(
        isinstance(key, str) and isinstance(value, str | int | float) for key, value in settings.items()
    )
    if (
        marker.args
        or marker.kwargs.keys() - {"nodes", "settings"}
        or not (is_valid and type(nodes) is int and nodes > 0)
    ):
        raise pytest.Collector.CollectError(
            'expected @pytest.mark.kraft(nodes=3) from 1 on, settings={"num.partitions": 6}, or both'
        )
    return _Wanted(nodes, tuple(sorted(settings.items())))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Choose the cluster where pytest has no parameters: in `unittest.TestCase`, and for `getfixturevalue`."""
    stash = item.config.stash
    marker = item.get_closest_marker("kraft")
    wanted = _Wanted() if marker is None else _wanted(marker)
    if wanted != stash.get(_WANTED, _Wanted()) and _END_CHOICE in stash:
        stash[_END_CHOICE]()
        del stash[_END_CHOICE]
    stash[_WANTED] = wanted
    stash[_TEST] = item
    if "kraft_log.tasks" in sys.modules:
        # The cluster is set up first, because an earlier fixture would declare or enqueue in the developer's cluster.
        getattr(item, "fixturenames", []).sort(key=lambda name: name != "kraft_cluster")


@pytest.hookimpl(None, **_WRAPPER)
def pytest_fixture_setup(
    fixturedef: "pytest.FixtureDef[object]", request: "SubRequest"
) -> Generator[None, Any, object]:
    """Note how to end the plugin's `kraft_cluster`, and redirect clients to any fixture with that name."""
    if fixturedef.argname != "kraft_cluster":
        return (yield)
    from kraft_log.core.access import redirection  # noqa: PLC0415 - see the module

    stash = request.config.stash
    if "_kraft_clusters" in fixturedef.argnames:  # its processes keep running when it ends
        stash[_END_CHOICE] = lambda: None if hasattr(request, "param") else fixturedef.finish(request)
    if _CLUSTERS not in stash:
        former = redirection.find_test_servers  # a test may run pytest in its own process
        stash[_CLUSTERS] = []
        redirection.find_test_servers = lambda: _test_servers(stash)
        request.config.add_cleanup(lambda: setattr(redirection, "find_test_servers", former))
    cluster = (yield).get_result() if _IS_OLD_PLUGGY else (yield)
    stash[_CLUSTERS].append(cluster)
    request.addfinalizer(lambda: stash[_CLUSTERS].remove(cluster))
    return cluster


def _test_servers(stash: pytest.Stash) -> str | None:
    """Return the HTTP listeners of the running test's `kraft_cluster`, or None if the test does not use one."""
    item = stash.get(_TEST, None)
    clusters = stash[_CLUSTERS][-1:]
    # Only the request knows the fixtures of `getfixturevalue`. Between two tests, the former test still counts.
    if not clusters or "kraft_cluster" not in getattr(getattr(item, "_request", None) or item, "fixturenames", ()):
        return None
    values = getattr(item, "funcargs", None) or {}
    return getattr(values.get("kraft_cluster", clusters[0]), "http_servers", None)


@pytest.hookimpl(None, tryfirst=True, **_WRAPPER)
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
    if (testing := sys.modules.get("kraft_log.testing")) is not None:
        testing.mend_all()


@pytest.fixture(scope="session")
def _kraft_clusters() -> "Iterator[ClusterOf]":
    """Return the cluster with these nodes and settings, started when it is first asked for."""
    from contextlib import ExitStack  # noqa: PLC0415 - see the module

    from kraft_log.testing import ClusterError, cluster  # noqa: PLC0415 - see the module

    made: dict[_Wanted, Cluster] = {}
    with ExitStack() as clusters:

        def cluster_of(wanted: _Wanted) -> "Cluster":
            if wanted not in made:
                try:
                    made[wanted] = clusters.enter_context(cluster(wanted.nodes, settings=dict(wanted.settings)))
                except ClusterError as error:  # its message says it all, and a traceback would bury it
                    raise pytest.fail.Exception(f"kraft: {error}", pytrace=False) from None
            return made[wanted]

        yield cluster_of


@pytest.fixture(scope="session")
def kraft_cluster(request: pytest.FixtureRequest, _kraft_clusters: "ClusterOf") -> "Cluster":
    """A Kafka cluster, shared by all tests of this process with the same mark: `@pytest.mark.kraft(nodes=3)`."""
    wanted = getattr(request, "param", request.config.stash.get(_WANTED, _Wanted()))
    return _kraft_clusters(_Wanted(wanted) if isinstance(wanted, int) else wanted)  # a number: an indirect parameter


@pytest.fixture(scope="session")
def bootstrap_servers(kraft_cluster: "Cluster") -> str:
    """`host:port,...` of the cluster's Kafka listeners."""
    return kraft_cluster.bootstrap_servers


@pytest.fixture(scope="session")
def http_url(kraft_cluster: "Cluster") -> str:
    """`http://host:port` of the cluster's HTTP API."""
    return kraft_cluster.http_url


@pytest.fixture(scope="session")
def schema_registry_url(kraft_cluster: "Cluster") -> str:
    """What serializers take as `schema.registry.url`: the registry is part of the HTTP API."""
    return kraft_cluster.http_url


@pytest.fixture
def kraft_topic(request: pytest.FixtureRequest, kraft_cluster: "Cluster") -> Iterator[str]:
    """The name of an empty topic for this test alone, with one partition."""
    from uuid import uuid4  # noqa: PLC0415 - see the module

    test = re.sub(r"[^A-Za-z0-9_.-]+", "-", request.node.name)[:80]
    name = kraft_cluster.create_topic(f"{test}-{uuid4().hex[:8]}")
    yield name
    kraft_cluster.delete_topic(name)


@pytest.fixture
def kraft_client(kraft_cluster: "Cluster") -> "Iterator[Client]":
    """A `kraft_log.Client` of the cluster, for this test alone."""
    with kraft_cluster.client() as client:
        yield client
