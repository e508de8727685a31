"""The network between the nodes of one cluster, made of packets: each node has its own network namespace.

Each namespace has two interfaces: `peers`, on a bridge that all nodes share, has the faults; `clients`, to the test's
own namespace, has none. A node has one address on both. The kernel makes the faults: nftables drops packets, tc limits
the rate, ss ends connections; lost packets are drawn by the kernel, not from a seed. A namespace lasts as long as the
process that holds it, which ends with this one.

It creates bridges and routes only in a network namespace that holds nothing but a loopback, as `scripts/faults` makes
one; elsewhere it raises `NoNamespacesError` with the reason.
"""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import replace

from cli.local.data_directory import STORE_FOLDER
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.network import packet_rules
from tests.faults.harness.network.network import LISTENERS, Direction, put_settings, setting
from tests.faults.harness.network.own_namespace import bring_loopback_up, connected
from tests.faults.harness.network.packet_rules import PEERS, Weather
from tests.waiting import wait_until

TOOLS = {"unshare": "util-linux", "nsenter": "util-linux", "ip": "iproute2", "tc": "iproute2", "ss": "iproute2",
         "nft": "nftables"}  # fmt: skip
"""The Debian package of each tool."""
SUBNET = "10.213.77"
HARNESS = f"{SUBNET}.254"
"""The address of the test's clients."""
BRIDGE = "nodes"
CLIENTS = "clients"
NODES_MAX = 200
NEWCOMERS_PORT = 8082
ANSWERED_S = 30.0


class NoNamespacesError(Exception):
    """Network namespaces are not available; the message says why."""


