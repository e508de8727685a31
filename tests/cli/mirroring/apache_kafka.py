"""Three nodes of Apache Kafka, with ACLs. Their listener for mirrors is SASL_SSL with SCRAM; the other one is open."""

import contextlib
import socket
import subprocess

from confluent_kafka import KafkaException, admin

from broker.configuration.meta_properties import new_cluster_id
from cli.local.ports import free_ports
from cli.security.authority import Authority
from tests.clients.installation import environment_of
from tests.waiting import wait_until

NODE_IDS = (1, 2, 3)
USER, PASSWORD = "mirror", "the mirror's password"
TIMEOUT_S = 240.0
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
    "connections.max.reauth.ms": 20_000,
    "ssl.keystore.type": "PEM",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "min.insync.replicas": 2,
    "unclean.leader.election.interval.ms": 1_000,
    "log.retention.hours": 24 * 30,
    "log.cleaner.backoff.ms": 1_000,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 1,
    "errors.deadletterqueue.topic.name.prefix": "failed.",
    "errors.deadletterqueue.auto.create.topics.enable": "true",
}


class ApacheKafka:
    def __init__(self, java, folder):
        self._java = java
        self._folder = folder
        self._processes = {}
        ports = iter(free_ports(3 * len(NODE_IDS)))
        self._ports = {
            node_id: {name: next(ports) for name in ("PLAINTEXT", "SASL_SSL", "CONTROLLER")} for node_id in NODE_IDS
        }
        self.servers, self.secure_servers = (
            ",".join(f"127.0.0.1:{one[name]}" for one in self._ports.values()) for name in ("PLAINTEXT", "SASL_SSL")
        )
        self.client_file = folder / "client.properties"
        """What a Java client needs for the secure listener."""

    @contextlib.contextmanager
    def running(self):
        try:
            self._format()
            self.start(*NODE_IDS)
            self.admin = admin.AdminClient({"bootstrap.servers": self.servers, "log_level": 0})
            wait_until(lambda: len(self._metadata().brokers) == len(NODE_IDS), "Kafka is up", timeout_s=TIMEOUT_S)
            yield self
        finally:
            self.admin = None
            for node_id in list(self._processes):
                self.kill(node_id)

    def _format(self):
        authority, cluster_id, formatting = Authority.create("Kafka's"), new_cluster_id(), []
        (self._folder / "ca.pem").write_bytes(authority.certificate)
        store = self._folder / "truststore.p12"
        keytool = ["keytool", "-importcert", "-noprompt", "-file", "ca.pem", "-keystore", store, "-storepass", "secret"]
        subprocess.run(keytool, cwd=self._folder, check=True, capture_output=True)
        self.client_file.write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            f'sasl.jaas.config={SCRAM} \\\n  username="{USER}" password="{PASSWORD}";\n'
            f"ssl.truststore.location={store}\nssl.truststore.password=secret\n"
        )
        for node_id, ports in self._ports.items():
            own, key_store = authority.certify_node(node_id, ["127.0.0.1"]), self._folder / f"{node_id}.pem"
            key_store.write_bytes(own.key + own.chain)
            settings = SETTINGS | {
                "node.id": node_id,
                "controller.quorum.voters": ",".join(
                    f"{at}@127.0.0.1:{one['CONTROLLER']}" for at, one in self._ports.items()
                ),
                "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
                "log.dirs": self._folder / f"{node_id}.data",
                "ssl.keystore.location": key_store,
            }
            file = self._folder / f"{node_id}.properties"
            file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            user = f'SCRAM-SHA-512=[name={USER},password="{PASSWORD}"]'
            arguments = "format", f"--cluster-id={cluster_id}", "-c", file, "--add-scram", user
            formatting.append(self._run(node_id, "kafka.tools.StorageTool", *arguments))
        assert [one.wait() for one in formatting] == [0] * len(NODE_IDS), self._log_tail(1)

    def _run(self, node_id, *arguments):
        with (self._folder / f"{node_id}.log").open("ab") as log:
            return subprocess.Popen([*self._java, *arguments], stdout=log, stderr=log, env=environment_of("java"))

    def start(self, *node_ids):
        for node_id in node_ids:
            self._processes[node_id] = self._run(node_id, "kafka.Kafka", self._folder / f"{node_id}.properties")
        for node_id in node_ids:
            wait_until(lambda at=node_id: self._listens(at), f"Kafka's node {node_id} listens", timeout_s=TIMEOUT_S)

    def kill(self, node_id):
        process = self._processes.pop(node_id)
        process.kill()
        process.wait()

    def _listens(self, node_id):
        assert self._processes[node_id].poll() is None, self._log_tail(node_id)
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", self._ports[node_id]["SASL_SSL"]))

    def _log_tail(self, node_id):
        return (self._folder / f"{node_id}.log").read_text(errors="replace")[-3000:]

    def _metadata(self):
        for _ in range(20):
            with contextlib.suppress(KafkaException):
                return self.admin.list_topics(timeout=5)
        raise AssertionError(f"Kafka does not answer: {self._log_tail(1)}")

    def partition(self, topic, index=0):
        """With `leader` and `isrs`."""
        return self._metadata().topics[topic].partitions[index]

    def create(self, name, partitions, *, assignment=None, **configs):
        config = {key.replace("_", "."): value for key, value in configs.items()}
        replicas = {"replication_factor": 3} if assignment is None else {"replica_assignment": assignment}
        self.admin.create_topics([admin.NewTopic(name, partitions, config=config, **replicas)])[name].result()
        wait_until(lambda: name in self._metadata().topics, f"Kafka has the topic {name}")

    def allow(self, resource_type, name, *operations):
        """For the mirror's user."""
        kinds = admin.ResourceType[resource_type], name, admin.ResourcePatternType.LITERAL
        allow = admin.AclPermissionType.ALLOW
        acls = [admin.AclBinding(*kinds, f"User:{USER}", "*", admin.AclOperation[one], allow) for one in operations]
        for made in self.admin.create_acls(acls).values():
            made.result()
