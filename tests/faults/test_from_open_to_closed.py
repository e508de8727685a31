"""A cluster with clients gets logins and access control without a stop, as docs/operate/access-control.md says."""

import base64
import json
import random
from pathlib import Path

import pytest

from cli.local.ports import free_ports
from tests.faults.conftest import Form
from tests.faults.harness.cluster import LOOPBACK, Cluster, Node
from tests.faults.harness.replicated_topic import TOPIC, end, made_topic
from tests.faults.harness.rolling_restarts import RollingRestarts, ask
from tests.waiting import wait_until

PASSWORD = "open,sesame=1"


class Closing(RollingRestarts):
    """The steps of the page, with the clients' way from one listener to the other."""

    def __init__(self, cluster: Cluster, workload, folder: Path) -> None:
        super().__init__(cluster, workload)
        self.password_file = folder / "password"
        self.password_file.write_text(PASSWORD + "\n")
        self.ports = dict(zip(cluster.nodes, free_ports(len(cluster.nodes)), strict=True))

    def create_users(self) -> None:
        for name in ("admin", "app"):
            self.cluster.kraft("user", "create", name, "--new-password-file", str(self.password_file))

    def set_listeners(self, node: Node, listeners: str, *settings: str) -> None:
        lines = node.config_file.read_text(encoding="utf-8").splitlines()
        kept = [line for line in lines if not line.startswith(("listeners=", *(one.split("=")[0] for one in settings)))]
        node.config_file.write_text("\n".join([*kept, f"listeners={listeners}", *settings, ""]), encoding="utf-8")
        self.restart(node)

    def move_clients(self) -> None:
        """Each logs in from now on: over HTTP on the same listener, over Kafka's protocol on the new one."""
        for node in self.cluster.nodes.values():
            node.headers["Authorization"] = "Basic " + base64.b64encode(f"app:{PASSWORD}".encode()).decode()
        self.workload.kafka_settings = {
            "bootstrap.servers": ",".join(f"{LOOPBACK}:{port}" for port in self.ports.values()),
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "app",
            "sasl.password": PASSWORD,
        }

    def refusals(self) -> set[str]:
        """What would have been refused, to whom."""
        found = json.loads(self.cluster.kraft("acl", "enforce", "--format", "json"))["refusals"]
        return {f"{one['principal']} {one['operation']} {one['resource_type']}" for one in found}


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_cluster_is_closed_without_a_stop(form: Form, chance: random.Random, tmp_path: Path):
    cluster = form(3, "log.retention.ms=-1")
    workload = made_topic(cluster, chance)
    workload.start(producers=1)
    workload.start_replicated(consumers=1)
    closing = Closing(cluster, workload, tmp_path)
    nodes = cluster.nodes.values()
    try:
        workload.wait_for_more(200)
        closing.create_users()
        protocols = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:SASL_PLAINTEXT"
        for node in nodes:
            both = f"PLAINTEXT://{LOOPBACK}:{node.kafka_port},CLIENTS://{LOOPBACK}:{closing.ports[node.node_id]}"
            closing.set_listeners(node, both, protocols)
        closing.move_clients()
        workload.wait_for_more(500)

        cluster.kraft("acl", "enforce", "report")
        workload.wait_for_more(500)
        wait_until(
            lambda: {"User:app WRITE TOPIC", "User:app READ TOPIC"} <= closing.refusals(), "it names the clients"
        )
        cluster.kraft("acl", "grant", "app", "all", TOPIC)
        cluster.kraft("acl", "grant", "app", "describe", "--cluster")
        cluster.kraft("acl", "grant", "admin", "admin")
        cluster.login = ("--user", "admin", "--password-file", str(closing.password_file))
        cluster.kraft("acl", "enforce", "on")
        workload.wait_for_more(500)

        for node in nodes:
            only = f"CLIENTS://{LOOPBACK}:{closing.ports[node.node_id]}"
            closing.set_listeners(node, only, protocols, "inter.broker.listener.name=CLIENTS")
        workload.wait_for_more(500)
        node = next(iter(nodes))
        node.headers, logged_in = {}, node.headers
        ask(node, "GET", f"/topics/{TOPIC}", status=(401, 403))
        node.headers = logged_in
        end(cluster, workload)
    finally:
        workload.stop()
