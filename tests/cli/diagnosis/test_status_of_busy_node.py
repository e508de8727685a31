"""A local `kraft status` does not take a busy node for one that is not ready (L9)."""

import json
import os
import signal
import threading

import pytest

from cli.local import readiness


@pytest.mark.ci
@pytest.mark.usefixtures("fake_nodes")
def test_status_waits_for_a_node_that_needs_over_a_second(kraft, monkeypatch):
    (node,) = json.loads(kraft("up", "--any-port", "--format", "json").out)["nodes"]
    ask, timeouts_s = readiness.ask, []
    resuming = threading.Timer(1.3, os.kill, (node["pid"], signal.SIGCONT))

    def freeze_and_ask(asked, timeout_s=readiness.TIMEOUT_S):
        """Freeze the node only now, because a slow start of the command would use up the pause."""
        timeouts_s.append(timeout_s)
        os.kill(node["pid"], signal.SIGSTOP)
        resuming.start()
        return ask(asked, timeout_s)

    with monkeypatch.context() as patch:
        patch.setattr(readiness, "ask", freeze_and_ask)
        ended = kraft("status", "--data-dir", "kraft-data", "--timeout", "30s")
    resuming.join()
    assert timeouts_s == [30]
    assert "1 of 1 node ready" in ended.out
