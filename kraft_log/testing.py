"""Starts a real Kraft cluster for tests, in processes of its own.

    from kraft_log.testing import cluster

    with cluster(nodes=3) as kraft:
        producer = KafkaProducer(bootstrap_servers=kraft.bootstrap_servers)

The cluster ends with the `with` block, and also when this process is killed. Its data is temporary. With pytest, use
the fixture `kraft_cluster`. In async tests, use `async_cluster` and `Cluster.aio`, which do not block the event loop.

This needs the server, which the distribution `kraft-log` has and `kraft-log-client` lacks.
"""

import importlib.util
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar

from kraft_log.client import Client, _OpenClient
from kraft_log.core.requests.session import setting_text
from kraft_log.errors import KraftError

__all__ = ["AsyncCluster", "Cluster", "ClusterError", "Node", "async_cluster", "cluster", "mend_all"]

Setting = str | int | float | bool
P = ParamSpec("P")
T = TypeVar("T")

END_TIMEOUT_S: Final = 10.0
REQUEST_TIMEOUT_S: Final = 30.0
POLL_S: Final = 0.002
WHERE_PYTHON_LOOKS: Final = frozenset({"PYTHONHOME", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "PYTHONUSERBASE"})
"""The only PYTHON* variables that the nodes inherit, because they say where Python finds its modules.

The other PYTHON* variables are meant for the tests, such as warnings as errors, or would slow the nodes down.
"""
ABOUT_OTHERS: Final = ("KAFKA_", "KRAFT_", "PYTHON", "COV_CORE_", "COVERAGE_")
"""The prefixes of the environment variables that the nodes do not inherit.

They belong to the application under test or to its tools, and nodes would mistake some for their own settings.
"""


class ClusterError(Exception):
    """The cluster could not start, or could not do what a test asked for."""


class Node(NamedTuple):
    """One node, and where clients reach it."""

    node_id: int
    """The node's id, which methods such as `Cluster.kill` take. The first node has the id 1."""
    kafka: str
    """`host:port` of its Kafka listener."""
    http_url: str
    """`http://host:port` of its HTTP API."""


class _NodeClient(_OpenClient):
    """A client that sends every request to the node that it was given, and does not look for other nodes."""

    _finds_nodes = False


