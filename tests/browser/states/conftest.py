"""These tests expect whole pages to be healthy and to list what the test has made, so each file has its own cluster."""

import itertools

import pytest

from tests.browser.conftest import SETTINGS
from tests.faults.harness.cluster import Cluster

NUMBERS = itertools.count(100)


@pytest.fixture
def name():
    """A new name for the test's topic, group or subject."""
    return f"own{next(NUMBERS)}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("console"), 3, SETTINGS)
    yield made
    made.close()
