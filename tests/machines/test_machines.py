"""The manual for machines, line by line: each host is a network namespace with its own /etc, /opt and /var/lib.

`ssh`, `scp` and `systemctl` are stand-ins, and so is `pip` except in the upgrade from the last release;
see hosts.sh. Needs root.
"""

import os
import re
import shutil
import subprocess
import textwrap
from pathlib import Path

import pytest

from metadata.image import LATEST_METADATA_VERSION
from tests.faults.harness.upgrades import LAST_METADATA_VERSION, LAST_RELEASE, unpack
from tests.machines.namespaces import OWN, why_not
from tests.packaging.wheels import build_wheel

HERE = Path(__file__).parent
PROJECT = HERE.parents[1]
NAMES = ("machines.md", "growth.md", "lost-majority.md", "upgrade.md", "security.md")
PAGES = "".join((PROJECT / "docs/operate" / name).read_text() for name in NAMES)
HOSTS = ("kafka1", "kafka2", "kafka3")
LOGIN = "$(kraft client-config --for librdkafka --with-password --ca-file kraft-hosts/security/ca.pem | grep '^[a-z]')"


def commands(heading: str) -> str:
    """What a section of the pages says to type."""
    section = re.split(rf"^##+ {re.escape(heading)}$", PAGES, maxsplit=1, flags=re.MULTILINE)[1]
    found = re.findall(r"^ *```sh\n(.*?)^ *```$", section.split("\n##")[0], flags=re.MULTILINE | re.DOTALL)
    assert found, heading
    return "\n".join(map(textwrap.dedent, found))


@pytest.fixture
def follow(tmp_path):
    """Runs the lines on the operator's machine; returns what they print."""

    def run(*lines: str, timeout_s: float = 110, hosts: tuple[str, ...] = HOSTS) -> str:
        if reason := why_not():
            pytest.skip(reason)
        story = tmp_path / "story"
        story.write_text("\n".join(lines))
        folder = tmp_path / "hosts"
        folder.mkdir()
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("KRAFT_", "KAFKA_"))}
        ended = subprocess.run(
            [*OWN, HERE / "hosts.sh", folder, story, *hosts], env=environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=timeout_s,
        )  # fmt: skip
        logs = "\n".join(f"{log}:\n{log.read_text()[-2000:]}" for log in folder.glob("*/journal"))
        assert ended.returncode == 0, f"{ended.stdout}\n{logs}"
        return ended.stdout

    return run


@pytest.mark.regression
def test_three_machines_store_a_first_record(follow, tmp_path):
    printed = follow(
        commands("Install"),
        "stat -c '%n %a %U:%G' $HOSTS/kafka1/etc/kraft/certificate.key $HOSTS/kafka1/disk/meta.properties",
        "ssh root@kafka1 systemctl stop kraft",
        "kraft doctor || [ $? = 5 ]",
    )
    # A node loads its routes at its first request, which on a busy machine outlasts the second that another node waits.
    printed = re.sub(r"Not checked: the mode of access control on .*: no response\n", "", printed)
    assert re.search(r"No problem found.\n(Notice: .*\n)?Created topic orders.", printed), printed
    assert re.search(r"^hello$", printed, re.MULTILINE)
    assert re.search(r"certificate.key 640 root:\S+\n", printed)
    assert "kafka1:8082 (HTTP), kafka1:9092 (Kafka clients), kafka1:9093 (other nodes): start the node" in printed
    assert "cluster formed" in (tmp_path / "hosts/kafka1/journal").read_text(), "the first two waited for the third"


@pytest.mark.long
def test_uninstalling_leaves_nothing_of_what_was_installed(follow):
    left = "find $HOSTS/kafka?/{home,opt,disk,etc} -mindepth 1 -printf '%P\\n' | grep -E 'kraft|kafka|properties'"
    printed = follow(
        commands("Install"),
        commands("Uninstall"),
        "for pid in $HOSTS/*/kraft.pid; do grep -sq '^State:.[^Z]' /proc/$(cat $pid)/status && exit 1; done",
        "grep -rqa hello $HOSTS/kafka1/disk",
        commands("Delete the data"),
        f"echo left: $({left}) $(grep -h ^kraft: $HOSTS/kafka?/etc/{{passwd,group}}) $(ls -d kraft-hosts 2>&-).",
    )
    assert printed.endswith("left: .\n")


def under_load(*lines: str, topic: str, settings: str) -> str:
    """The lines, while the clients of load.py write and read from before the first until after the last."""
    return "\n".join(
        [
            f"kraft topic create {topic} -p 6",
            f"$PROJECT/.venv/bin/python {HERE / 'load.py'} {topic} {settings} & load=$!",
            "until [ -e load.started ]; do kill -0 $load; sleep 0.05; done",
            *lines,
            "touch load.stop && wait $load && rm load.started load.stop || exit 1",
        ]
    )


