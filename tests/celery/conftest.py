"""An application with a name of its own, on the plugin's cluster."""

import contextlib
import functools
import logging
import subprocess
import sys
import uuid

import pytest
from celery import Celery

from kraft_log import Client
from kraft_log.celery import channel, transport
from tests.celery.workers import Shop
from tests.cli.harness.real_cluster import SecureCluster


@pytest.fixture
def name():
    return f"shop{uuid.uuid4().hex[:8]}"


@pytest.fixture
def kraft(kraft_cluster):
    with kraft_cluster.client() as client:
        yield client


@pytest.fixture
def app(kraft_cluster, name, caplog):
    caplog.set_level(logging.WARNING, "kraft_log")
    channel.warn_once.cache_clear()
    urls = ";".join(f"kraft://{node}/{name}" for node in kraft_cluster.http_servers.split(","))
    with Celery(broker=urls, set_as_current=False) as app:
        yield app
    while transport._states:
        state = transport._states.popitem()[1]
        state.enlistment.wait()
        private_queues = state.private_queues
        for queue in list(private_queues.mailboxes):
            private_queues.close_mailbox(queue)


@pytest.fixture
def shop(app, tmp_path):
    with contextlib.ExitStack() as stack:
        yield (shop := Shop(app, tmp_path, stack))
    print(shop.log()[-5000:])  # noqa: T201 - shown if the test fails


@pytest.fixture(scope="session")
def install(tmp_path_factory):
    @functools.cache
    def install(*packages):
        folder = tmp_path_factory.mktemp("packages")
        subprocess.run(
            [sys.executable, "-m", "pip", "install", "-q", "--no-compile", "--target", folder, *packages], check=True
        )
        return str(folder)

    return install


@pytest.fixture
def secure(tmp_path):
    """A secure cluster with its `admin`, and the `url` for the user `shop`, who has the guide's ACLs."""
    secure = SecureCluster(tmp_path)
    secure.run("up", "--secure", "--host", "localhost", "--any-port", "-q")
    port, authority = secure.nodes[0]["http_port"], tmp_path / "kraft-data/security/ca.pem"
    secure.url = f"kraft://shop@localhost:{port}/shop?ssl_ca_certs={authority}"
    try:
        with Client(f"localhost:{port}", user="admin", password=secure.password, ca_file=authority) as secure.admin:
            secure.admin.api.create_user({"user_name": "shop", "password": "open-sesame-1234"})
            secure.run("acl", "grant", "shop", "read,write,create", "shop.*", "dlq.shop")
            secure.run("acl", "grant", "shop", "read,alter-configs", "-g", "shop")
            yield secure
    finally:
        secure.run("down")
