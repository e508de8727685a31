"""No way in which a client leaves stops a node, logs a traceback or leaves a socket open (L11).

Each conversation is cut after each of its steps, in each way, and at two moments: before the node has read the last
bytes, and after it has.
"""

import contextlib
import itertools
import re
import signal
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest

from cli.local.ports import free_ports
from tests.api.secure_cluster import Authority
from tests.faults.connections import conversations
from tests.faults.connections.conversations import CLUSTER, HTTP, KAFKA, LOGINS, STRANGERS, Conversation, Target
from tests.faults.connections.link import NEVER, TLS_WAYS, WAYS, Cut, LeftError, Link
from tests.faults.harness.cluster import Cluster, Node
from tests.ports import is_listening
from tests.waiting import wait_until
from wire.messages import ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.metadata import MetadataRequest

pytestmark = pytest.mark.timeout(400)

SETTINGS = ("offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
"""So that one node is the coordinator of everything."""
ESTABLISHED_OR_LISTENING = ("01", "0A")


class Door(NamedTuple):
    """A way to reach the node, and what is said there."""

    name: str
    port: int
    tls: ssl.SSLContext | None
    conversations: tuple[Conversation, ...]
    needs_login: bool = False
    has_certificate: bool = False
    is_closed_to_client: bool = False
    """Whether the node may close the connection at any step."""


class Scene:
    """A cluster of two nodes with topics, and the doors of its first node."""

    def __init__(self, cluster: Cluster, *, is_secure: bool) -> None:
        self.cluster = cluster
        self.node = cluster[1]
        self.target = Target()
        peer_port = int(re.search(r"(?m)^peer.listeners=.*:(\d+)", self.node.config_file.read_text())[1])
        self.ports = {"http": self.node.port, "kafka": self.node.kafka_port, "peer": peer_port}
        self.doors = self._secure_doors() if is_secure else self._plain_doors()
        self.doors += [
            Door(f"{name} without TLS", port, None, (conversations.nothing, *STRANGERS), is_closed_to_client=True)
            for name, port in self.ports.items()
        ]
        self.kafka_door = next(door for door in self.doors if door.conversations == KAFKA)
        self._create_topics()

    def _plain_doors(self) -> list[Door]:
        return [Door("http", self.ports["http"], None, HTTP), Door("kafka", self.ports["kafka"], None, KAFKA)]

    def _secure_doors(self) -> list[Door]:
        folder = self.cluster.directory
        password_file = folder / "security/admin-password"
        self.target.password = password_file.read_text().strip()
        self.cluster.login = ("--user", "admin", "--password-file", str(password_file))
        authority = Authority(folder, "clients")
        self._add_listeners(authority)
        files = authority.certify("client")

        def context(version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3, *, has_certificate: bool) -> ssl.SSLContext:
            made = ssl.create_default_context(cafile=folder / "security/ca.pem")
            made.maximum_version = version
            if has_certificate:
                made.load_cert_chain(*files)
            return made

        ports = self.ports
        usual = context(has_certificate=False)
        certified = context(has_certificate=True)
        doors = [
            Door("https", ports["http"], usual, HTTP),
            Door("mTLS", ports["http"], certified, (conversations.write,), has_certificate=True),
            Door("SASL_SSL", ports["kafka"], usual, KAFKA, needs_login=True),
            Door("SASL_SSL", ports["kafka"], usual, LOGINS),
            Door("SASL_PLAINTEXT", ports["SASL_PLAINTEXT"], None, LOGINS),
            Door("SSL", ports["SSL"], certified, (conversations.metadata, conversations.produces)),
        ]
        for name in ("http", "kafka", "SSL", "peer"):
            doors.append(Door(f"{name} in TLS", ports[name], certified, STRANGERS, is_closed_to_client=True))
            versions = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
            for version, has_certificate in itertools.product(versions, (False, True)):
                tls = context(version, has_certificate=has_certificate)
                label = f"{name} in {version.name}, {has_certificate=}"
                doors.append(Door(label, ports[name], tls, (conversations.nothing,), is_closed_to_client=True))
        return doors

    def _add_listeners(self, authority: Authority) -> None:
        """Give the nodes a port with TLS alone and one with SASL alone, and let them accept clients' certificates."""
        for node in reversed(self.cluster.nodes.values()):
            node.kill()
            self.ports |= zip(("SSL", "SASL_PLAINTEXT"), free_ports(2), strict=True)
            more = "".join(f",{name}://127.0.0.1:{self.ports[name]}" for name in ("SSL", "SASL_PLAINTEXT"))
            text = re.sub(r"(?m)^(advertised\.)?listeners=.*$", rf"\g<0>{more}", node.config_file.read_text())
            text = text.replace("super.users=", "super.users=User:CN=client;")
            node.config_file.write_text(f"{text}http.ssl.client.auth=requested\nssl.client.auth=required\n")
            with (node.directory / "ca.pem").open("a") as trusted:
                trusted.write(authority.file.read_text())
        for node in self.cluster.nodes.values():
            node.start()
        wait_until(self.is_ready, "the nodes are ready")

    def is_ready(self) -> bool:
        tls = None
        if self.target.password is not None:
            tls = ssl.create_default_context(cafile=self.cluster.directory / "security/ca.pem")
        for node in self.cluster.nodes.values():
            try:
                with contextlib.closing(Link(node.port, NEVER)) as link:
                    link.shake_hands(tls)
                    link.send(conversations.head(self.target, "GET", "/readyz"))
                    conversations.expect(link)
            except (AssertionError, OSError):
                return False
        return True

    @contextlib.contextmanager
    def entered(self, door: Door, cut: Cut = NEVER, timeout_s: float = 30) -> Iterator[Link]:
        """Yield a link behind the door. Its handshake is cut only where nothing else is said."""
        with contextlib.closing(Link(door.port, cut, timeout_s=timeout_s)) as link:
            with contextlib.nullcontext() if conversations.nothing in door.conversations[:1] else link.uncut():
                link.shake_hands(door.tls)
                if door.needs_login:
                    conversations.log_in(link, self.target)
            yield link

    def post(self, path: str, body: object, status: int = 200) -> None:
        with self.entered(self.doors[0]) as link:
            link.send(*conversations.post(self.target, path, body))
            conversations.expect(link, status)

    def _create_topics(self) -> None:
        """Node 1 gets a partition of each topic, and becomes the coordinator of groups and transactions."""
        for name in ("written", "quiet", "large"):
            self.post(f"{CLUSTER}/topics", {"topic_name": name, "partitions_count": 2}, 201)
        for partition in (0, 0, 1, 1):
            self.post(f"{CLUSTER}/topics/large/records", conversations.record(partition, 900_000))
        with self.entered(self.kafka_door) as link:
            for key_type in (0, 1):
                request = FindCoordinatorRequest("any", key_type)
                wait_until(lambda asked=request: not link.ask(ApiKey.FIND_COORDINATOR, 3, asked).error_code)
            url = f"{'http' if self.target.password is None else 'https'}://localhost:{self.node.port}"
            for name in ("__consumer_offsets", "__transaction_state"):
                self.cluster.kraft("partition", "move", name, "--to", "1", "-r", "1", servers=url)
            for topic in link.ask(ApiKey.METADATA, 10, MetadataRequest(None)).topics:
                self.target.topic_ids[topic.name] = topic.topic_id
                for partition in topic.partitions:
                    side = self.target.here if partition.leader_id == 1 else self.target.there
                    side[topic.name] = partition.partition_index
        for door in self.doors:
            for conversation in door.conversations:
                wait_until(lambda: self._holds_whole(door, conversation), conversation.__name__)  # noqa: B023 - it runs here

    def _holds_whole(self, door: Door, conversation: Conversation) -> bool:
        with contextlib.suppress(AssertionError):  # a coordinator is still loading
            self.converse(door, conversation, NEVER)
            return True
        return False

    def converse(self, door: Door, conversation: Conversation, cut: Cut, timeout_s: float = 30) -> bool:
        """Return whether the conversation was cut."""
        target = replace(self.target, password=None) if door.has_certificate else self.target
        try:
            with self.entered(door, cut, timeout_s) as link:
                conversation(link, target)
        except LeftError:
            return True
        except (ConnectionError, ssl.SSLError):
            if not door.is_closed_to_client:
                raise
        return False

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        self.node.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.node.signal(signal.SIGCONT)

    def check_logs(self, what: str) -> None:
        for node in self.cluster.nodes.values():
            log = node.log_file.read_text()
            assert "Traceback" not in log, f"{what}: {log[log.index('Traceback') :][:5000]}"


def sockets_without_peer(node: Node) -> set[str]:
    process = Path(f"/proc/{node.pid}")
    sockets = set()
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sockets.update(re.findall(r"^socket:\[(\d+)]", str(descriptor.readlink())))
    tcp = [line.split() for line in (process / "net/tcp").read_text().splitlines()[1:]]
    unix = [line.split() for line in (process / "net/unix").read_text().splitlines()[1:]]
    return sockets - {row[9] for row in tcp if row[3] in ESTABLISHED_OR_LISTENING} - {row[6] for row in unix}


def cut_after_every_step(scene: Scene) -> int:
    """Return how many connections were cut."""
    cut_count = 0
    with scene.entered(scene.kafka_door) as probe:
        moments = ({"around_last_step": scene.frozen}, {"before_leaving": lambda: probe.ask(*conversations.VERSIONS)})
        for door in scene.doors:
            ways = WAYS if door.tls is None else TLS_WAYS
            for conversation, way, moment in itertools.product(door.conversations, ways, moments):
                what = f"{door.name}, {conversation.__name__}, {way}"
                for steps in itertools.count(1):
                    try:
                        if not scene.converse(door, conversation, Cut(steps, way, **moment)):
                            break
                    except (AssertionError, OSError) as error:
                        scene.check_logs(what)
                        error.add_note(f"{what} after {steps} steps")
                        raise
                    cut_count += 1
    return cut_count


def cut_until(scene: Scene, is_over) -> None:
    """Cut conversations at all doors in rotation, whatever the node responds, until the node has started or stopped."""

    def converse(door: Door, conversation: Conversation, cut: Cut) -> None:
        with contextlib.suppress(AssertionError, OSError):
            scene.converse(door, conversation, cut, timeout_s=0.05)

    cases = [(door, conversation) for door in scene.doors for conversation in door.conversations]
    cuts = itertools.cycle(Cut(steps, way) for steps in range(1, 6) for way in WAYS)
    rotation = itertools.cycle(cases)

    def cut_some() -> bool:
        running = [pool.submit(converse, *next(rotation), next(cuts)) for _ in range(32)]
        for future in running:
            future.result()
        return is_over()

    with ThreadPoolExecutor(8) as pool:
        wait_until(cut_some, "the node has started or stopped", timeout_s=120)


@pytest.mark.parametrize(
    "is_secure",
    [
        pytest.param(False, id="plain", marks=pytest.mark.ci),
        pytest.param(True, id="secure", marks=pytest.mark.regression),
    ],
)
def test_l11_no_cut_connection_stops_a_node_or_stays_open(form, is_secure, monkeypatch):
    cluster = form(2, *SETTINGS, secure=is_secure)
    if is_secure:
        monkeypatch.setenv("SSL_CERT_FILE", str(cluster.directory / "security/ca.pem"))
    scene = Scene(cluster, is_secure=is_secure)
    node = scene.node
    other = cluster[2]
    assert cut_after_every_step(scene) > (1500 if is_secure else 500)
    wait_until(lambda: not sockets_without_peer(node), "the node has closed all sockets whose clients have left")
    scene.check_logs("while the node serves")

    # The node starts alone, is joined by the other, and stops.
    node.kill()
    other.kill()
    node.start()
    cut_until(scene, lambda: is_listening(node.port))
    rounds = itertools.count()
    cut_until(scene, lambda: next(rounds) == 8)
    other.start()
    cut_until(scene, scene.is_ready)
    wait_until(lambda: not sockets_without_peer(node), "the node has closed all sockets from its start")
    node.signal(signal.SIGTERM)
    cut_until(scene, lambda: not node.is_running())
    scene.check_logs("while the node starts or stops")
    assert node.exit_code() == 0
