"""The manual's configurations work in real nginx and HAProxy, with TLS and logins, while a node dies or freezes."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from cli.local.ports import free_ports
from kraft_log import Client
from tests.api.secure_cluster import Authority
from tests.faults.harness.cluster import KRAFT
from tests.faults.proxies.ledger import TIMEOUT_S, Ledger
from tests.faults.proxies.tls_port import check_forgotten_scheme
from tests.faults.transactions.workload import SMALL_INTERNAL_TOPICS
from tests.ports import is_listening
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
PAGE = Path(__file__).parents[3] / "docs/operate/load-balancer.md"
NGINX = "daemon off; master_process off; pid nginx.pid; events {} http { access_log off; %s\n%s }"
"""The rest of nginx's configuration, which keeps all its files in the test's folder."""


@pytest.fixture
def program(request):
    if (path := shutil.which(request.param, path=f"{os.environ['PATH']}:/usr/sbin")) is None:
        pytest.skip(f"needs {request.param}")
    return Path(path)


@contextlib.contextmanager
def load_balancer(program, cluster):
    """Run the manual's configuration with this secure cluster's ports, and yield the public URL.

    Clients must trust `public-ca.pem` in the cluster's folder.
    """
    folder = cluster.directory
    public = Authority(folder, "public-ca").certify("public")
    (folder / "public.pem").write_bytes(public.certificate.read_bytes() + public.key.read_bytes())
    shutil.copy(folder / "security/ca.pem", folder)
    text = re.search(rf"```{program.name}\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)[1]
    ports = {"8443": free_ports(1)[0], "8082": cluster[1].port, "8092": cluster[2].port, "8102": cluster[3].port}
    text = re.sub(rf"[\d.:]*\b({'|'.join(ports)})\b", lambda found: f"127.0.0.1:{ports[found[1]]}", text)
    text, file = text.replace("/etc/proxy", str(folder)), folder / "balancer.conf"
    if program.name == "nginx":
        folders = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        text, options = NGINX % (folders, text), ("-e", "stderr", "-p", folder, "-c", file)
    else:
        options = ("-db", "-n", "200", "-f", file)
    file.write_text(text)
    with subprocess.Popen([program, *options]) as process:
        try:
            wait_until(lambda: is_listening(ports["8443"]), f"{program.name} listens")
            yield f"https://127.0.0.1:{ports['8443']}/kafka"
        finally:
            process.kill()


@pytest.mark.parametrize(
    ("program", "blow"),
    [
        pytest.param("nginx", signal.SIGKILL, marks=pytest.mark.regression, id="nginx-dead"),
        pytest.param("haproxy", signal.SIGKILL, marks=pytest.mark.regression, id="haproxy-dead"),
        pytest.param("nginx", signal.SIGSTOP, id="nginx-frozen"),
        pytest.param("haproxy", signal.SIGSTOP, id="haproxy-frozen"),
    ],
    indirect=["program"],
)
def test_one_address_outlasts_a_node(program, form, blow):
    cluster = form(3, *SMALL_INTERNAL_TOPICS, secure=True)
    password_file, public_ca = cluster.directory / "security/admin-password", cluster.directory / "public-ca.pem"
    login = {"user": "admin", "password": password_file.read_text().strip(), "timeout_s": TIMEOUT_S}
    with (
        load_balancer(program, cluster) as url,
        Client(url, ca_file=public_ca, **login) as kraft,
        Client(cluster.servers, ca_file=cluster.directory / "ca.pem", **login) as direct,
    ):

        def waves():
            yield
            created = kraft.api.create_consumer_instance("a/b", {"name": "i"})
            assert created["base_uri"] == f"{url}/consumers/a%2Fb/instances/i"
            # nginx refuses a body of this size by default.
            kraft.create_topic("large", partitions=1, configs={"max.message.bytes": 3_000_000})
            kraft.send("large", os.urandom(2_000_000))
            coordinator = kraft.api.get_consumer_group("ledger")["coordinator"]["related"]
            cluster[int(coordinator.rpartition("/")[2])].signal(blow)
            yield from range(2)

        check_forgotten_scheme(url)
        assert Ledger(kraft, direct, "ledger").run(waves()) == {}
        command = [KRAFT, "-b", url, "--user", "admin", "--password-file", password_file, "topic", "list"]
        trusting = os.environ | {"SSL_CERT_FILE": str(public_ca)}
        assert b"ledger" in subprocess.check_output(command, env=trusting, timeout=TIMEOUT_S)


PLAIN_CHECKS = """
global
    log stdout format raw local0
defaults
    mode tcp
    log global
    timeout connect 30s
    timeout client 30s
    timeout server 30s
frontend unused
    bind 127.0.0.1:{port}
    default_backend nodes
backend nodes
    option log-health-checks
    default-server check inter 5s rise 1 fall 1 {options}
"""


@pytest.mark.regression
@pytest.mark.parametrize("program", ["haproxy"], indirect=True)
@pytest.mark.parametrize("options", ["", "ssl verify none"], ids=["tcp", "ssl"])
def test_haproxys_checks_without_httpchk_stop_no_node(program, form, options):
    """HAProxy resets the connection of such a check as soon as it is open, or has finished its handshake."""
    cluster = form(3, secure=True)
    ports = [port for node in cluster.nodes.values() for port in (node.port, node.kafka_port)]
    checked_ports = 20 * ports  # HAProxy logs only a server's first success, so each check has a server of its own
    servers = "".join(f"    server s{number} 127.0.0.1:{port}\n" for number, port in enumerate(checked_ports))
    file = cluster.directory / "checks.conf"
    file.write_text(PLAIN_CHECKS.format(port=free_ports(1)[0], options=options) + servers)
    printed = cluster.directory / "haproxy.log"

    def passed_servers():
        return set(re.findall(r"nodes/(s\d+) succeeded", printed.read_text()))

    with printed.open("w") as log, subprocess.Popen([program, "-db", "-f", file], stdout=log) as process:
        try:
            wait_until(lambda: len(passed_servers()) == len(checked_ports), "all servers have passed a check")
        finally:
            process.kill()
    for node in cluster.nodes.values():
        assert node.is_running()
        assert "Traceback" not in node.log_file.read_text()
