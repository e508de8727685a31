"""An operator who does only what the nodes and the manual advise, until the cluster is well.

The advice is read from the last words of a node that has ended, and from the reasons of readiness and health.
"""

import contextlib
import re
import shlex
import subprocess
import time
from collections import Counter
from pathlib import Path

from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import KRAFT, OPERATION_S, Cluster, Node
from tests.faults.operator.backups import stop

WELL_S = 120.0
POLL_INTERVAL_S = 0.5
ADVICE_DELAY_S = 3.0
"""Advice is followed when it has stood for so long."""
COMMAND = re.compile(r"kraft (quorum recover|partition transfer-leader (?:[\w.-]+ )?--unclean)")
CHECKPOINT = re.compile(r"stop this node, delete (\S+-checkpoint), and start it")
LOST_END = re.compile(r"If no other replica takes over, `kraft (partition repair \S+)`")
MOVES_METADATA = re.compile(r"\bmove\b.*--format|journal.*damaged|damaged.*journal", re.IGNORECASE)


def reasons_of(node: Node) -> list[str]:
    """What the node says against its readiness and the cluster's health."""
    with contextlib.suppress(NotSentError, DoubtfulError), node.client(timeout_s=5) as client:
        answers = [client.get(path) for path in ("/readyz", "/v3/clusters/-/health")]
        bodies = [answer.json() for answer in answers]
        reasons = [reason for body in bodies for reason in body.get("reasons", ())]
        return reasons or [str(body) for answer, body in zip(answers, bodies, strict=True) if answer.status != 200]
    return ["no answer"]


class Operator:
    """`steps` counts what the operator did."""

    def __init__(self, cluster: Cluster) -> None:
        self.steps: Counter[str] = Counter()
        self._cluster = cluster
        self._first_seen_s: dict[str, float] = {}

    def bring_up(self) -> None:
        """Follow the advice until every node calls the cluster well; all nodes have been started before."""
        deadline_s = time.monotonic() + WELL_S
        nodes = list(self._cluster.nodes.values())
        # At every start, nodes advise a recovery until they have elected a leader. Forget what an earlier start
        # advised, so that two such moments don't count as advice that has lasted.
        self._first_seen_s.clear()
        while True:
            for node in nodes:
                if not node.is_running():
                    self._start_as_advised(node)
            reasons = {node: reasons_of(node) for node in nodes}
            if not any(reasons.values()):
                return
            said = {node.node_id: found for node, found in reasons.items()}
            assert time.monotonic() < deadline_s, f"not well after {dict(self.steps)}, and no advice helps: {said}"
            for node, found in reasons.items():
                self._follow(node, " ".join(found))
            time.sleep(POLL_INTERVAL_S)  # sleeps: the state of other processes

    def _start_as_advised(self, node: Node) -> None:
        last_words = node.log_tail().rpartition("\n")[2]
        moves = MOVES_METADATA.search(last_words)
        assert moves or "--format" in last_words, f"node {node.node_id} has ended without advice:\n{node.log_tail()}"
        self._format(node, moves_metadata=bool(moves))

    def _format(self, node: Node, *, moves_metadata: bool) -> None:
        step = "metadata moved away, and --format" if moves_metadata else "--format"
        self.steps[step] += 1
        assert self.steps[step] <= 2 * len(self._cluster.nodes), f"{step} does not help:\n{node.log_tail()}"
        if moves_metadata:
            (node.directory / "metadata").rename(node.directory / f"metadata.old-{self.steps[step]}")
        node.start("--format")

    def _follow(self, node: Node, text: str) -> None:
        if (command := COMMAND.search(text)) and self._has_stood(command[1]):
            self._type(node, command[1], "kraft quorum recover" if "recover" in command[1] else "an unclean election")
        elif (repair := LOST_END.search(text)) and self._has_stood(repair[1]):
            self._type(node, f"{repair[1]} --accept-loss", "a lost end accepted")
        elif (checkpoint := CHECKPOINT.search(text)) and self._has_stood(checkpoint[0]):
            stop(node)
            Path(node.directory, checkpoint[1]).unlink()
            node.start()
            self.steps["recovery points deleted"] += 1
        elif not command and MOVES_METADATA.search(text) and self._has_stood(f"move {node.node_id}"):
            stop(node)
            self._format(node, moves_metadata=True)

    def _type(self, node: Node, command: str, step: str) -> None:
        words = [str(KRAFT), "-b", f"{node.host}:{node.port}", "--yes", *shlex.split(command)]
        ended = subprocess.run(words, capture_output=True, text=True, check=False, timeout=OPERATION_S + 15)
        self.steps[step if ended.returncode == 0 else f"{step} (exit code {ended.returncode})"] += 1

    def _has_stood(self, advice: str) -> bool:
        if time.monotonic() - self._first_seen_s.setdefault(advice, time.monotonic()) < ADVICE_DELAY_S:
            return False
        del self._first_seen_s[advice]
        return True
