"""Shell completion of commands, options, topics, partitions and groups."""

import os
import subprocess
import sys

import pytest
from click.shell_completion import ShellComplete

from cli.main import root
from tests.cli.harness.closed_port import closed_port
from tests.cli.harness.real_cluster import KRAFT


@pytest.fixture
def offered(away, cluster, monkeypatch):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", cluster.address)
    for name in ("orders", "events", "__consumer_offsets"):
        cluster.add_topic(name, 2)
    groups = {"data": [{"consumer_group_id": "billing"}, {"consumer_group_id": "audit"}]}
    cluster.rules.append(lambda _, target: (200, groups) if target.endswith("/consumer-groups") else None)

    def call(line):
        *arguments, incomplete = line.split(" ")
        items = ShellComplete(root, {}, "kraft", "_KRAFT_COMPLETE").get_completions(arguments, incomplete)
        return [item.value for item in items]

    return call


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("to", ["topic", "top"]),
        ("topic de", ["describe", "delete"]),
        ("topic list --for", ["--format"]),
        ("topic list --format nd", ["ndjson"]),
        ("topic delete ", ["orders", "events"]),
        ("topic delete orders ", ["events"]),
        ("topic describe _", ["__consumer_offsets"]),
        ("consume ord", ["orders"]),
        ("produce ord", ["orders"]),
        ("consume orders -g ", ["billing", "audit"]),
        ("group seek b", ["billing"]),
        ("partition list -t e", ["events"]),
        ("partition transfer-leader orders-", ["orders-0", "orders-1"]),
        ("no-such-command x", []),
    ],
)
def test_names_are_completed(offered, line, expected):
    assert offered(line) == expected


def test_an_unreachable_cluster_completes_nothing(offered, capfd):
    assert offered(f"-b 127.0.0.1:{closed_port()} topic delete ") == []
    assert offered("-b nonsense:x:y topic delete ") == []
    assert capfd.readouterr() == ("", "")


def test_commands_are_completed_without_importing_them(offered, monkeypatch):
    monkeypatch.delitem(sys.modules, "cli.log", raising=False)
    assert "log" in offered("")
    assert "cli.log" not in sys.modules


@pytest.mark.ci
def test_a_shell_requests_completions_through_the_environment(offered, cluster):
    environment = os.environ | {
        "_KRAFT_COMPLETE": "bash_complete",
        "COMP_WORDS": "kraft consume ord",
        "COMP_CWORD": "2",
    }
    answer = subprocess.run(KRAFT, env=environment, capture_output=True, text=True, check=True)
    assert (answer.stdout, answer.stderr) == ("plain,orders\n", "")
