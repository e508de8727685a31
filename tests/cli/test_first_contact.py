"""What a newcomer types first works, or names the command that does the job."""

import json
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest

from cli.main import COMMANDS, SECTIONS, run
from cli.records.consuming.reading import Reading
from cli.terminal import installation
from cli.terminal.installation import Installation
from kraft_log import Client
from kraft_log.core.release import VERSION
from tests.cli.harness.closed_port import closed_port


def installed(state):
    return Installation(compiled_state=lambda: state, prepare_forks=None)


@pytest.mark.parametrize(
    ("word", "meant"),
    [("start", "kraft up"), ("stop", "kraft down"), ("restart", "kraft down && kraft up"), ("topics", "topic?")],
)
def test_a_word_that_is_no_command_names_the_right_one(kraft, word, meant):
    ended = kraft(word)
    assert ended.code == 2
    assert ended.err.endswith(f" {meant}\n")


@pytest.mark.parametrize(
    ("meant", "guesses"),
    [
        ("kraft down --node 1", ["cluster stop", "cluster down", "node stop 1", "down 1"]),
        ("kraft up --node 1", ["cluster start", "cluster up", "node start 1", "up 1"]),
        ("kraft-data/node-1/kraft.log", ["logs"]),
    ],
)
def test_a_wrong_guess_about_nodes_names_the_right_way(kraft, meant, guesses):
    for guess in guesses:
        ended = kraft(*guess.split())
        assert ended.code == 2, guess
        assert meant in ended.err, guess


@pytest.mark.parametrize("path", [(), ("topic",), ("topic", "create"), ("shims",)])
def test_help_is_also_a_command(kraft, path):
    assert kraft("help", *path) == kraft(*path, "--help")


def test_help_never_runs_the_command(kraft, cluster):
    assert kraft("help", "work", "jobs", "-g", "g", "--", "cat") == kraft("work", "--help")
    assert kraft("topic", "help", "delete", "a") == kraft("topic", "delete", "--help")
    assert cluster.requests == []
    assert "Did you mean topic?" in kraft("help", "topics").err


def test_version_is_also_a_command(capfd):
    assert run(["version"], installed("compiled")) == 0
    assert capfd.readouterr().out == f"kraft {VERSION} (compiled)\n"


def test_the_help_has_one_line_for_each_command_before_the_options(kraft, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    text = kraft("--help").out
    listed = text[text.index(next(iter(SECTIONS))) : text.index("Options:")].splitlines()
    assert [line.split()[0] for line in listed if line.startswith(" ")] == [*COMMANDS]
    assert [line for line in listed if line[:1].isalpha()] == [f"{heading}:" for heading in SECTIONS]
    assert text.isascii(), "no line ends inside a name"
    assert "./kraft-data" in text, "no line ends inside a name"


@pytest.mark.ci
def test_the_help_imports_no_command():
    program = "import sys; from cli.main import run; run(['help']); print(*sys.modules, file=sys.stderr)"
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stderr
    assert {location.partition(":")[0] for location, _ in COMMANDS.values()} & {*imported.split()} == set()


@pytest.mark.ci
def test_the_everyday_commands_start_without_the_libraries_of_a_node():
    names = ["topic", "produce", "consume", "group", "schedule", "schema", "status", "acl"]
    modules = ", ".join(COMMANDS[name][0].partition(":")[0] for name in names)
    program = f"import sys, {modules}; print(*sys.modules)"
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    assert {"asyncio", "structlog", "aiohttp", "pyarrow"} & {*imported.split()} == set()


def test_the_doctor_mentions_an_uncompiled_installation_as_no_problem(away, cluster, capfd):
    cluster.rules.append(lambda _, path: (401, {"message": "log in"}) if path.startswith("/v3") else None)
    doctor = ["doctor", "-b", cluster.address]
    assert run(doctor, installed("not compiled: there was no C compiler")) == 0
    assert "\nNotice: this installation is not compiled: there was no C compiler. " in capfd.readouterr().out
    assert run([*doctor, "--format", "json"], installed("compiled")) == 0
    assert json.loads(capfd.readouterr().out)["notices"] == []


@pytest.mark.ci
def test_down_in_another_folder_names_the_folder_and_stops_nothing(kraft, cluster, away, fake_nodes, monkeypatch):
    folder = away / "my project"
    started = json.loads(kraft("up", "--any-port", "--data-dir", str(folder), "--format", "json").out)
    responses = {
        "quorum": {"node_id": 1, "cluster_id": started["cluster_id"]},
        "node.directory": {"value": str(folder / "node-1")},
    }
    cluster.rules.append(lambda _, path: (200, responses[path.rpartition("/")[2]]))
    ended = kraft("down")
    advised = shlex.split(ended.err.splitlines()[-1])
    assert (ended.code, advised) == (3, ["kraft", "down", "--data-dir", str(folder)])
    for options in ["--node", "1", "--node", "2"], ["--node", "1", "--remove", "--throttle", "5MB/s"]:
        assert shlex.split(kraft("down", *options).err.splitlines()[-1]) == ["kraft", "down", *options, *advised[2:]]
    monkeypatch.setenv("KRAFT_DATA_DIR", str(away / "empty"))  # `status` then looks beyond the folder too
    assert ended.err.splitlines()[-1] in kraft("down").err
    responses["quorum"]["cluster_id"] = "one on another machine, in a folder of the same name"
    assert "--data-dir" not in kraft("down").err
    assert "Stopped 1 node" in kraft(*advised[1:]).out


def test_down_mentions_a_cluster_whose_folder_the_user_may_not_see(kraft, cluster):
    quorum, denial = {"node_id": 1, "cluster_id": "other"}, {"error_code": 40301, "message": "denied"}
    cluster.rules.append(lambda _, path: (200, quorum) if path.endswith("/quorum") else (403, denial))
    ended = kraft("down")
    assert ended.code == 3
    assert f"A cluster runs at {cluster.address}." in ended.err


def test_down_without_a_folder_says_whether_a_cluster_runs(away, kraft_cluster, monkeypatch, capfd):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", f"127.0.0.1:{closed_port()}")
    assert run(["down"]) == 3
    assert "start one with" in capfd.readouterr().err
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft_cluster.http_url)
    assert run(["down"]) == 3
    assert "nothing was stopped" in capfd.readouterr().err
    assert run(["down", "--data-dir", "other"]) == 3
    assert "start one with" in capfd.readouterr().err


