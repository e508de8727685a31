"""Questions and output that only a terminal gets: commands on a pseudo-terminal."""

import contextlib
import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import time

import pytest

from tests.cli.harness.fake_cluster import consequence
from tests.cli.harness.real_cluster import KRAFT

STREAMS = ("stdin", "stdout", "stderr")


@pytest.fixture
def terminal(away, cluster):
    """`terminal("topic", "list", typed="y\\n")`: returns the exit code and the whole output."""

    def call(*arguments, typed="", on_terminal=STREAMS, columns=80):
        ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
        streams = {name: theirs if name in on_terminal else subprocess.DEVNULL for name in STREAMS}
        environment = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "NO_COLOR")}
        environment |= {"TERM": "xterm", "KRAFT_BOOTSTRAP_SERVER": cluster.address}
        with subprocess.Popen([*KRAFT, *arguments], env=environment, start_new_session=True, **streams) as process:
            os.close(theirs)
            os.write(ours, typed.encode())
            screen = b""
            while piece := _read(ours):
                screen += piece
            code = process.wait(30)
        os.close(ours)
        return code, screen.decode().replace("\r\n", "\n")

    return call


def _read(descriptor):
    with contextlib.suppress(OSError):  # Linux: the other side is closed
        return os.read(descriptor, 65536)
    return b""


@pytest.mark.ci
def test_records_do_not_command_the_terminal(terminal, cluster, kraft):
    """They appear with escapes; templates colour what they want, and a pipe gets the bytes."""
    cluster.add_topic("a", 1)
    record = "\x1b]0;title\x07 Zoë\tone\ntwo \x9b\u202e"
    cluster.add_record("a", 0, record)
    arguments = ("consume", "a", "--from-beginning")
    assert terminal(*arguments) == (0, "\\x1b]0;title\\x07 Zoë\tone\ntwo \\x9b\\u202e\n")
    assert "\x1b[1m\\x1b]0" in terminal(*arguments, "-f", r"\x1b[1m%v\n")[1]
    assert "\x9b" not in terminal(*arguments, "--format", "json")[1]
    assert kraft(*arguments).out == f"{record}\n"


@pytest.mark.ci
def test_a_consumer_says_that_it_waits_for_new_records(terminal, cluster, kraft):
    cluster.add_topic("a", 1)
    arguments = ("consume", "a", "--timeout", "0.05")
    waiting = terminal(*arguments)[1].splitlines()[0]
    assert waiting.startswith("Waiting for new records")
    assert "--from-beginning" in waiting
    assert "Waiting" not in kraft(*arguments).err


@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_a_command_that_forgets_to_escape_a_name_cannot_command_the_terminal(encoding):
    program = r"""if True:
        import click
        from cli.terminal.output import outlet, print_data
        from cli.terminal.plain_text import styled
        name = "a\x1b]0;title\x07\r\x9b\u202e\u2066"
        with outlet("stdout", is_needed=True), outlet("stderr", is_needed=False):
            click.echo(name, err=True)
            print(styled(name, bold=True))
            print_data(name)
    """
    environment = os.environ | {"PYTHONIOENCODING": encoding}
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, env=environment, check=True)
    escaped = rb"a\x1b]0;title\x07\r\x9b\u202e\u2066"
    assert ended.stderr == escaped + b"\n"
    assert ended.stdout == b"\x1b[1m" + escaped + b"\x1b[0m\n" + "a\x1b]0;title\x07\r\x9b\u202e\u2066\n".encode()


