"""A local `kraft status` does not take a busy node for one that is not ready (L9)."""

import json
import os
import signal
import threading

import pytest


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.usefixtures("fake_nodes")
def test_status_waits_for_a_node_that_needs_over_a_second(kraft):
    (node,) = json.loads(kraft("up", "--any-port", "--format", "json").out)["nodes"]
    os.kill(node["pid"], signal.SIGSTOP)
    (resuming := threading.Timer(1.3, os.kill, (node["pid"], signal.SIGCONT))).start()
    ended = kraft("status", "--data-dir", "kraft-data", "--timeout", "30s")
    resuming.join()
    assert "1 of 1 node ready" in ended.out
