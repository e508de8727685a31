"""A test that asks for `connect` or `kraft` runs once with each client, against the plugin's real nodes."""

import pytest

from tests.python.harness.both_clients import LossyProxy, clients_of_kind


@pytest.fixture(params=["blocking", "async"])
def connect(request):
    with clients_of_kind(request.param) as connect:
        yield connect


@pytest.fixture
def kraft(connect, kraft_cluster):
    return connect(kraft_cluster.http_servers)


@pytest.fixture
def topic(kraft_topic):
    """Also a name for the test's group."""
    return kraft_topic


@pytest.fixture
def proxy(kraft_cluster):
    proxy = LossyProxy(int(kraft_cluster.http_url.rpartition(":")[2]))
    yield proxy
    proxy.close()