def test_a_consumer_with_the_name_of_a_queue_is_told_so(away, kraft_cluster, capfd):
    server = ["-b", kraft_cluster.http_url]
    assert run([*server, "topic", "create", "first-contact"]) == 0
    assert run([*server, "group", "seek", "first-workers", "--queue", "-t", "first-contact", "--to", "start"]) == 0
    assert run([*server, "consume", "first-contact", "-g", "first-workers", "-n", "1"]) == 4
    assert "group 'first-workers' is a queue (a share group)" in capfd.readouterr().err


def test_a_member_of_a_group_says_that_it_waits_only_if_no_record_comes(away, kraft_cluster, capfd, monkeypatch):
    server = ["-b", kraft_cluster.http_url]
    consume = [*server, "consume", "first-orders", "-g", "first-kitchen", "-n", "1"]
    assert run([*server, "topic", "create", "first-orders"]) == 0
    with Client(kraft_cluster.http_url) as client:
        for order in ("tea", "cake"):
            client.send("first-orders", order)
    assert run([*consume, "--from-beginning"]) == 0
    monkeypatch.setattr(Reading, "say_waiting", Reading.notice)  # as on a tty
    monkeypatch.setattr("cli.records.consuming.printed_group.GROUP_WAITING_AFTER_S", 60)
    assert run(consume) == 0
    assert "Waiting" not in capfd.readouterr().err
    monkeypatch.setattr("cli.records.consuming.printed_group.GROUP_WAITING_AFTER_S", 0.01)
    assert run([*consume, "--timeout", "1"]) == 5
    assert "Waiting for records" in capfd.readouterr().err


@pytest.mark.parametrize(
    ("reason", "is_checkout", "remedy"),
    [
        ("scripts/build was not run", True, "run scripts/build"),
        ("KRAFT_COMPILED=no", True, "unset that variable"),
        ("KRAFT_COMPILED=no when it was built", False, "unset that variable, install Kraft again"),
        ("there was no Python.h to build them", False, "install gcc and Python's headers, install Kraft again"),
    ],
)
def test_the_remedy_for_uncompiled_nodes_fits_the_installation(monkeypatch, tmp_path, reason, is_checkout, remedy):
    monkeypatch.chdir(Path(__file__).parents[2])
    if not is_checkout:
        monkeypatch.setattr(installation, "__file__", str(tmp_path / "kraft_bundle/cli/terminal/installation.py"))
    with click.Context(click.Command("up")) as context:
        context.meta[installation.KEY] = installed(f"not compiled: {reason}")
        assert installation.uncompiled_text().endswith(f", so {remedy} and restart the nodes.")


@pytest.mark.ci
def test_up_says_in_one_line_that_the_nodes_which_it_starts_are_not_compiled(away, fake_nodes, capfd):
    uncompiled = installed("not compiled: there was no C compiler")
    for words, state, lines_count in (
        (["up", "--any-port"], uncompiled, 1),
        (["up"], uncompiled, 0),
        (["down"], uncompiled, 0),
        (["up"], installed("compiled"), 0),
    ):
        assert run(words, state) == 0
        out, err = capfd.readouterr()
        assert (out.count("compil"), err.count("The nodes are not compiled: there was no C")) == (0, lines_count)
