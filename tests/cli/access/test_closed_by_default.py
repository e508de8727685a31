"""Real nodes with default settings let nobody in through HTTP on their machine, their files or ignored settings."""

import json
import os
import stat
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.cli.harness.real_cluster import KRAFT, PROJECT, Cluster

pytestmark = pytest.mark.ci


class Node(Cluster):
    @property
    def file(self) -> Path:
        return self.folder / "kraft-data/node-1/server.properties"

    def restart_with(self, text: str, *, expected: int = 0) -> None:
        self.run("down")
        self.file.write_text(text)
        self.run("up", expected=expected)

    def status(self, path: str) -> int:
        (node,) = json.loads((self.folder / "kraft-data/cluster.json").read_text())["nodes"]
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{node['http_port']}{path}", timeout=30) as response:
                return response.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code


@pytest.fixture
def node(tmp_path):
    umask = os.umask(0o022)
    made = Node(tmp_path)
    made.run("up", "--any-port")
    yield made
    os.umask(umask)
    made.run("down")


def test_http_needs_a_login_once_kafka_does_and_the_manual_has_the_way_back(node):
    topics = "/v3/clusters/-/topics"
    with_sasl = node.file.read_text().replace("listeners=PLAINTEXT:", "listeners=SASL_PLAINTEXT:")
    node.restart_with(with_sasl)
    node.run("user", "create", "carol", "--random")
    assert [node.status(path) for path in (topics, "/metrics", "/healthz", "/readyz")] == [401, 401, 200, 200]

    way_back = "http.anonymous=local"
    assert f"Add `{way_back}` to the settings" in (PROJECT / "docs/operate/undo.md").read_text()
    node.restart_with(f"{with_sasl}{way_back}\n")
    node.run("user", "password", "carol", "--new-password-file", "-", stdin=b"found\n")
    node.restart_with(with_sasl)
    assert node.status(topics) == 401
    node.environment |= {"KRAFT_USER": "carol", "KRAFT_PASSWORD": "found"}
    node.run("topic", "create", "orders")

    everyone = "authorizer.class.name=kafka.Authorizer\nallow.everyone.if.no.acl.found=true\n"
    node.restart_with(with_sasl + everyone)
    assert node.status(topics) == 401, "everyone means everyone who has logged in"
    node.run("topic", "list")

    enforcing = f"{with_sasl}authorizer.class.name=kafka.Authorizer\nsuper.users=User:carol"
    node.restart_with(f"{enforcing};User:ANONYMOUS\n{way_back}\n")
    del node.environment["KRAFT_USER"], node.environment["KRAFT_PASSWORD"]
    node.run("user", "password", "carol", "--new-password-file", "-", stdin=b"found again\n")
    node.environment |= {"KRAFT_USER": "carol", "KRAFT_PASSWORD": "found again"}
    node.restart_with(f"{enforcing}\n")
    node.run("topic", "delete", "orders", "--yes")


def test_other_accounts_can_read_no_file_of_a_node_even_in_old_folders(node, tmp_path):
    def is_open(path):
        return bool(path.stat().st_mode & stat.S_IRWXO)

    (store := tmp_path / "store").mkdir()
    assert not is_open(tmp_path / "kraft-data")
    node.file.parent.chmod(0o755)
    node.restart_with(f"{node.file.read_text()}remote.storage.url={store}\n")
    node.run("topic", "create", "salaries")
    node.run("produce", "salaries", stdin=b"secret\n")
    written = list(node.file.parent.glob("data/**/*.log"))
    assert written
    assert [path for path in (store, node.file.parent, *written) if is_open(path)] == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder away")
def test_a_node_closes_its_entries_in_a_volume_of_another_owner(node, tmp_path):
    (old := tmp_path / "volume/old").mkdir(parents=True)
    os.chown(old.parent, 12345, -1)
    node.restart_with(f"{node.file.read_text()}remote.storage.url={old.parent}\n")
    assert [stat.S_IMODE(path.stat().st_mode) for path in (old.parent, old)] == [0o755, 0o750]


def test_a_node_does_not_start_with_a_protection_that_it_ignores_and_doctor_says_so_before(node):
    ignored = "principal.builder.class=com.example.Principals"
    node.file.write_text(f"{node.file.read_text()}{ignored}\n")
    assert b"does not start with this" in b" ".join(node.run("doctor", expected=5).split())
    node.run("down")
    command = [*KRAFT, "node", "-c", str(node.file)]
    ended = subprocess.run(command, capture_output=True, text=True, env=node.environment, timeout=60, check=False)
    assert (ended.returncode, ignored in ended.stderr) == (2, True)


def test_kraft_init_creates_no_topics_and_needs_an_issuer(tmp_path):
    cluster = Cluster(tmp_path)
    keys = "sasl.oauthbearer.jwks.endpoint.url=https://idp.invalid/keys"
    cluster.run("init", "--nodes", "kafka1.invalid", "--set", keys, expected=2)
    cluster.run("init", "--nodes", "kafka1.invalid")
    assert "auto.create" not in (tmp_path / "kraft-hosts/kafka1.invalid/server.properties").read_text()
