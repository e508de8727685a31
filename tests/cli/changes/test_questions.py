"""The one rule for asking: a terminal asks about any consequence, and a script is stopped only by a marked one."""

import io
import sys
from itertools import product

import click
import pytest

from cli.changes import questions
from cli.changes.questions import confirm_changes, confirm_loss, read_consequences
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from kraft_log.core.requests.session import CALLS
from tests.cli.harness.fake_cluster import consequence

RECORDS = consequence("5 \x1b records go.", records=5)
JOBS = consequence("2 jobs go.", needs_confirmation=True, unfinished_jobs=2)
SCRIPT = (False, False, False)


class Stream(io.StringIO):
    def __init__(self, text: str = "", *, is_terminal: bool) -> None:
        super().__init__(text)
        self.isatty = lambda: is_terminal


@pytest.fixture
def asking(away, cluster, monkeypatch):
    """Ask about a change whose previews are these lists, and return whether the command may continue, and stderr."""

    def call(*previews, terminals=(True, True, True), typed="n\n", confirm=confirm_changes, **options):
        cluster.previews = list(previews)
        streams = [Stream(text, is_terminal=one) for text, one in zip((typed, "", ""), terminals, strict=True)]
        invocation = Invocation(bootstrap_servers=cluster.address, **options)
        with monkeypatch.context() as patch, click.Context(click.Command("test"), obj=invocation):
            for name, stream in zip(("stdin", "stdout", "stderr"), streams, strict=True):
                patch.setattr(sys, name, stream)
            try:
                confirm(HttpClient.of(invocation), "Do it", [CALLS.delete_user("a")])
            except Failure as failure:
                return False, streams[2].getvalue() + failure.message
        return True, streams[2].getvalue()

    return call


def test_a_terminal_is_asked_and_a_script_is_warned_and_both_learn_the_loss_and_the_cluster(asking, cluster):
    for terminals in product((True, False), repeat=3):
        has_operator = terminals[0] and terminals[2]
        continues, said = asking([RECORDS], terminals=terminals)
        assert (continues, "[y/N]" in said, said.startswith("Warning")) == (not has_operator, has_operator, continues)
        assert "5 \\x1b records go." in said
        assert cluster.address.removeprefix("http://") in said


def test_a_script_needs_yes_for_a_marked_consequence_but_a_shim_only_warns(asking):
    assert asking([JOBS], terminals=SCRIPT, quiet=True) == (False, "2 jobs go. Nothing was changed: confirm with -y")
    continues, said = asking([JOBS], only_warns=True)
    assert (continues, said.startswith("Warning"), "2 jobs go." in said) == (True, True, True)
    assert not asking([], terminals=SCRIPT, confirm=confirm_loss)[0]


def test_a_change_without_a_consequence_says_nothing_and_yes_skips_the_preview(asking, cluster):
    assert asking([]) == (True, "")
    assert asking([JOBS], assume_yes=True) == (True, "")
    assert cluster.previews == [[JOBS]]


def test_an_answer_counts_while_counts_move_but_not_for_a_new_consequence(asking):
    assert asking([RECORDS], [consequence("6 records go.", records=6)], typed="y\nn\n")[0]
    continues, said = asking([RECORDS], [RECORDS, JOBS], typed="y\nn\n")
    assert (continues, said.count("[y/N]"), "2 jobs go." in said) == (False, 2, True)
    assert asking([RECORDS, JOBS], [RECORDS], typed="y\nn\n")[0]


def test_a_yes_to_losing_no_records_counts_neither_for_some_nor_for_an_unknown_number(asking):
    for later in (RECORDS, consequence("Records may go.", records=None)):
        assert not asking([consequence("No records go.", records=0)], [later], typed="y\nn\n")[0]


def test_many_changes_are_sent_in_parts_and_keep_their_indexes(away, cluster, monkeypatch):
    monkeypatch.setattr(questions, "PREVIEW_BYTES_MAX", 160)
    cluster.previews = [[], [dict(JOBS)]]
    invocation = Invocation(bootstrap_servers=cluster.address)
    with click.Context(click.Command("test"), obj=invocation):
        (found,) = read_consequences(HttpClient.of(invocation), [CALLS.delete_user(name) for name in "abc"])
    assert found["change_indexes"] == [2]


@pytest.mark.usefixtures("fake_nodes")
def test_a_start_with_a_shorter_default_retention_warns(kraft):
    assert kraft("up", "--any-port", "--set", "log.retention.hours=48").code == 0
    for setting, warns in (("log.retention.ms=30", True), ("log.retention.ms=3d", False)):
        kraft("down")
        ended = kraft("up", "--set", setting)
        assert (ended.code, "The default retention.ms changes from 2 days" in ended.err) == (0, warns)
