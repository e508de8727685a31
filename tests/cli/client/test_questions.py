"""A command that scripts run without -y asks only at a terminal, and otherwise warns."""

import io
import sys
import threading
from itertools import product

import click
import pytest

from cli.client import questions
from cli.client.http_client import HttpClient
from cli.client.questions import ask_or_warn, count_losses
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation


class Stream(io.StringIO):
    def __init__(self, text: str = "", *, is_terminal: bool) -> None:
        super().__init__(text)
        self.isatty = lambda: is_terminal


@pytest.fixture
def asking(away, cluster, monkeypatch):
    """Run `ask_or_warn`, and return whether the command may continue, and its stderr."""

    def call(find_losses, *, terminals=(True, True, True), typed="n\n", **options):
        streams = [Stream(text, is_terminal=one) for text, one in zip((typed, "", ""), terminals, strict=True)]
        invocation = Invocation(bootstrap_servers=cluster.address, **options)
        with monkeypatch.context() as patch, click.Context(click.Command("test"), obj=invocation):
            for name, stream in zip(("stdin", "stdout", "stderr"), streams, strict=True):
                patch.setattr(sys, name, stream)
            try:
                ask_or_warn(HttpClient.of(invocation), "Do it", find_losses)
            except Failure:
                return False, streams[2].getvalue()
        return True, streams[2].getvalue()

    return call


def test_the_question_needs_three_terminals_and_names_the_loss_and_the_cluster(asking, cluster):
    for terminals in product((True, False), repeat=3):
        continues, said = asking(lambda: ["5 records go."], terminals=terminals)
        assert continues != all(terminals)
        assert all(terminals) == ("[y/N]" in said) != said.startswith("Warning")
        assert "5 records go." in said
        assert cluster.address.removeprefix("http://") in said
    assert asking(lambda: ["5 records go."], typed="y\n")[0]


def test_a_change_without_a_loss_says_nothing_and_yes_skips_the_counting(asking):
    counted = []
    assert asking(list) == (True, "")
    assert asking(lambda: counted.append(1) or ["5 records go."], assume_yes=True) == (True, "")
    assert counted == []


def test_counting_that_fails_or_hangs_keeps_what_it_has_found_and_says_so(monkeypatch):
    released = threading.Event()

    def fail():
        yield "5 \x1b records go."
        raise Failure("bob may not describe topic a")

    assert count_losses(fail) == [
        "5 \\x1b records go.",
        "Could not count what would be lost: bob may not describe topic a.",
    ]
    monkeypatch.setattr(questions, "COUNTING_S_MAX", 0.01)
    said = count_losses(lambda: [str(released.wait(10))])
    released.set()
    assert said == ["Could not count what would be lost: counting took more than 0.01 s."]


@pytest.mark.usefixtures("fake_nodes")
def test_a_start_with_a_shorter_default_retention_warns(kraft):
    assert kraft("up", "--any-port", "--set", "log.retention.hours=48").code == 0
    for setting, warns in (("log.retention.ms=30", True), ("log.retention.ms=3d", False)):
        kraft("down")
        ended = kraft("up", "--set", setting)
        assert (ended.code, "The default retention.ms changes from 2 days" in ended.err) == (0, warns)
