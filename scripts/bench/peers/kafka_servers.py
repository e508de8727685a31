"""Starts Kraft and Apache Kafka, with one node or three."""

import base64
import os
import re
import secrets
import subprocess
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from cli.local.ports import free_ports
from cli.security.authority import Authority
from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.peers.processes import CACHE, AbsentError, Server, running, wait_for_port
from scripts.bench.replication import kafka_port

JARS: Final = CACHE / "kafka"
POM: Final = Path(__file__).with_name("kafka.pom.xml")
FETCH_ADVICE: Final = (
    f"with Java 17 and Maven: mvn -f {POM} dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory={JARS}"
)
JVM_OPTIONS: Final = (
    *("-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"),
    *("-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"),
)
"""Those of Kafka's own start script."""
KEEP_COMPILERS: Final = "-XX:-UseDynamicNumberOfCompilerThreads"
"""The CPU time of a compiler's thread can't be read after the thread has ended."""
CLIENT_OPTIONS: Final = (
    *("-Xms512m", "-Xmx512m", "-Xmn256m", "-XX:+UseSerialGC", "-XX:MaxTenuringThreshold=1", "-XX:+AlwaysPreTouch"),
    *("-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=OFF"),
)
"""With these a Java client has few pauses of its own, and compiles nothing after its first seconds."""
RETENTION_CHECK_MS: Final = 5000
"""For both. With the default of five minutes a run would leave tens of gigabytes on the disk."""
CLEANER_BACKOFF_MS: Final = 200
"""For both secure clusters. With the default of 15 s, a round's records would be compacted during another round."""
MECHANISM: Final = "SCRAM-SHA-512"


@contextmanager
def kraft(folder: Path, *, nodes: int, checkout: Path | None = None) -> Iterator[Server]:
    """`kraft up` with its defaults, from this checkout or another."""
    settings = [f"log.retention.check.interval.ms={RETENTION_CHECK_MS}"]
    with cluster(nodes, directory=str(folder), settings=settings, kraft=_command(checkout)) as made:
        pids = [node.pid for node in made.nodes]
        first = made.nodes[0]
        location = "" if checkout is None else f"in {checkout}"
        yield Server(name="Kraft", version=location, pids=pids, port=kafka_port(first.directory), other_port=first.port)


@contextmanager
def secure_kraft(folder: Path, *, nodes: int, checkout: Path | None = None) -> Iterator[Server]:
    """Start `kraft up --secure`, which has TLS on all connections, logins and ACLs."""
    settings = [f"log.retention.check.interval.ms={RETENTION_CHECK_MS}", f"log.cleaner.backoff.ms={CLEANER_BACKOFF_MS}"]
    options = ["--secure", "--host", "localhost"]
    with cluster(nodes, directory=str(folder), settings=settings, kraft=_command(checkout), options=options) as made:
        yield Server(
            name="Kraft",
            version="" if checkout is None else f"in {checkout}",
            pids=[node.pid for node in made.nodes],
            port=kafka_port(made.nodes[0].directory),
            authority=made.directory / "security/ca.pem",
            admin_password=(made.directory / "security/admin-password").read_text(encoding="utf-8").strip(),
        )


@contextmanager
def secure_kafka(folder: Path, *, nodes: int) -> Iterator[Server]:
    """Start Kafka as securely as `secure_kraft`: TLS, SCRAM for clients and followers, certificates in the quorum."""
    authority, chain = _write_certificates(folder)
    password = secrets.token_hex(16)
    login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="{password}";'
    settings = {
        "listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:SASL_SSL",  # the listener only keeps its name
        "inter.broker.listener.name": "PLAINTEXT",
        "sasl.enabled.mechanisms": MECHANISM,
        "sasl.mechanism.inter.broker.protocol": MECHANISM,
        f"listener.name.plaintext.{MECHANISM.lower()}.sasl.jaas.config": login,
        "listener.name.controller.ssl.client.auth": "required",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": chain,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": authority,
        "ssl.principal.mapping.rules": "RULE:^.*$/node/",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:node",
        "log.cleaner.backoff.ms": CLEANER_BACKOFF_MS,
    }
    first_user = ["--add-scram", f"{MECHANISM}=[name=admin,password={password}]"]
    with kafka(folder, nodes=nodes, settings=settings, format_options=first_user) as server:
        yield replace(server, authority=authority, admin_password=password)


def _write_certificates(folder: Path) -> tuple[Path, Path]:
    """Return the file of a new authority's certificate, and a file with a node's key and certificates."""
    authority = Authority.create("bench")
    authority_file = folder / "authority.pem"
    chain_file = folder / "node.pem"
    node = authority.certify_node(1, ["127.0.0.1", "localhost"])
    authority_file.write_bytes(authority.certificate)
    chain_file.touch(mode=0o600)
    chain_file.write_bytes(node.key + node.chain)
    return authority_file, chain_file


