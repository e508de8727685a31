"""`kraft init`: the files of a cluster on several machines."""

import json
import shutil
import stat
import subprocess

import pytest

from broker.configuration.config import load_config
from broker.configuration.meta_properties import FORMATION_PROPERTIES, read_meta_properties
from cli.client.client_properties import read_client_properties
from cli.machines.service_files import CONFIGURATION, DATA
from cli.security.authority import hosts_in


def settings(folder):
    """The node's configuration, as it is once installed."""
    return load_config(folder / "server.properties", {}, [])[0]


def test_each_host_gets_its_node(kraft, away):
    ended = kraft("init", "--nodes", "kafka1,kafka2=10.0.0.2,kafka3", "--set", "num.partitions=4")
    assert ended.code == 0, ended.err
    assert "Wrote ./kraft-hosts for 3 hosts: kafka1 (node 1), " in ended.out, ended.err
    assert "ssh root@kafka1 kafka1/install" in ended.err
    hosts = away / "kraft-hosts"
    configs = [settings(hosts / f"kafka{number}") for number in (1, 2, 3)]
    assert [config.node_id for config in configs] == [1, 2, 3]
    assert configs[0].voters == configs[2].voters == {1: ("kafka1", 9093), 2: ("kafka2", 9093), 3: ("kafka3", 9093)}
    assert [str(listener) for listener in configs[1].advertised_kafka] == ["SASL_SSL://kafka2:9092"]
    assert (configs[1].num_partitions, str(configs[1].log_directories[0])) == (4, f"{DATA}/data")
    assert hosts_in(hosts / "kafka2/certificate.pem") == ["kafka2", "10.0.0.2", "localhost", "127.0.0.1", "::1"]
    assert [*hosts.glob("*/*tion.properties")] == [], "each voter makes its own directory id (S16)"
    assert read_client_properties(hosts / "client.properties").user == "admin"
    private = [hosts, hosts / "kafka1/certificate.key", hosts / "client.properties"]
    assert [stat.S_IMODE(path.stat().st_mode) & 0o077 for path in private] == [0] * 3


def test_addresses_of_ipv6_are_written_as_clients_need_them(kraft, away):
    ended = kraft("init", "--nodes", "fd00::1,[FD00:0::2],10.0.0.3")
    assert ended.code == 0, ended.err
    assert "root@[fd00::1]:" in ended.err
    config = settings(away / "kraft-hosts/fd00--2")
    assert (config.advertised_http.host, config.stated["advertised.peer.listeners"]) == ("fd00::2", "[fd00::2]:9093")


def test_run_again_it_adds_a_host_and_changes_no_other(kraft, away):
    disks = "log.dirs=/disk1/kraft,/disk2/kraft"
    assert kraft("init", "--nodes", "kafka1,kafka2,kafka3", "--set", disks).code == 0
    hosts = away / "kraft-hosts"
    before = {file: file.read_bytes() for file in hosts.glob("kafka*/*")}
    ended = kraft("init", "--nodes", "kafka1,kafka4", "--format", "json")
    assert [
        (node["node_id"], node["role"], node["is_new"]) for node in json.loads(ended.out)["nodes"] if node["is_new"]
    ] == [(4, "observer", True)]
    assert {file: file.read_bytes() for file in before} == before
    config = settings(hosts / "kafka4")
    assert (config.is_voter, len(config.voters)) == (False, 3)
    assert [str(path) for path in config.log_directories] == ["/disk1/kraft", "/disk2/kraft"]
    assert "/disk" not in (hosts / "kafka4/kraft.service").read_text(), "a unit fails to start without its paths"
    assert "/disk1/kraft /disk2/kraft\n" in (hosts / "kafka4/install").read_text()
    assert not (hosts / "kafka4" / FORMATION_PROPERTIES).exists()
    assert "kafka4:9092" in read_client_properties(hosts / "client.properties").bootstrap_servers


def test_a_further_host_gets_the_retention_in_force_and_not_that_of_the_old_folder(kraft, away, monkeypatch):
    assert kraft("init", "--nodes", "kafka1", "--set", "log.retention.hours=1").code == 0
    monkeypatch.setattr("cli.machines.host_folders.ask_voters", lambda *_, **__: [1])
    monkeypatch.setattr("cli.node_settings.file_defaults.stated_files", lambda _: {1: {"retention.ms": "-1"}})
    assert kraft("init", "--nodes", "kafka2").code == 0
    assert settings(away / "kraft-hosts/kafka2").topic_defaults == {"retention.ms": "-1"}