@pytest.mark.ci
def test_a_person_is_asked_before_topics_are_deleted(terminal, cluster):
    for name in "ab":
        cluster.add_topic(name, 2)
        cluster.add_record(name, 1, "x")
    cluster.previews = [[consequence("Records go.")] for _ in range(4)]
    code, screen = terminal("topic", "delete", "a", "b", typed="n\n")
    assert (code, set(cluster.topics)) == (1, {"a", "b"})
    assert re.search(r"Records go.\n(.*\n)?Delete 2 topics \(a, b\) on cluster .*\? \[y/N\]: ", screen)
    assert terminal("topic", "delete", "a", "c")[0] == 3, "what is missing comes first"
    assert terminal("topic", "delete", "a", typed="\x04")[0] == 130
    assert set(cluster.topics) == {"a", "b"}
    code, screen = terminal("topic", "delete", "a", "c", "--if-exists", typed="y\n")
    assert (code, set(cluster.topics)) == (0, {"b"})
    assert re.search(r"Records go.\n(.*\n)?Delete topic a on cluster ", screen)
    assert terminal("topic", "delete", "b", "-y")[0] == 0
    assert cluster.topics == {}


@pytest.mark.ci
def test_a_person_is_asked_before_records_are_trimmed(terminal, cluster):
    cluster.add_topic("a", 1)
    for _ in range(3):
        cluster.add_record("a", 0, "x")
    cluster.previews = [[consequence("Records go.")]]
    code, screen = terminal("topic", "trim", "a", "-o", "-1", typed="\n")
    assert code == 1
    assert "Records go.\nTrim topic a on cluster " in screen
    assert [target for _, target in cluster.requests if ":trim" in target] == []


@pytest.mark.sampled(1)
@pytest.mark.parametrize("on_terminal", [("stdin", "stdout"), ("stdout", "stderr"), ()])
def test_a_script_is_not_asked(terminal, cluster, on_terminal):
    cluster.add_topic("a", 1)
    assert terminal("topic", "delete", "a", on_terminal=on_terminal)[0] == 0
    assert cluster.topics == {}


@pytest.mark.ci
def test_kafkas_command_names_never_ask(terminal, cluster):
    cluster.add_topic("a", 1)
    address = f"http://{cluster.address}"
    assert terminal("shims", "kafka-topics", "--bootstrap-server", address, "--delete", "--topic", "a")[0] == 0
    assert cluster.topics == {}


@pytest.mark.ci
def test_no_progress_is_shown_where_a_person_is_typing(terminal, cluster):
    """The second line is typed when a progress line would be due."""
    cluster.add_topic("a", 1)
    cluster.rules.append(lambda method, _: time.sleep(0.6) if method == "POST" else None)  # sleeps: a slow cluster
    typed = "".join(f"line {number}\n" for number in range(3)) + "\x04"
    code, screen = terminal("produce", "a", typed=typed)
    assert (code, cluster.values("a")) == (0, ["line 0", "line 1", "line 2"])
    assert "\r\x1b[K" not in screen
    assert "Wrote 3 records" in screen


@pytest.mark.ci
def test_tables_fit_the_terminal_and_are_whole_without_one(terminal, kraft, cluster):
    topic = "payments.events.v1"
    cluster.replication.place(topic, (1, 2, 3), (2, 3, 1), min_in_sync_replicas=2)
    cluster.replication.placement[topic, 0]["in_sync_replica_ids"] = [1]
    cluster.replication.placement[topic, 1] |= {"adding_replica_ids": [3], "removing_replica_ids": [1]}
    for broker in cluster.replication.brokers.values():
        broker["http"] = {"host": "192.168.100.110", "port": 8082}
    for arguments in (
        ["broker", "list"],
        ["partition", "list"],
        ["topic", "describe"],
        ["status", "-b", cluster.address],
    ):
        code, screen = terminal(*arguments)
        lines = re.sub(r"\x1b\[\d+m", "", screen).splitlines()
        assert code in (0, 5), arguments
        assert [line for line in lines if len(line) > 80] == [], arguments
    lines = terminal("partition", "list", columns=70)[1].splitlines()
    assert lines[1].endswith("below min ISR"), "it goes on below itself"
    assert lines[2].strip() == "(1 of 2)", "it goes on below itself"
    assert "Left out: KAFKA; --format wide shows all." in terminal("broker", "list")[1]
    assert "KAFKA" in kraft("broker", "list").out