@pytest.mark.long
@pytest.mark.timeout(400)
def test_restarts_and_replaced_disks_and_machines_fail_no_request(follow):
    has_its_data = "grep -rqa 'kafka 0' $HOSTS/kafka2/lib/kraft"
    printed = follow(
        commands("Install"),
        "touch kraft_log-0.18.0-py3-none-any.whl",
        under_load(
            commands("Rolling upgrade"),
            commands("Replace a disk"),
            has_its_data,
            "kill -9 $(cat $HOSTS/kafka2/kraft.pid)",
            "rm -r $HOSTS/kafka2/{home,opt,disk,lib/kraft}/* $HOSTS/kafka2/etc/{kraft,systemd/system/kraft.service}",
            commands("Replace a machine"),
            has_its_data,
            commands("Renew certificates"),
            topic="numbers",
            settings=LOGIN,
        ),
        "nsenter -t $(cat $HOSTS/kafka2/pid) -n ip route add blackhole 10.213.78.2/32  # kafka1",
        "until (kraft doctor || [ $? = 5 ]) | grep 'nodes 1 and 2 can.t reach each other'; do sleep 0.2; done",
        timeout_s=390,
    )
    assert "each written and read once" in printed


@pytest.mark.long
@pytest.mark.timeout(600)
def test_one_host_grows_to_three_which_are_replaced_moved_lost_and_recovered(follow):
    def lose(*numbers: int) -> str:
        return "; ".join(f"kill -9 $(cat $HOSTS/kafka{number}/kraft.pid)" for number in numbers)

    names = "for file in $HOSTS/*/etc/hosts; do text=$(sed -E '{}' $file); echo \"$text\" >$file; done"
    count = "kraft consume orders --from-beginning | grep -c hello"
    printed = follow(
        commands("Install").replace("kafka1,kafka2,kafka3", "kafka1").replace("kafka1 kafka2 kafka3", "kafka1"),
        "touch kraft_log-0.18.0-py3-none-any.whl",
        under_load(
            commands("From one host to three"),
            "while kraft status | grep Keeping; do sleep 0.5; done",
            topic="numbers",
            settings=LOGIN,
        ),
        "kraft topic describe orders",
        "ssh root@kafka1 grep -q voters=.*kafka3 /etc/kraft/server.properties",
        lose(1),
        commands("Another host takes over"),
        "for number in 2 3 4; do ln -s kafka$number $HOSTS/log$number; done",
        names.format("s/ kafka([0-9])$/ log\\1/"),  # the old names are gone
        commands("New addresses"),
        "kraft quorum status",
        lose(2, 3),
        commands("Recover the quorum").replace("--lost 2,3", "--lost 2,3 --yes"),
        count,
        "for number in 2 3; do ssh root@log$number systemctl start kraft; done",
        "until kraft quorum status | grep -c follower | grep -q 2 && kraft status; do sleep 0.5; done",
        "echo hello | kraft produce orders",
        count,
        "kraft quorum status",
        timeout_s=590,
        hosts=(*HOSTS, "kafka4"),
    )
    assert "each written and read once" in printed
    assert "ReplicationFactor: 3\tConfigs: min.insync.replicas=2" in printed
    assert all(f"log{number}:9093" in printed for number in (2, 3, 4))
    assert re.search(r"^1$.*^2$.*Generation: +1$", printed, re.MULTILINE | re.DOTALL)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_an_upgrade_from_the_last_release_fails_no_request(follow, tmp_path):
    unpack(LAST_RELEASE, tmp_path / "sources")
    old, new = build_wheel(tmp_path / "sources", tmp_path / "last"), build_wheel(PROJECT, tmp_path / "new")
    printed = follow(
        commands("Install").replace("pip wheel --no-deps .", f"cp {old} ."),
        f"cp {new} .",
        under_load(
            commands("Rolling upgrade"),
            "kraft doctor || [ $? = 5 ]",
            "kraft cluster upgrade --yes",
            topic="numbers",
            settings=LOGIN,
        ),
        "kraft doctor",
        timeout_s=560,
    )
    if LAST_METADATA_VERSION < LATEST_METADATA_VERSION:
        finding = rf"^versions .* metadata version {LAST_METADATA_VERSION} of"
        assert re.search(finding, printed, re.MULTILINE), "the last release had formed it"
    assert "The cluster has the latest metadata version" in printed
    assert "each written and read once" in printed


@pytest.mark.ci
def test_a_host_sees_an_interpreter_below_opt_but_not_the_machines_kraft(tmp_path):
    if reason := why_not():
        pytest.skip(reason)
    shutil.copy(HERE / "cover_opt.sh", tmp_path)  # the checkout itself may be below /opt
    story = """mount -t tmpfs tmpfs /opt && mkdir -p /opt/kraft/of-machine /opt/tools/python opt/kraft/of-host
        ./cover_opt.sh opt && echo /opt/*/*"""
    ended = subprocess.run([*OWN, "sh", "-ec", story], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ended.stdout == "/opt/kraft/of-host /opt/tools/python\n", ended.stderr
