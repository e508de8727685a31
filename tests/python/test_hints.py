"""A method or a keyword of another library fails with the name that this client uses."""

import inspect
from operator import attrgetter

import pytest

from kraft_log import AsyncClient
from kraft_log._hints import CLIENT_METHODS
from kraft_log.tasks import Queue
from tests.cli.harness.closed_port import closed_port


@pytest.fixture
def client(connect):
    return connect(f"127.0.0.1:{closed_port()}")


def test_method_of_another_library_names_a_method_that_exists(client):
    with pytest.raises(AttributeError, match=r"'transaction': use \.atomic\(\)"):
        client.transaction()
    with pytest.raises(AttributeError, match=r"has no attribute 'xyzzy'$"):
        client.xyzzy()
    for call in CLIENT_METHODS:
        assert callable(attrgetter(call.partition("(")[0])(client))


def test_unknown_keyword_lists_the_right_ones(connect, client):
    with pytest.raises(TypeError, match="'bootstrap_servers': it takes servers, user,"):
        connect(bootstrap_servers="a")
    with pytest.raises(TypeError, match=r"it takes name, partitions, replicas, configs, exist_ok$"):
        client.create_topic("a", replication_factor=1)
    with pytest.raises(TypeError, match="'group_id': it takes topics, group,"):
        client.consume("a", group_id="b")
    assert inspect.iscoroutinefunction(AsyncClient.create_topic)


def test_celerys_method_names_the_way_to_enqueue():
    task = Queue("hints").task(name="remind")(lambda: None)
    with pytest.raises(AttributeError, match=r"use \.using\(delay_s=\.\.\.\)\.enqueue"):
        task.apply_async()
    assert callable(task.using(delay_s=1).enqueue)
