"""A Kafka cluster for tests, in processes of its own:

    from kraft_bundle.testing import cluster

    with cluster(nodes=3) as kraft:
        producer = KafkaProducer(bootstrap_servers=kraft.bootstrap_servers)

It ends with the `with` block, and also when this process is killed. Nothing of it is written to a disk for good. With
pytest use the fixture `kraft_cluster`. This module imports nothing but the standard library.
"""

import itertools
import json
import os
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple

__all__ = ["Cluster", "ClusterError", "Node", "cluster", "mend_all"]

Setting = str | int | float | bool

END_TIMEOUT_S: Final = 10.0
REQUEST_TIMEOUT_S: Final = 30.0
WHERE_PYTHON_LOOKS: Final = frozenset({"PYTHONHOME", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "PYTHONUSERBASE"})
"""Other variables for Python are about the tests, such as warnings as errors, or would slow the nodes down."""
ABOUT_OTHERS: Final = ("KAFKA_", "KRAFT_", "PYTHON", "COV_CORE_", "COVERAGE_")
"""Variables of the application under test, which nodes would take for their settings, and of its tools."""


class ClusterError(Exception):
    """The cluster could not start, or could not do what a test asked for."""


class Node(NamedTuple):
    """One node, and where clients reach it."""

    node_id: int
    """From 1 on."""
    kafka: str
    """`host:port` of its Kafka listener."""
    http_url: str
    """`http://host:port` of its HTTP API."""