class Cluster:
    """A running cluster for tests, with methods that create topics and cause faults.

    A fault lasts until you undo it, for example with `start` or `resume`, or until `mend` undoes all faults.
    """

    nodes: Sequence[Node]
    bootstrap_servers: str
    """`host:port,...` of all Kafka listeners."""
    http_url: str
    """`http://host:port` of the HTTP API of node 1. Any node can serve any request."""
    http_servers: str
    """`host:port,...` of all HTTP listeners, for `Client` and `AsyncClient`."""
    data_directory: Path
    """The temporary folder with the nodes' data and log files, such as `node-1/kraft.log`. `close` deletes it."""

    def __init__(self, process: "subprocess.Popen[str]", description: Mapping[str, Any]) -> None:
        """Do not create a cluster yourself, but call `cluster` or use the fixture `kraft_cluster`."""
        self.nodes = tuple(Node(node["node_id"], node["kafka"], node["http"]) for node in description["nodes"])
        self.bootstrap_servers = description["bootstrap_servers"]
        self.http_url = description["http_url"]
        self.http_servers = ",".join(node.http_url.removeprefix("http://") for node in self.nodes)
        self.data_directory = Path(description["data_dir"])
        self._process = process
        self._owner = os.getpid()
        self._lock = threading.Lock()
        self._orders = itertools.count(1)
        self._unreachable: set[int] = set()
        self._has_faults = False

    def __repr__(self) -> str:
        return f"<Cluster {self.bootstrap_servers}>"

    def client(self) -> Client:
        """Return a new `Client` for this cluster. You must close it, for example with a `with` block."""
        return _OpenClient(self.http_servers)

    @property
    def aio(self) -> "AsyncCluster":
        """This cluster with coroutines as methods, for async tests, as in `await kraft_cluster.aio.kill(2)`."""
        return AsyncCluster(self)

    # -- faults

    def kill(self, node: int) -> None:
        """Kill a node's process without warning, as in a crash.

        In a cluster of three or more nodes, the other nodes take over its partitions at once.
        """
        self._order("kill", node=node)
        self._unreachable.add(node)

    def start(self, node: int) -> None:
        """Start a killed node, with the data that it had, and wait until it is online."""
        self._order("start", node=node)
        self._unreachable.discard(node)

    def pause(self, node: int) -> None:
        """Freeze a node, so that it keeps its connections open but never responds.

        The other nodes take over its partitions only after `broker.session.timeout.ms`.
        """
        self._order("pause", node=node)
        self._unreachable.add(node)

    def resume(self, node: int) -> None:
        """Resume a paused node, and wait until it is online."""
        self._order("resume", node=node)
        self._unreachable.discard(node)

    def fail_next(self, api: str, error: str, *, times: int = 1) -> None:
        """Fail the next `times` requests of an API with an error, on any node. These requests have no effect.

        `api` is the name of a Kafka API, such as `produce`, `fetch`, `offset_commit` or `join_group`. Errors for
        `produce` and `fetch` also apply to HTTP requests. `error` is Kafka's name of the error, such as
        `NOT_LEADER_OR_FOLLOWER`. Several calls for the same API take effect one after the other.
        """
        self._order("fail_next", api=api, error=error, times=times)

    def move_time(self, ahead: timedelta) -> None:
        """Move the nodes' clocks ahead. Return when expired records are deleted, and due schedules are written."""
        self._order("move_time", ms=ahead // timedelta(milliseconds=1))

    def mend(self) -> None:
        """Undo all faults, and wait until every node is online. It returns at once if there was no fault.

        If a node has ended by itself, it is started again, and ClusterError is raised with the reason for its end.
        """
        if self._has_faults and os.getpid() == self._owner:
            self._order("mend")
            self._unreachable.clear()
            self._has_faults = False

    def _order(self, name: str, **arguments: object) -> None:
        """Send an order to the process of `kraft up --ephemeral`, and wait until it is carried out."""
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
        """Create a topic, wait until every running node knows it, and return its name. By default the name is random.

        The topic has a replica on each node, up to 3. `configs` has its settings, such as `{"retention.ms": 1000}`.
        """
        name = name or f"topic-{uuid.uuid4().hex[:12]}"
        first, *others = self._reachable()
        with self._client(first) as client:
            client.create_topic(name, partitions=partitions, configs=configs)
        until_s = time.monotonic() + REQUEST_TIMEOUT_S
        for node in others:
            with self._client(node) as client:
                while name not in client.api.list_topics_v2():
                    if time.monotonic() > until_s:
                        raise ClusterError(f"node {node.node_id} does not know the new topic {name}")
                    time.sleep(POLL_S)
        return name

    def delete_topic(self, name: str) -> None:
        """Delete a topic, if it is there."""
        with self._client(self._reachable()[0]) as client:
            try:
                client.api.delete_topic(name)
            except KraftError as error:
                if error.status != 404:
                    raise

    def _reachable(self) -> list[Node]:
        if found := [node for node in self.nodes if node.node_id not in self._unreachable]:
            return found
        raise ClusterError("every node was killed or paused: start or resume one first")

    @contextmanager
    def _client(self, node: Node) -> Iterator[Client]:
        """Provide a client that asks only this node, and turn the client's errors into ClusterError."""
        try:
            with _NodeClient(node.http_url, timeout_s=REQUEST_TIMEOUT_S) as client:
                yield client
        except KraftError as error:
            if error.status is not None:
                raise ClusterError(str(error)) from None
            # The node may have ended by itself. The next `mend` then reports the reason, and starts the node again.
            self._has_faults = True
            raise ClusterError(f"node {node.node_id} does not respond at {node.http_url}: {error}") from None

    # -- the end

    def close(self) -> None:
        """End the nodes and delete their data. In a fork of the process that started the cluster, it does nothing."""
        if os.getpid() == self._owner:
            _end(self._process)
            if self._process.returncode != 0:  # it was killed, and has deleted nothing
                import shutil  # noqa: PLC0415 - slow to import

                shutil.rmtree(self.data_directory, ignore_errors=True)

    def _release_input(self) -> None:
        """In a forked child, give up the inherited pipe to the cluster's standard input.

        The cluster ends when that pipe is closed, so the child's copy would keep it running after its owner has ended.
        """
        assert self._process.stdin is not None
        if not self._process.stdin.closed:
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, self._process.stdin.fileno(), inheritable=False)
            os.close(null)


