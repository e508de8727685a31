"""The operator of `--everything` runs what health advises, only if its condition holds, and reports useless advice."""

import itertools
import random
from types import SimpleNamespace

import pytest

from tests.faults.everything import advisor, commands
from tests.faults.everything.commands import Result
from tests.faults.everything.evidence import Evidence

MAJORITY = "if a majority of the voters is permanently lost: `kraft quorum recover --dry-run` shows what can be saved"
TAKE_OVER = "unless another copy of the cluster still runs, run `kraft restore '/a store' --take-over`"


class SickNode:
    """Has one reason against its health until `cure` is run."""

    node_id, host, port = 1, "127.0.0.1", 0

    def __init__(self, reason, cure):
        self.reasons, self.cure, self.commands = [reason], cure, []

    def is_running(self):
        return True

    def run(self, _servers, *words, **_):
        self.commands.append(words)
        if words == self.cure:
            self.reasons = []
        return Result(0, "To recover: kraft quorum recover --lost 2,3\n" * ("--dry-run" in words), "")


@pytest.fixture
def treat(monkeypatch, tmp_path):
    """`treat(node, *facts)`: whether the node got well, and the evidence. Each read of the clock takes 0.1 s."""

    def treat(node, *facts):
        clock = SimpleNamespace(monotonic=itertools.count(0, 0.1).__next__, sleep=lambda _: None, strftime=str)
        monkeypatch.setattr(advisor, "time", clock)
        monkeypatch.setattr(advisor, "reasons_of", lambda node: node.reasons)
        monkeypatch.setattr(commands, "run", node.run)
        evidence, cluster = Evidence(), SimpleNamespace(nodes={1: node}, directory=tmp_path)
        operator = advisor.Advisor(cluster, evidence, random.Random(0), lambda _: None)
        operator.facts.update(facts)
        try:
            operator.wait(lambda: operator.is_well, "it is well")
        except AssertionError:
            return False, evidence
        return True, evidence

    return treat


def test_the_advised_command_is_run_exactly_and_counts_as_a_destructive_step(treat):
    node = SickNode(TAKE_OVER, ("restore", "/a store", "--take-over"))
    is_well, evidence = treat(node)
    assert (is_well, node.commands, len(evidence.steps), evidence.advice) == (True, [node.cure], 1, [])


def test_advice_that_outlasts_its_command_is_reported(treat):
    is_well, evidence = treat(SickNode("run `kraft cluster upgrade`", ()))
    assert (is_well, [advice.command for advice in evidence.advice]) == (False, ["kraft cluster upgrade"])


@pytest.mark.sampled(1)
@pytest.mark.parametrize("reason", [MAJORITY, "see `kraft transaction list --hanging`"])
def test_advice_is_not_run_if_its_condition_does_not_hold_or_it_only_shows(treat, reason):
    node = SickNode(reason, ())
    assert (treat(node)[0], node.commands) == (False, [])


def test_the_line_that_a_dry_run_prints_is_typed(treat):
    node = SickNode(MAJORITY, ("quorum", "recover", "--lost", "2,3"))
    is_well, evidence = treat(node, "nodes are lost")
    assert (is_well, [step.name for step in evidence.steps]) == (True, ["quorum recover --lost 2,3"])