def test_run_again_it_renews_a_certificate_that_lacks_a_name(kraft, away):
    assert kraft("init", "--nodes", "kafka1=10.0.0.1").code == 0
    assert "all certificates are valid" in kraft("init").out
    ended = kraft("init", "--nodes", "kafka1=kafka1.lan")
    assert ended.out.strip() == "Renewed the certificates of kafka1 in ./kraft-hosts."
    assert {"10.0.0.1", "kafka1.lan"} <= {*hosts_in(away / "kraft-hosts/kafka1/certificate.pem")}


def test_a_cluster_that_runs_is_not_formed_again(kraft, away, monkeypatch):
    assert kraft("init", "--nodes", "kafka1").code == 0
    assert kraft("init").code == 0
    file = away / "kraft-hosts/kafka1" / FORMATION_PROPERTIES
    assert read_meta_properties(file.parent).node_id == 1
    assert file.exists(), "no host has started yet"
    monkeypatch.setattr("cli.machines.host_folders.has_ready_node", lambda _: True)
    assert kraft("init").code == 0
    assert not file.exists()


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ((), "--nodes kafka1,kafka2,kafka3"),
        (("--nodes", " , "), "--nodes is empty"),
        (("--nodes", "kafka1:9092"), "without ports"),
        (("--nodes", "10.0.0.0/24"), "without ports"),
        (("--nodes", "kafka1,localhost"), "other machines can't reach localhost"),
        (("--nodes", "kafka1,::1"), "other machines can't reach ::1"),
        (("--nodes", "kafka1,KAFKA1"), "names kafka1 twice"),
        (("--nodes", "a", "--set", "node.id=4"), "--set node.id"),
        (("--nodes", "a", "--set", "num.partitons=4"), "did you mean num.partitions?"),
        (("--nodes", "a", "--set", "log.dirs=data"), "begins with /"),
    ],
)
def test_bad_input_writes_nothing_and_says_what_to_do(kraft, away, arguments, text):
    before = {*away.iterdir()} | {away / "stdin"}
    ended = kraft("init", *arguments)
    assert ended.code == 2, ended.err
    assert text in ended.err, ended.err
    assert {*away.iterdir()} == before


def test_settings_of_an_existing_cluster_and_foreign_folders_stay(kraft, away):
    assert kraft("init", "--nodes", "kafka1").code == 0
    assert kraft("init", "--set", "num.partitions=2").code == 4
    (away / "kraft-hosts/kafka1/server.properties").write_text("node.id=1\n")
    ended = kraft("init")
    assert ended.code == 1
    assert "fix it" in ended.err
    (away / "other").mkdir()
    (away / "other/file").touch()
    assert kraft("init", "--nodes", "kafka1", "-o", "other").code == 4


@pytest.mark.ci
def test_systemd_knows_every_line_of_the_unit(kraft, away):
    if shutil.which("systemd-analyze") is None:
        pytest.skip("there is no systemd-analyze here")
    assert kraft("init", "--nodes", "kafka1,kafka2,kafka3", "--set", "log.dirs=/disk1/kraft").code == 0
    unit = away / "kraft-hosts/kafka1/kraft.service"
    assert f"/opt/kraft/bin/kraft node -c {CONFIGURATION}/server.properties --format\n" in unit.read_text()
    unit.write_text(unit.read_text().replace("/opt/kraft/bin/kraft", shutil.which("true")))
    verified = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, check=False
    )
    assert (verified.returncode, verified.stdout, verified.stderr) == (0, "", "")


def test_a_lost_password_of_the_administrator_is_replaced(kraft, away):
    assert kraft("init", "--nodes", "kafka1,kafka2,kafka3").code == 0
    file = away / "kraft-hosts/client.properties"
    lost = read_client_properties(file).password
    file.unlink()
    ended = kraft("init")
    assert ended.code == 0
    assert "admin gets a new password when" in ended.err
    assert read_client_properties(file).password != lost
    assert json.loads((away / "kraft-hosts/kafka1/first-user.json").read_text())["exists"] is None


def test_first_users_are_refused_by_name_where_no_node_would_read_them(kraft, away):
    users = "--set", "first.users.directory=/etc/kraft/users"
    for hosts in ("kafka1", "kafka1,kafka2"):
        ended = kraft("init", "--nodes", hosts, *users)
        assert ended.code == 2, ended.err
        assert "first.users.directory would create no user" in ended.err, ended.err
    assert kraft("init", "--nodes", "kafka1,kafka2,kafka3", *users).code == 0
    assert settings(away / "kraft-hosts/kafka1").first_users_directory == "/etc/kraft/users"
    assert " --format" in (away / "kraft-hosts/kafka1/kraft.service").read_text()
