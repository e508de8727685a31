"""The client's deadlines pass in an application's test that has stopped the time."""

import subprocess
import sys

PROGRAM = """
import sys, freezegun
with freezegun.freeze_time("2020-01-01"):
    from kraft_log import Client
    with Client(sys.argv[1]) as kraft, kraft.consume(sys.argv[2], group=sys.argv[2]) as consumer:
        kraft.send(sys.argv[2], "only")
        print([record.text for record in next(consumer.batches(wait_s=0.05))], consumer.poll(0.05))
"""


def test_a_batch_that_does_not_fill_and_an_empty_poll_return_under_freezegun(kraft_cluster):
    """It runs in its own process, because freezegun changes every module that is loaded."""
    command = [sys.executable, "-c", PROGRAM, kraft_cluster.http_servers, kraft_cluster.create_topic()]
    assert subprocess.check_output(command, text=True, timeout=60) == "['only'] None\n"