def tool(name: str) -> str:
    """The path of a tool, which may be outside an ordinary user's PATH."""
    found = shutil.which(name, path=os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin", "/sbin"]))
    if found is None:
        raise NoNamespacesError(f"there is no {name} here (Debian's package {TOOLS[name]})")
    return found


def run_tool(*command: str, standard_input: str | None = None) -> str:
    """Run a command and return its output; raises NoNamespacesError if it fails."""
    answer = subprocess.run(
        command, input=standard_input, stdin=None if standard_input else subprocess.DEVNULL, capture_output=True,
        text=True, check=False, timeout=ANSWERED_S,
    )  # fmt: skip
    if answer.returncode != 0:
        said = (answer.stderr.strip() or "said nothing").splitlines()[0]
        raise NoNamespacesError(f"`{' '.join(command)}` failed: {said}")
    return answer.stdout


class NodeNamespace:
    """One node's network namespace, with its interfaces."""

    def __init__(self, node_id: int) -> None:
        assert 0 < node_id <= NODES_MAX
        self.node_id = node_id
        self.address = f"{SUBNET}.{node_id}"
        self._holder = subprocess.Popen(
            [tool("unshare"), "--net", "cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,  # an interrupt is for the test, which ends this by closing its input
        )
        self.within = (tool("nsenter"), f"--net={self.file}", "--")
        self._imposed = Weather()
        try:
            self._enter()
            self._wire()
        except BaseException:
            self.close()
            raise

    @property
    def file(self) -> str:
        return f"/proc/{self._holder.pid}/ns/net"

    def run_tool(self, name: str, *arguments: str, standard_input: str | None = None) -> str:
        """Run one of the tools in this namespace."""
        return run_tool(*self.within, tool(name), *arguments, standard_input=standard_input)

    def impose(self, weather: Weather, addresses: dict[int, str]) -> None:
        """Apply the faults; skips what has not changed, since every command takes time."""
        received = packet_rules.receive_rules(weather, self.node_id, addresses)
        if received != packet_rules.receive_rules(self._imposed, self.node_id, addresses):
            self.run_tool("nft", "-f", "-", standard_input=received)
        spoken = packet_rules.speed(weather)
        if spoken != packet_rules.speed(self._imposed):
            self.run_tool("tc", *spoken)
        self._imposed = weather

    def end_connections(self, other: "NodeNamespace", ports: Iterable[int], *, port_of: str) -> None:
        self.run_tool(
            "ss", "-K", "-t", "-n", "-H", *packet_rules.connections(ports, port_of=port_of, other=other.address)
        )

    def close(self) -> None:
        for wire in (f"p{self.node_id}", f"c{self.node_id}"):
            with contextlib.suppress(NoNamespacesError):  # it may not exist
                run_tool(tool("ip"), "link", "del", wire)
        with contextlib.suppress(OSError):
            self._holder.communicate(timeout=ANSWERED_S)

    def _enter(self) -> None:
        """Wait until the process has created the namespace."""
        assert self._holder.stdin is not None
        assert self._holder.stdout is not None
        assert self._holder.stderr is not None
        with contextlib.suppress(BrokenPipeError):
            self._holder.stdin.write("held\n")
            self._holder.stdin.flush()
        if not self._holder.stdout.readline():
            said = (self._holder.stderr.read().strip() or "unshare said nothing").splitlines()[0]
            raise NoNamespacesError(f"this kernel makes no network namespace for us ({said})")

    def _wire(self) -> None:
        number, holder = self.node_id, self._holder.pid
        outside = (
            f"link add p{number} type veth peer name {PEERS} netns {holder}",
            f"link set p{number} gso_max_segs 1 master {BRIDGE} up",
            f"link add c{number} type veth peer name {CLIENTS} netns {holder}",
            f"addr add {HARNESS}/32 dev c{number}",
            f"link set c{number} up",
        )
        inside = (
            "link set lo up",
            f"addr add {self.address}/24 dev {PEERS}",
            f"link set {PEERS} gso_max_segs 1 up",  # a packet on this wire is one packet, as loss and tc count them
            f"link set {CLIENTS} up",
            f"route add {HARNESS}/32 dev {CLIENTS}",
        )
        run_tool(tool("ip"), "-batch", "-", standard_input="\n".join((*outside, "")))
        self.run_tool("ip", "-batch", "-", standard_input="\n".join((*inside, "")))
        run_tool(tool("ip"), "route", "add", f"{self.address}/32", "dev", f"c{number}", "src", HARNESS)


class Namespaces:
    """Implements `Network`; one at a time in the test's own network namespace."""

    drops_packets = True

    def __init__(self, cluster: Cluster, _: int = 0) -> None:
        assert not any(node.is_running() for node in cluster.nodes.values()), "addresses are read at a start"
        refuse_a_shared_network()
        self._weather = Weather()
        self._namespaces: dict[int, NodeNamespace] = {}
        self._ports: dict[int, dict[str, int]] = {}
        run_tool(tool("ip"), "link", "add", BRIDGE, "type", "bridge")
        try:
            run_tool(tool("ip"), "link", "set", BRIDGE, "up")
            for node_id, node in cluster.nodes.items():
                namespace = self._namespaces[node_id] = NodeNamespace(node_id)
                node.host, node.within = namespace.address, namespace.within
                self._ports[node_id] = {key: int(setting(node, key).rsplit(":", 1)[1]) for key in LISTENERS}
            for node in cluster.nodes.values():
                put_settings(node, self._addresses_of(node, cluster))
        except BaseException:
            self.close()
            raise

    def know(self, nodes: Iterable[Node]) -> None:
        """Without effect: a node is known by its address."""

    def block(self, directions: Iterable[Direction]) -> None:
        self._impose(replace(self._weather, blocked=frozenset(directions)))

    def reject(self, directions: Iterable[Direction]) -> None:
        self._impose(replace(self._weather, rejected=frozenset(directions)))
        self.reset(self._weather.rejected)

    def block_port(self, directions: Iterable[Direction], listener: str, *, rejects: bool) -> None:
        blocked = frozenset((source, target, self._ports[target][listener]) for source, target in directions)
        self._impose(replace(self._weather, blocked_ports=blocked, rejects_ports=rejects))

    def narrow(self, directions: Iterable[Direction]) -> None:
        self._impose(replace(self._weather, narrow=frozenset(directions)))

    def lose(self, share: float) -> None:
        self._impose(replace(self._weather, loss=share))

    def slow(self, delay_s: float, bytes_per_s: float = 0.0) -> None:
        """Limit the rate of everything that a node sends to others; see `packet_rules.speed`."""
        self._impose(replace(self._weather, delay_s=delay_s, bytes_per_s=bytes_per_s))

    def reset(self, directions: Iterable[Direction]) -> None:
        """End the connections at both ends, in case a reset does not arrive."""
        for source, target in sorted(directions):
            opener, accepter, ports = self._namespaces[source], self._namespaces[target], self._ports[target].values()
            opener.end_connections(accepter, ports, port_of="dport")
            accepter.end_connections(opener, ports, port_of="sport")

    def heal(self) -> None:
        self._impose(Weather())

    @contextlib.contextmanager
    def newcomer(self, cluster: Cluster) -> Iterator[int]:
        """`kraft node --join`, as on another machine, since `kraft up --add` uses the loopback."""
        node_id = 1 + max(cluster.nodes)
        namespace = self._namespaces[node_id] = NodeNamespace(node_id)
        node = Node(node_id, cluster.directory / f"node-{node_id}", NEWCOMERS_PORT, 0)
        node.host, node.within = namespace.address, namespace.within
        node.directory.mkdir()
        namespace.impose(self._weather, self._addresses)
        try:
            store = f"remote.storage.url={cluster.directory / STORE_FOLDER}"
            own = [f"node.id={node_id}", "insecure.listeners=true", store, "log.remote.storage.enable=false"]
            node.join(cluster.servers, [*own, *cluster.settings])
            node.wait_ready()
            try:
                yield node_id
            finally:
                cluster.kraft("broker", "drain", str(node_id))
                node.signal(signal.SIGTERM)
                wait_until(lambda: not node.is_running(), f"node {node_id} stops when asked", timeout_s=60)
                cluster.kraft("broker", "remove", str(node_id))
            shutil.rmtree(node.directory)
        finally:
            node.kill()
            self._namespaces.pop(node_id).close()

    def namespace(self, node_id: int) -> NodeNamespace:
        return self._namespaces[node_id]

    def close(self) -> None:
        for namespace in self._namespaces.values():
            namespace.close()
        with contextlib.suppress(NoNamespacesError):
            run_tool(tool("ip"), "link", "del", BRIDGE)

    @property
    def _addresses(self) -> dict[int, str]:
        return {node_id: namespace.address for node_id, namespace in self._namespaces.items()}

    def _addresses_of(self, node: Node, cluster: Cluster) -> dict[str, str]:
        """The listener settings of a node's file, with the node's address in its namespace."""
        ports = {key: int(setting(node, key).rsplit(":", 1)[1]) for key in LISTENERS}
        peers = {other.node_id: setting(other, "peer.listeners").rsplit(":", 1)[1] for other in cluster.nodes.values()}
        voters = sorted(int(voter.partition("@")[0]) for voter in setting(node, "controller.quorum.voters").split(","))
        return {
            "controller.quorum.voters": ",".join(f"{v}@{self._namespaces[v].address}:{peers[v]}" for v in voters),
            "peer.listeners": f"{node.host}:{ports['peer.listeners']}",
            "listeners": f"PLAINTEXT://{node.host}:{ports['listeners']}",
            "http.listeners": f"http://{node.host}:{ports['http.listeners']}",
            "insecure.listeners": "true",  # not on a loopback, but reachable only from these namespaces
        }

    def _impose(self, weather: Weather) -> None:
        for namespace in self._namespaces.values():
            namespace.impose(weather, self._addresses)
        self._weather = weather


# --- whether it can be had -------------------------------------------------------------------------------------------


def refuse_a_shared_network() -> None:
    if others := connected():
        raise NoNamespacesError(
            f"this network is shared with others ({', '.join(others)} is up); scripts/faults makes its own where the "
            "kernel lets it"
        )


def has_own_network() -> bool:
    """Whether this process runs in a network namespace of its own that can hold others."""
    bring_loopback_up()
    return not connected() and why_not() is None


def why_not() -> str | None:
    """Why namespaces are not available, after trying to create one with each fault; None if they are."""
    try:
        for name in TOOLS:
            tool(name)
        refuse_a_shared_network()
        _try_each_fault()
    except NoNamespacesError as error:
        return str(error)
    return None


def _try_each_fault() -> None:
    run_tool(tool("ip"), "link", "add", BRIDGE, "type", "bridge")
    try:
        with contextlib.closing(NodeNamespace(1)) as namespace:
            addresses = {1: namespace.address, 2: f"{SUBNET}.2"}
            namespace.impose(
                Weather(frozenset({(2, 1)}), loss=0.5, delay_s=0.1, rejected=frozenset({(2, 1)})), addresses
            )
            namespace.impose(Weather(), addresses)
            _try_to_end_a_connection()
    finally:
        run_tool(tool("ip"), "link", "del", BRIDGE)


def _try_to_end_a_connection() -> None:
    """Check that the kernel can end connections (INET_DIAG_DESTROY), since ss reports no error."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port), timeout=1) as connection, listener.accept()[0]:
            ended = packet_rules.connections([port], port_of="dport", other="127.0.0.1")
            run_tool(tool("ss"), "-K", "-t", "-n", "-H", *ended)
            try:
                with contextlib.suppress(ConnectionError):
                    connection.recv(1)
            except TimeoutError:
                raise NoNamespacesError("`ss -K` ends no connection with this kernel") from None
