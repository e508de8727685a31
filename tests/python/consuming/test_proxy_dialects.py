"""The Python clients and `kraft consume` keep Kraft's rules of commits under the dialect of every REST proxy."""

import subprocess
import sys

import pytest

from kraft_log.testing import cluster
from tests.python.harness.both_clients import take, values

DIALECTS = ("confluent", "karapace", "strimzi", "pandaproxy")


@pytest.mark.long
@pytest.mark.parametrize("dialect", DIALECTS)
def test_a_group_continues_at_its_first_unfinished_record_under_each_dialect(connect, dialect):
    with cluster(settings={"http.proxy.dialect": dialect}) as nodes:
        kraft = connect(nodes.http_servers)
        kraft.api.create_topic({"topic_name": "t", "partitions_count": 1})
        kraft.send_many("t", list("abcde"))
        with kraft.consume("t", group="g") as records:
            assert values(take(records, 2)) == ["a", "b"]
        command = [sys.executable, "-m", "kraft_bundle", "-b", nodes.http_url, "consume", "t", "-g", "g", "-n", "1"]
        assert subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout == "c\n"
        with kraft.consume("t", group="g") as records:
            assert next(records).text == "d"
