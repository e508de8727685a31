"""Clusters that end with their test, seeds that are printed, and logs that are shown when a test fails."""

import fcntl
import os
import random
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest

from tests.faults.harness.cluster import Cluster
from tests.faults.harness.upgrades import LAST_METADATA_VERSION, LAST_RELEASE, SNAPSHOT_ENTRIES, Release, unpack

Form = Callable[..., Cluster]
CLUSTERS = pytest.StashKey[list[Cluster]]()


@pytest.fixture
def form(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Form]:
    """`form(nodes, *settings, directory=..., secure=...)`: a running cluster, killed when the test is over."""
    clusters = request.node.stash[CLUSTERS] = []

    def make(nodes: int, *settings: str, directory: Path | None = None, secure: bool = False) -> Cluster:
        cluster = Cluster(directory or tmp_path / f"cluster-{len(clusters)}", nodes, settings, secure=secure)
        clusters.append(cluster)
        return cluster

    yield make
    for cluster in clusters:
        cluster.close()


@pytest.fixture
def older(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Release:
    """The last release. All tests of a run share its files, so that it is unpacked and compiled only once."""
    own_folder = tmp_path_factory.getbasetemp()
    run_folder = own_folder if worker_id == "master" else own_folder.parent
    folder = run_folder / "last-release"
    with (run_folder / "last-release.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            unfinished = tmp_path_factory.mktemp("last-release")
            unpack(LAST_RELEASE, unfinished)
            make_snapshots_frequent(unfinished)
            unfinished.rename(folder)
    return Release(str(folder), LAST_METADATA_VERSION)


def make_snapshots_frequent(sources: Path) -> None:
    config = sources / "kraft/quorum_config.py"
    text = config.read_text()
    assert "snapshot_entries: int = 5_000" in text
    config.write_text(text.replace("snapshot_entries: int = 5_000", f"snapshot_entries: int = {SNAPSHOT_ENTRIES}"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the last log lines of every node to a failure; the whole logs stay in the test's folder."""
    report = yield
    if report.failed:
        report.sections += [("nodes' logs", cluster.logs()) for cluster in item.stash.get(CLUSTERS, [])]
    return report


@pytest.fixture
def chance() -> random.Random:
    """Seeded by KRAFT_TEST_SEED if set; pytest shows the seed with a failure."""
    seed = int(os.environ.get("KRAFT_TEST_SEED") or random.randrange(2**32))
    print(f"KRAFT_TEST_SEED={seed}")  # noqa: T201 - shown by pytest with the failure
    return random.Random(seed)
