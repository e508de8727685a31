"""A secure cluster follows its machine: a new address reaches the nodes' files and certificates, and only then."""

import msgspec
import pytest
from cryptography import x509

from broker.configuration.config import load_config
from cli.diagnosis.status import _address_reasons
from cli.local import secure_settings
from cli.local.data_directory import LocalCluster, LocalNode, SecureAccess, read_cluster
from cli.local.formation import form
from cli.local.secure_upkeep import refresh
from cli.main import run
from cli.security.authority import Authority
from metadata.access.scram import is_password
from metadata.requests import AlterUserRequest


@pytest.fixture
def machine(monkeypatch):
    """The addresses of this machine, the main one first."""
    addresses = ["10.0.0.5", "10.0.0.7"]
    monkeypatch.setattr(secure_settings, "main_address", lambda: next(iter(addresses), None))
    monkeypatch.setattr(secure_settings, "machine_hosts", lambda: ["localhost", "127.0.0.1", *addresses])
    return addresses


def formed(away, *names: str) -> LocalCluster:
    node = LocalNode(1, 8082, 9092, 9093, is_voter=True, directory=away / "kraft-data" / "node-1")
    cluster = LocalCluster("x", away / "kraft-data", (node,)).reached_by(secure_settings.secure_access(names))
    cluster.directory.mkdir()
    form(cluster, ["num.partitions=4"])
    return cluster


def settings(cluster: LocalCluster) -> list[str]:
    return cluster.nodes[0].config_file.read_text().splitlines()


def test_nothing_changes_while_the_machine_has_the_address(away, machine):
    cluster = formed(away)
    before = settings(cluster), cluster.nodes[0].certificate_file.read_bytes()
    machine.reverse()  # another network is the main one now
    assert refresh(cluster, ()) == (cluster, [])
    assert (settings(cluster), cluster.nodes[0].certificate_file.read_bytes()) == before
    assert _address_reasons(cluster) == []


def test_a_new_address_reaches_files_and_certificates_and_leaves_changed_lines(away, machine):
    cluster = formed(away)
    file = cluster.nodes[0].config_file
    file.write_text(file.read_text().replace("advertised.listeners=", "advertised.listeners = "))
    machine[:] = ["10.0.0.9"]
    assert [reason.text for reason in _address_reasons(cluster)] == [
        "this machine has the address 10.0.0.9 now, but the nodes use 10.0.0.5: kraft up"
    ]
    moved, _ = refresh(cluster, ())
    assert moved.secure == SecureAccess("10.0.0.9")
    assert read_cluster(away / "kraft-data") == moved
    assert "controller.quorum.voters=1@10.0.0.9:9093" in settings(moved)
    assert "advertised.http.listeners=https://10.0.0.9:8082" in settings(moved)
    assert "advertised.listeners = SASL_SSL://10.0.0.5:9092" in settings(moved)
    assert "num.partitions=4" in settings(moved)


def test_a_machine_without_a_network_keeps_to_itself_until_it_has_one(away, machine):
    present = machine[:]
    machine.clear()
    cluster = formed(away)
    assert "listeners=SASL_SSL://127.0.0.1:9092" in settings(cluster)
    machine[:] = present
    moved, _ = refresh(cluster, ())
    assert "listeners=SASL_SSL://:9092" in settings(moved)
    assert moved.secure == SecureAccess("10.0.0.5")


def test_names_of_the_operator_stay_until_others_are_given(away, machine):
    cluster = formed(away, "kafka1.example.com", "10.1.1.1")
    machine[:] = ["10.0.0.9"]
    assert refresh(cluster, ())[0] == cluster
    moved, messages = refresh(cluster, ("kafka2.example.com",))
    assert moved.secure == SecureAccess("kafka2.example.com", ("kafka2.example.com",))
    assert messages == ["renewed the certificate of node 1"]
    chain = x509.load_pem_x509_certificates(moved.nodes[0].certificate_file.read_bytes())
    names = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert "kafka2.example.com" in names.get_values_for_type(x509.DNSName)


def test_an_address_of_ipv6_is_one_that_nodes_and_clients_can_read(away, machine):
    cluster = formed(away, "fd00::5")
    config, _ = load_config(cluster.nodes[0].config_file, {}, [])
    assert dict(config.voters) == {1: ("fd00::5", 9093)}
    assert (config.advertised_kafka[0].host, config.advertised_kafka[0].port) == ("fd00::5", 9092)
    assert (config.advertised_http.host, config.advertised_http.port) == ("fd00::5", 8082)


def test_a_lost_password_of_the_administrator_is_replaced_at_the_next_start(away, machine):
    cluster = formed(away)
    first_user, before = cluster.nodes[0].first_user_file, cluster.password_file.read_text()
    first_user.unlink()
    assert refresh(cluster, ())[1] == []
    assert not first_user.exists()
    cluster.password_file.unlink()
    (message,) = refresh(cluster, ())[1]
    assert "gives admin a new password" in message
    assert cluster.password_file.read_text() != before
    request = msgspec.json.decode(first_user.read_bytes(), type=AlterUserRequest)
    assert (request.name, request.exists) == ("admin", None), "also if the user exists"
    password = cluster.password_file.read_text().strip()
    assert all(is_password(one, mechanism, password) for mechanism, one in request.credentials.items())


@pytest.mark.ci
def test_nodes_with_a_certificate_of_their_operator_are_started_and_found(kraft, away, fake_nodes, monkeypatch):
    assert kraft("up", "--any-port").code == 0
    assert kraft("down").code == 0
    signed = Authority.create("operator").certify_node(1, ("127.0.0.1",))
    folder = away / "kraft-data" / "node-1"
    (folder / "own.pem").write_bytes(signed.chain)
    (folder / "own.key").write_bytes(signed.key)
    file = folder / "server.properties"
    text = file.read_text().replace("http.listeners=http:", "http.listeners=https:")
    file.write_text(f"{text}http.ssl.certificate=own.pem\nhttp.ssl.key=own.key\n")
    assert "https://127.0.0.1:" in kraft("up").out
    monkeypatch.delenv("KRAFT_BOOTSTRAP_SERVER")
    assert run(["status"]) == 0
    assert run(["broker", "list"]) == 0


@pytest.mark.parametrize(
    ("host", "problem"),
    [("kafka1.invalid", "can't resolve the name"), ("10.0.0.5:9092", "expected a host name or an address")],
)
def test_a_host_by_which_no_node_could_be_reached_is_refused_before_anything_changes(kraft, away, host, problem):
    ended = kraft("up", "--secure", "--host", host)
    assert ended.code == 2
    assert f"--host {host}: " in ended.err
    assert problem in ended.err
    assert not (away / "kraft-data").exists()
