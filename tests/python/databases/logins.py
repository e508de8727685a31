"""Three secure nodes with users of few permissions, for the outbox and the inbox."""

import pytest

from kraft_log import Client
from tests.cli.harness.real_cluster import SecureCluster

PASSWORD = "a password for the relay"


@pytest.fixture
def clients(tmp_path, monkeypatch):
    """The administrator's client, and a function that connects as a user.

    `old` and `new` may write to `orders`, and `worker` may also work on it.
    """
    cluster = SecureCluster(tmp_path)
    cluster.run("up", "-n", "3", "--secure", "--host", "localhost", "--any-port", "-q")
    monkeypatch.chdir(tmp_path)
    address = f"localhost:{cluster.nodes[0]['http_port']}"
    try:
        with Client() as admin:
            for topic in ("orders", "secrets"):
                admin.create_topic(topic, partitions=1)
            for user in ("old", "new", "worker"):
                admin.api.create_user({"user_name": user, "password": PASSWORD})
                cluster.run("acl", "grant", user, "write", "orders")
            cluster.run("acl", "grant", "worker", "read", "orders", "-g", "orders")
            cluster.run("acl", "grant", "worker", "create", "dlq.orders")
            authority = tmp_path / "kraft-data/security/ca.pem"
            yield (
                admin,
                lambda user, password=PASSWORD: Client(address, user=user, password=password, ca_file=authority),
            )
    finally:
        cluster.run("down", "--timeout", "20")
