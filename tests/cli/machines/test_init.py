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
    assert 0 == ended.code, ended.err
    assert "Wrote ./kraft-hosts for 3 hosts: kafka1 (node 1), " in ended.out, ended.err
    assert "ssh root@kafka1 kafka1/install" in ended.err
    hosts = away / "kraft-hosts"
    configs = [settings(hosts / f"kafka{number}") for number in (1, 2, 3)]
    assert [1, 2, 3] == [config.node_id for config in configs]
    assert {1: ("kafka1", 9093), 2: ("kafka2", 9093), 3: ("kafka3", 9093)} == configs[0].voters == configs[2].voters
    assert ["SASL_SSL://kafka2:9092"] == [str(listener) for listener in configs[1].advertised_kafka]
    assert (4, f"{DATA}/data") == (configs[1].num_partitions, str(configs[1].log_directories[0]))
    assert ["kafka2", "10.0.0.2", "localhost", "127.0.0.1", "::1"] == hosts_in(hosts / "kafka2/certificate.pem")
    assert [] == [*hosts.glob("*/*tion.properties")], "each voter makes its own directory id (S16)"
    assert "admin" == read_client_properties(hosts / "client.properties").user
    private = [hosts, hosts / "kafka1/certificate.key", hosts / "client.properties"]
    assert [0] * 3 == [stat.S_IMODE(path.stat().st_mode) & 0o077 for path in private]


def test_addresses_of_ipv6_are_written_as_clients_need_them(kraft, away):
    ended = kraft("init", "--nodes", "fd00::1,[FD00:0::2],10.0.0.3")
    assert 0 == ended.code, ended.err
    assert "root@[fd00::1]:" in ended.err
    config = settings(away / "kraft-hosts/fd00--2")
    assert ("fd00::2", "[fd00::2]:9093") == (config.advertised_http.host, config.stated["advertised.peer.listeners"])


def test_run_again_it_adds_a_host_and_changes_no_other(kraft, away):
    disks = "log.dirs=/disk1/kraft,/disk2/kraft"
    assert 0 == kraft("init", "--nodes", "kafka1,kafka2,kafka3", "--set", disks).code
    hosts = away / "kraft-hosts"
    before = {file: file.read_bytes() for file in hosts.glob("kafka*/*")}
    ended = kraft("init", "--nodes", "kafka1,kafka4", "--format", "json")
    assert [(4, "observer", True)] == [
        (node["node_id"], node["role"], node["is_new"]) for node in json.loads(ended.out)["nodes"] if node["is_new"]
    ]
    assert before == {file: file.read_bytes() for file in before}
    config = settings(hosts / "kafka4")
    assert (False, 3) == (config.is_voter, len(config.voters))
    assert ["/disk1/kraft", "/disk2/kraft"] == [str(path) for path in config.log_directories]
    assert "/disk" not in (hosts / "kafka4/kraft.service").read_text(), "a unit fails to start without its paths"
    assert "/disk1/kraft /disk2/kraft\n" in (hosts / "kafka4/install").read_text()
    assert not (hosts / "kafka4" / FORMATION_PROPERTIES).exists()
    assert "kafka4:9092" in read_client_properties(hosts / "client.properties").bootstrap_servers


def test_a_further_host_gets_the_retention_in_force_and_not_that_of_the_old_folder(kraft, away, monkeypatch):
    assert 0 == kraft("init", "--nodes", "kafka1", "--set", "log.retention.hours=1").code
    monkeypatch.setattr("cli.machines.host_folders.ask_voters", lambda *_, **__: [1])
    monkeypatch.setattr("cli.client.file_defaults.stated_files", lambda _: {1: {"retention.ms": "-1"}})
    assert 0 == kraft("init", "--nodes", "kafka2").code
    assert {"retention.ms": "-1"} == settings(away / "kraft-hosts/kafka2").topic_defaults


def test_run_again_it_renews_a_certificate_that_lacks_a_name(kraft, away):
    assert 0 == kraft("init", "--nodes", "kafka1=10.0.0.1").code
    assert "all certificates are valid" in kraft("init").out
    ended = kraft("init", "--nodes", "kafka1=kafka1.lan")
    assert "Renewed the certificates of kafka1 in ./kraft-hosts." == ended.out.strip()
    assert {"10.0.0.1", "kafka1.lan"} <= {*hosts_in(away / "kraft-hosts/kafka1/certificate.pem")}


def test_a_cluster_that_runs_is_not_formed_again(kraft, away, monkeypatch):
    assert 0 == kraft("init", "--nodes", "kafka1").code
    assert 0 == kraft("init").code
    file = away / "kraft-hosts/kafka1" / FORMATION_PROPERTIES
    assert 1 == read_meta_properties(file.parent).node_id
    assert file.exists(), "no host has started yet"
    monkeypatch.setattr("cli.machines.host_folders.has_ready_node", lambda _: True)
    assert 0 == kraft("init").code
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
    assert 2 == ended.code, ended.err
    assert text in ended.err, ended.err
    assert before == {*away.iterdir()}


def test_settings_of_an_existing_cluster_and_foreign_folders_stay(kraft, away):
    assert 0 == kraft("init", "--nodes", "kafka1").code
    assert 4 == kraft("init", "--set", "num.partitions=2").code
    (away / "kraft-hosts/kafka1/server.properties").write_text("node.id=1\n")
    ended = kraft("init")
    assert 1 == ended.code
    assert "fix it" in ended.err
    (away / "other").mkdir()
    (away / "other/file").touch()
    assert 4 == kraft("init", "--nodes", "kafka1", "-o", "other").code


@pytest.mark.ci
def test_systemd_knows_every_line_of_the_unit(kraft, away):
    if shutil.which("systemd-analyze") is None:
        pytest.skip("there is no systemd-analyze here")
    assert 0 == kraft("init", "--nodes", "kafka1,kafka2,kafka3", "--set", "log.dirs=/disk1/kraft").code
    unit = away / "kraft-hosts/kafka1/kraft.service"
    assert f"/opt/kraft/bin/kraft node -c {CONFIGURATION}/server.properties --format\n" in unit.read_text()
    unit.write_text(unit.read_text().replace("/opt/kraft/bin/kraft", shutil.which("true")))
    verified = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, check=False
    )
    assert (0, "", "") == (verified.returncode, verified.stdout, verified.stderr)


def test_a_lost_password_of_the_administrator_is_replaced(kraft, away):
    assert 0 == kraft("init", "--nodes", "kafka1,kafka2,kafka3").code
    file = away / "kraft-hosts/client.properties"
    lost = read_client_properties(file).password
    file.unlink()
    ended = kraft("init")
    assert 0 == ended.code
    assert "admin gets a new password when" in ended.err
    assert lost != read_client_properties(file).password
    assert json.loads((away / "kraft-hosts/kafka1/first-user.json").read_text())["exists"] is None


def test_first_users_are_refused_by_name_where_no_node_would_read_them(kraft, away):
    users = "--set", "first.users.directory=/etc/kraft/users"
    for hosts in ("kafka1", "kafka1,kafka2"):
        ended = kraft("init", "--nodes", hosts, *users)
        assert 2 == ended.code, ended.err
        assert "first.users.directory would create no user" in ended.err, ended.err
    assert 0 == kraft("init", "--nodes", "kafka1,kafka2,kafka3", *users).code
    assert "/etc/kraft/users" == settings(away / "kraft-hosts/kafka1").first_users_directory
    assert " --format" in (away / "kraft-hosts/kafka1/kraft.service").read_text()