def _command(checkout: Path | None) -> str:
    return KRAFT if checkout is None else str(checkout.resolve() / ".venv/bin/kraft")


@contextmanager
def kafka(
    folder: Path, *, nodes: int, settings: Mapping[str, object] | None = None, format_options: Sequence[str] = ()
) -> Iterator[Server]:
    """Kafka's nodes, each broker and controller, with Kafka's defaults but for `settings`."""
    folders = _formatted(folder, nodes, format_options)
    for node_folder in folders:
        with (node_folder / "server.properties").open("a", encoding="utf-8") as file:
            file.writelines(f"{key}={value}\n" for key, value in (settings or {}).items())
    with ExitStack() as stack:
        processes = [
            stack.enter_context(running(_java("kafka.Kafka", "server.properties"), node_folder))
            for node_folder in folders
        ]
        ports = [_port(node_folder) for node_folder in folders]
        for process, port, node_folder in zip(processes, ports, folders, strict=True):
            wait_for_port(port, process, node_folder)
        pids = [process.pid for process in processes]
        yield Server(name="Kafka", version=version(), pids=pids, port=ports[0])


def prepared_kafka(folder: Path, *jvm_options: str, nodes: int) -> tuple[list[Path], list[int], Sequence[str]]:
    """Return the folders of formatted nodes, their ports for clients, and the command that starts one in its folder."""
    folders = _formatted(folder, nodes)
    ports = [_port(node_folder) for node_folder in folders]
    return folders, ports, _java(*jvm_options, "kafka.Kafka", "server.properties")


def _formatted(folder: Path, nodes: int, options: Sequence[str] = ()) -> list[Path]:
    version()
    ports = free_ports(2 * nodes)
    voters = ",".join(f"{index + 1}@127.0.0.1:{ports[2 * index + 1]}" for index in range(nodes))
    cluster_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=").replace("-", "A")
    folders = []
    for index in range(nodes):
        node_folder = folder / f"kafka-{uuid.uuid4().hex[:8]}"
        node_folder.mkdir()
        folders.append(node_folder)
        _write_settings(node_folder, index + 1, ports=ports[2 * index : 2 * index + 2], voters=voters, nodes=nodes)
        command = _java("kafka.tools.StorageTool", "format", "-t", cluster_id, "-c", "server.properties", *options)
        subprocess.run(command, cwd=node_folder, check=True, capture_output=True, timeout=120)
    return folders


def _write_settings(folder: Path, node_id: int, *, ports: Sequence[int], voters: str, nodes: int) -> None:
    port, controller_port = ports
    settings = {
        "process.roles": "broker,controller",
        "node.id": node_id,
        "controller.quorum.voters": voters,
        "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port}",
        "controller.listener.names": "CONTROLLER",
        "log.dirs": folder / "data",
        "log.retention.check.interval.ms": RETENTION_CHECK_MS,
        "offsets.topic.replication.factor": min(3, nodes),
        "transaction.state.log.replication.factor": min(3, nodes),
        "transaction.state.log.min.isr": 2 if nodes >= 3 else 1,
        "share.coordinator.state.topic.replication.factor": min(3, nodes),
        "share.coordinator.state.topic.min.isr": 2 if nodes >= 3 else 1,
        "min.insync.replicas": 2 if nodes >= 3 else 1,
    }
    text = "".join(f"{key}={value}\n" for key, value in settings.items())
    (folder / "server.properties").write_text(text, encoding="utf-8")
    logging = "rootLogger.level=info\nrootLogger.appenderRef.o.ref=o\nappender.o.type=Console\nappender.o.name=o\n"
    (folder / "log4j2.properties").write_text(logging, encoding="utf-8")


def _port(folder: Path) -> int:
    found = re.search(r"PLAINTEXT://127\.0\.0\.1:(\d+)", (folder / "server.properties").read_text(encoding="utf-8"))
    assert found is not None
    return int(found[1])


def _java(*arguments: str) -> Sequence[str]:
    logging = "-Dlog4j2.configurationFile=log4j2.properties"
    return [os.environ.get("JAVA", "java"), *JVM_OPTIONS, KEEP_COMPILERS, logging, "-cp", f"{JARS}/*", *arguments]


def version() -> str:
    """Return the version of Kafka's jars; raises AbsentError."""
    for jar in JARS.glob("kafka_2.13-*.jar"):
        return jar.stem.removeprefix("kafka_2.13-")
    raise AbsentError(FETCH_ADVICE)