class Cluster:
    """A running cluster. Its faults last until they are undone or `mend` is called."""

    nodes: Sequence[Node]
    bootstrap_servers: str
    """`host:port,...` of all Kafka listeners."""
    http_url: str
    """`http://host:port` of the HTTP API of node 1; every node takes every request."""
    data_directory: Path
    """Has the nodes' logs, `node-1/kraft.log`, until the cluster ends."""

    def __init__(self, process: "subprocess.Popen[str]", description: Mapping[str, Any]) -> None:
        """Used by `cluster`."""
        self.nodes = tuple(Node(one["node_id"], one["kafka"], one["http"]) for one in description["nodes"])
        self.bootstrap_servers = description["bootstrap_servers"]
        self.http_url = description["http_url"]
        self.data_directory = Path(description["data_dir"])
        self._process = process
        self._owner = os.getpid()
        self._lock = threading.Lock()
        self._orders = itertools.count(1)
        self._unreachable: set[int] = set()
        self._has_faults = False

    def __repr__(self) -> str:
        return f"<Cluster {self.bootstrap_servers}>"

    # -- faults

    def kill(self, node: int) -> None:
        """End a node without warning, as a power cut does. Other nodes lead its partitions after a few seconds."""
        self._order("kill", node=node)
        self._unreachable.add(node)

    def start(self, node: int) -> None:
        """Start a killed node, with the data that it had, and wait until it is in service."""
        self._order("start", node=node)
        self._unreachable.discard(node)

    def pause(self, node: int) -> None:
        """Freeze a node: it keeps its connections and answers nothing."""
        self._order("pause", node=node)
        self._unreachable.add(node)

    def resume(self, node: int) -> None:
        """Let a paused node go on, and wait until it is in service."""
        self._order("resume", node=node)
        self._unreachable.discard(node)

    def fail_next(self, api: str, error: str, *, times: int = 1) -> None:
        """Refuse the next requests of an API with an error, whichever node they reach. Nothing else happens.

        `api`: the name of a Kafka API, such as `produce`, `fetch`, `offset_commit` or `join_group`; the first two fail
        over HTTP too. `error`: Kafka's name, such as `NOT_LEADER_OR_FOLLOWER`. A further call for the same API takes
        effect after the earlier ones.
        """
        self._order("fail_next", api=api, error=error, times=times)

    def move_time(self, ahead: timedelta) -> None:
        """Move the nodes' clocks ahead and delete the records whose retention is over by then."""
        self._order("move_time", ms=ahead // timedelta(milliseconds=1))

    def mend(self) -> None:
        """Undo all faults and wait until every node is in service; at once if there is none.

        Raises ClusterError, with the reason, if a node has ended by itself; it runs again then.
        """
        if self._has_faults and os.getpid() == self._owner:
            self._order("mend")
            self._unreachable.clear()
            self._has_faults = False

    def _order(self, name: str, **arguments: object) -> None:
        if os.getpid() != self._owner:
            raise ClusterError("only the process that started the cluster can cause faults, not a fork of it")
        with self._lock:
            self._has_faults = True
            order_id = next(self._orders)
            self._send(json.dumps({"id": order_id, "do": name, **arguments}))
            while (answer := self._receive()).get("id") != order_id:
                pass  # the answer to an order whose test was interrupted, by a timeout for example
        if "error" in answer:
            raise ClusterError(answer["error"])

    def _send(self, line: str) -> None:
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(line + "\n")
            self._process.stdin.flush()
        except (BrokenPipeError, ValueError):  # ValueError: it is closed
            raise self._ended() from None

    def _receive(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise self._ended()
        answer: dict[str, Any] = json.loads(line)
        return answer

    def _ended(self) -> ClusterError:
        self._has_faults = False  # later tests may do without the cluster, and there is nothing left to mend
        return ClusterError("the cluster has ended")

    # -- topics

    def create_topic(
        self, name: str | None = None, *, partitions: int = 1, configs: Mapping[str, Setting] | None = None
    ) -> str:
        """Create a topic that every node knows; returns its name, by default a new one.

        It has as many replicas as the cluster has nodes, up to 3. `configs`: such as `{"retention.ms": 1000}`.
        """
        name = name or f"topic-{uuid.uuid4().hex[:12]}"
        settings = [{"name": key, "value": _text(value)} for key, value in (configs or {}).items()]
        document = {"topic_name": name, "partitions_count": partitions, "configs": settings}
        first, *others = self._reachable()
        status, answer = self._request(first, "POST", "/v3/clusters/-/topics", document)
        if status >= 300:
            raise ClusterError(answer["message"])
        until_s = time.monotonic() + REQUEST_TIMEOUT_S
        for node in others:
            while self._request(node, "GET", f"/v3/clusters/-/topics/{name}")[0] == 404:
                if time.monotonic() > until_s:
                    raise ClusterError(f"node {node.node_id} does not know the new topic {name}")
        return name

    def delete_topic(self, name: str) -> None:
        """Delete a topic, if it is there."""
        status, answer = self._request(self._reachable()[0], "DELETE", f"/v3/clusters/-/topics/{name}")
        if status >= 300 and status != 404:
            raise ClusterError(answer["message"])

    def _reachable(self) -> list[Node]:
        if found := [node for node in self.nodes if node.node_id not in self._unreachable]:
            return found
        raise ClusterError("every node was killed or paused: start or resume one first")

    def _request(self, node: Node, method: str, path: str, document: object = None) -> tuple[int, Any]:
        try:
            return _request(node, method, path, document)
        except OSError as error:
            self._has_faults = True  # `mend` says why, and starts it again
            raise ClusterError(f"node {node.node_id} does not answer at {node.http_url}: {error}") from None

    # -- the end

    def close(self) -> None:
        """End the nodes and delete their data. A forked copy of this process leaves them alone."""
        if os.getpid() == self._owner:
            _end(self._process)
            if self._process.returncode != 0:  # it was killed, and has deleted nothing
                import shutil  # noqa: PLC0415 - slow to import

                shutil.rmtree(self.data_directory, ignore_errors=True)

    def _release_input(self) -> None:
        """In a fork: give up this copy of the cluster's input, which would keep it running after its owner."""
        assert self._process.stdin is not None
        if not self._process.stdin.closed:
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, self._process.stdin.fileno(), inheritable=False)
            os.close(null)


@contextmanager
def cluster(nodes: int = 1, *, settings: Mapping[str, Setting] | None = None) -> Iterator[Cluster]:
    """Run a cluster for the length of the block; raises ClusterError if it can't start.

    `settings`: for all nodes, such as `{"num.partitions": 3}`; docs/configuration.md lists them.
    """
    made = _start(nodes, settings or {})
    _open.append(made)
    try:
        yield made
    finally:
        _open.remove(made)
        made.close()


_open: Final[list[Cluster]] = []


def _release_inputs() -> None:
    for one in _open:
        one._release_input()  # noqa: SLF001 - not for tests to call


os.register_at_fork(after_in_child=_release_inputs)


def mend_all() -> None:
    """Undo the faults of all clusters that this process has started."""
    for one in _open:
        one.mend()


def _start(nodes: int, settings: Mapping[str, Setting]) -> Cluster:
    options = [word for key, value in settings.items() for word in ("--set", f"{key}={_text(value)}")]
    command = [sys.executable, "-P", "-m", "kraft_bundle", "up", "--ephemeral", "--format", "json", "-n", str(nodes)]
    process = subprocess.Popen(
        [*command, *options],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=_environment(),
        text=True,
        encoding="utf-8",
        start_new_session=True,  # Ctrl-C is for the tests, whose fixtures may still need the cluster
    )
    assert process.stdout is not None
    try:
        if first_line := process.stdout.readline():
            return Cluster(process, json.loads(first_line))
    except BaseException:
        _end(process)
        raise
    raise ClusterError(_end(process).strip().removeprefix("kraft: ") or "the cluster ended without a message")


def _end(process: "subprocess.Popen[str]") -> str:
    """Close the process's input, at which it ends, and wait for that; returns its messages."""
    try:
        return process.communicate(timeout=END_TIMEOUT_S)[1]
    except subprocess.TimeoutExpired:
        process.kill()
        return process.communicate()[1]


def _environment() -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if name in WHERE_PYTHON_LOOKS or not name.startswith(ABOUT_OTHERS)
    }


def _text(value: Setting) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _request(node: Node, method: str, path: str, document: object = None) -> tuple[int, Any]:
    """Status and body. `http.client` takes no proxy from the environment."""
    import http.client  # noqa: PLC0415 - slow to import

    connection = http.client.HTTPConnection(node.http_url.removeprefix("http://"), timeout=REQUEST_TIMEOUT_S)
    try:
        body = None if document is None else json.dumps(document)
        connection.request(method, path, body, {} if body is None else {"Content-Type": "application/json"})
        answer = connection.getresponse()
        content = answer.read()
        return answer.status, json.loads(content) if content else None
    finally:
        connection.close()
