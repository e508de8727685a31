"""Each row of the repair's table, and what no combination of facts may lead to (S3, S18)."""

import dataclasses
import inspect
import itertools
import re

import pytest

from broker.repair.core import Facts, Phase, Step, following, next_step, verify

ROWS = [
    (1, Facts(role="unassigned", is_stopped=True), Step.PAUSE, "wait"),
    (2, Facts(is_stopped=True, is_last=True, has_untried_gap=True), Step.REPORT, "wait"),
    (3, Facts(phase=Phase.CLEARED, has_untried_gap=True), Step.COPY, "copy"),
    (4, Facts(phase=Phase.LEAVING, has_holder=True), Step.PAUSE, "wait"),
    (4, Facts(role="leaderless", phase=Phase.TRUNCATING, is_sole=True, is_stopped=True), Step.PAUSE, "wait"),
    (5, Facts(is_stopped=True, is_reported=True, is_worthless=True), Step.COPY, "copy"),
    (6, Facts(has_untried_gap=True, has_holder=True), Step.PATCH, "follow"),
    (6, Facts(is_stopped=True, is_reported=True, has_untried_gap=True), Step.PATCH, "wait"),
    (7, Facts(role="leader", has_successor=True, has_silent_replica=True), Step.HAND_OVER, "follow"),
    (8, Facts(role="leader", has_holder=True, has_exact_donor=True, has_silent_replica=True), Step.REFILL, "follow"),
    (9, Facts(has_holder=True, has_silent_replica=True), Step.CHECK_LEADER, "follow"),
    (9, Facts(is_stopped=True, is_reported=True), Step.CHECK_LEADER, "wait"),
    (10, Facts(role="leader", has_holder=True, has_silent_replica=True), Step.WAIT_FOR_NODE, "follow"),
    (11, Facts(), Step.LOST, "follow"),
    (11, Facts(role="leader", is_sole=True, is_stopped=True), Step.LOST, "wait"),
    (11, Facts(role="leaderless", is_stopped=True, is_reported=True), Step.LOST, "wait"),
]


def test_each_row_of_the_table_gives_its_step():
    table = re.findall(r"# (\d+)\. .*?return Step\.(\w+)", inspect.getsource(next_step), re.DOTALL)
    assert [*dict.fromkeys((str(row), step.name) for row, _, step, _ in ROWS)] == table
    for row, facts, step, role in ROWS:
        verify(facts)
        assert (row, next_step(facts), following(facts)) == (row, step, role)


def test_s18_no_follower_with_useful_records_is_emptied_before_its_leader_was_checked():
    flags = [one.name for one in dataclasses.fields(Facts) if one.type is bool]
    for values in itertools.product((False, True), repeat=len(flags)):
        facts = Facts(**dict(zip(flags, values, strict=True)))
        if following(facts) == "copy":
            assert facts.is_reported, facts
            assert facts.is_worthless, facts


def test_verify_refuses_a_successor_of_the_last_complete_replica():
    with pytest.raises(AssertionError):
        verify(Facts(is_last=True, has_successor=True))
