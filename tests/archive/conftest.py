"""An empty store of each kind."""

import pytest

from archive.opening import open_store
from archive.store_url import parse_store_url
from tests.archive.stores import seaweed, store_url

__all__ = ["seaweed", "store_url"]


@pytest.fixture
def store(store_url):
    return open_store(parse_store_url(store_url))
