"""Displays that are refreshed in place, on a pseudo-terminal, and `kraft open`."""

import fcntl
import os
import pty
import select
import signal
import struct
import subprocess
import termios
import time
import webbrowser

import pytest

from cli.client.http_client import HttpClient
from cli.group import describe
from cli.local.data_directory import SecureAccess, write_cluster
from cli.local.formation import plan
from cli.main import run
from cli.terminal.partial_results import check_complete
from cli.terminal.watching import watch
from tests.cli.harness.fake_metrics import EVIL, serve
from tests.cli.harness.real_cluster import KRAFT

ENTERED, LEFT = b"\x1b[?1049h", b"\x1b[?1049l"


class Display:
    """A command on a terminal of its own."""

    def __init__(self, cluster, *arguments, **environment):
        self.ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        self.modes = termios.tcgetattr(self.ours)
        self.screen = b""
        names = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES", "NO_COLOR")}
        environment = names | {"TERM": "xterm", "KRAFT_BOOTSTRAP_SERVER": cluster.address} | environment
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
        self.process = subprocess.Popen([*KRAFT, *arguments], env=environment, start_new_session=True, **streams)
        os.close(theirs)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.ours)

    def wait_for(self, text):
        deadline = time.monotonic() + 30
        while text not in self.screen:
            assert select.select([self.ours], [], [], max(0.0, deadline - time.monotonic()))[0], self.screen
            self.screen += os.read(self.ours, 65536)

    def end(self):
        """Wait until it has left the screen; returns the exit code."""
        self.wait_for(LEFT)
        code = self.process.wait(30)
        assert termios.tcgetattr(self.ours) == self.modes, "the terminal is as before"
        return code


@pytest.fixture
def watched(cluster, away):
    cluster.add_topic("orders", 1)
    serve(cluster, cluster.port, groups=[EVIL])
    return cluster


@pytest.mark.ci
def test_top_shows_names_as_text_and_takes_keys(watched):
    with Display(watched, "top", "--interval", "0.5", NO_COLOR="1") as display:
        display.wait_for(b"topics by traffic")
        display.wait_for(b"orders ")
        os.write(display.ours, b"s")
        display.wait_for(b"topics by records")
        os.write(display.ours, b"q")
        assert display.end() == 0
    assert display.screen.index(ENTERED) < display.screen.index(rb"a\x1b]0;title")
    assert b"\x1b]0;" not in display.screen
    assert b"\x1b[1m" not in display.screen


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_signal_gives_the_terminal_back(watched, number, code):
    with Display(watched, "status", "--watch", "0.5") as display:
        display.wait_for(b"q quits")
        display.process.send_signal(number)
        assert display.end() == code


@pytest.mark.ci
def test_a_watched_report_is_refreshed_until_its_end(watched):
    with Display(watched, "status", "--watch", "0.5") as display:
        display.wait_for(b"All well")
        watched.replication.reasons.append("the disk is full")
        display.wait_for(b"the disk is full")
        watched.rules.insert(0, lambda *_: "drop")
        display.wait_for(b"no response from")
        watched.rules.pop(0)
        watched.replication.reasons.clear()
        display.screen = b""
        display.wait_for(b"All well")
        os.write(display.ours, b"q")
        assert display.end() == 0


def test_a_watch_goes_on_after_a_first_report_that_lacks_a_partition(capfd):
    reports = iter([["orders-2"], []])
    with pytest.raises(StopIteration):
        watch(0.001, lambda: check_complete(next(reports)))
    assert "no response from orders-2" in capfd.readouterr().err


@pytest.mark.parametrize(
    ("typed", "names", "watch_s"),
    [
        (["--watch", "billing"], ("billing",), 2.0),
        (["--watch", "5", "billing"], ("billing",), 5.0),
        (["billing", "--watch"], ("billing",), 2.0),
        (["--watch=3", "billing"], ("billing",), 3.0),
        (["--", "--watch"], ("--watch",), None),
    ],
)
def test_the_time_between_reports_may_be_left_out(typed, names, watch_s):
    found = describe.make_context("describe", typed).params
    assert (found["names"], found["watch_s"]) == (names, watch_s)


def test_the_console_of_a_secure_cluster_has_the_address_for_other_machines(away, monkeypatch, capfd):
    (away / "kraft-data").mkdir()
    secure = plan(away / "kraft-data", 1, any_port=False).reached_by(SecureAccess("kafka1.example.com"))
    write_cluster(secure)
    monkeypatch.setattr(HttpClient, "ask", lambda *_, **__: None)
    assert run(["open", "--print"]) == 0
    assert capfd.readouterr().out == "https://kafka1.example.com:8082/console\n"


def test_the_console_is_opened_in_a_browser_or_its_address_printed(kraft, cluster, monkeypatch):
    opened = []
    monkeypatch.setattr(webbrowser, "open", lambda address: opened.append(address) or True)
    for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("cli.open.IS_MACOS", False)
    missing = kraft("open")
    assert missing.code == 3
    assert "has no console: upgrade it" in missing.err
    cluster.rules.append(lambda _, path: (200, {}) if path == "/console" else None)
    address = f"http://{cluster.address}/console"
    assert kraft("open") == (0, f"{address}\n", "")
    monkeypatch.setenv("BROWSER", "a-browser")
    assert kraft("open", "--print") == (0, f"{address}\n", "")
    assert opened == []
    assert kraft("open") == (0, "", f"Opened {address}\n")
    assert opened == [address]