class AsyncCluster:
    """The methods of `Cluster` as coroutines, except `client` and `close`.

    They wait in a thread, so that clients in the event loop keep running.
    """

    def __init__(self, blocking: Cluster) -> None:
        """Do not create this object yourself, but use `async_cluster` or `Cluster.aio`."""
        self.nodes = blocking.nodes
        self.bootstrap_servers = blocking.bootstrap_servers
        self.http_url = blocking.http_url
        self.http_servers = blocking.http_servers
        self.data_directory = blocking.data_directory
        self.kill = _in_thread(blocking.kill)
        self.start = _in_thread(blocking.start)
        self.pause = _in_thread(blocking.pause)
        self.resume = _in_thread(blocking.resume)
        self.fail_next = _in_thread(blocking.fail_next)
        self.move_time = _in_thread(blocking.move_time)
        self.mend = _in_thread(blocking.mend)
        self.create_topic = _in_thread(blocking.create_topic)
        self.delete_topic = _in_thread(blocking.delete_topic)


def _in_thread(function: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    import asyncio  # noqa: PLC0415 - slow to import, and an async test has it already

    return lambda *arguments, **keywords: asyncio.to_thread(function, *arguments, **keywords)


@asynccontextmanager
async def async_cluster(
    nodes: int = 1, *, settings: Mapping[str, Setting] | None = None
) -> AsyncIterator[AsyncCluster]:
    """Run a cluster for the length of an `async with` block, without blocking the event loop. See `cluster`."""
    stack = ExitStack()
    try:
        yield AsyncCluster(await _in_thread(lambda: stack.enter_context(cluster(nodes, settings=settings)))())
    finally:
        await _in_thread(stack.close)()


@contextmanager
def cluster(nodes: int = 1, *, settings: Mapping[str, Setting] | None = None) -> Iterator[Cluster]:
    """Run a cluster of `nodes` nodes for the length of a `with` block. Raises ClusterError if it can't start.

    `settings` apply to all nodes, such as `{"num.partitions": 3}`. docs/reference/configuration.md lists them.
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
    for open_cluster in _open:
        open_cluster._release_input()  # noqa: SLF001 - not for tests to call


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_release_inputs)


def mend_all() -> None:
    """Undo the faults of all clusters that this process has started."""
    for open_cluster in _open:
        open_cluster.mend()


def _start(nodes: int, settings: Mapping[str, Setting]) -> Cluster:
    if sys.platform == "win32":
        raise ClusterError("on Windows only Kraft's Python client works, so run tests that start a cluster in WSL")
    if importlib.util.find_spec("kraft_bundle") is None:
        raise ClusterError(
            "a cluster for tests needs Kraft's server, and only the client is installed: in the environment of your "
            "tests, uninstall kraft-log-client and install kraft-log, which has the client and the server"
        )
    options = [word for key, value in settings.items() for word in ("--set", f"{key}={setting_text(value)}")]
    command = [sys.executable, "-P", "-m", "kraft_bundle", "up", "--ephemeral", "--format", "json", "-n", str(nodes)]
    process = subprocess.Popen(  # noqa: S603 - the command is our own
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
    """End the cluster's process by closing its input, or kill it if that takes too long. Returns its stderr."""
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
