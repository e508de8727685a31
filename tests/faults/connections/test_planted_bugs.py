"""A real node survives a bug at its edge, and stops at one below an append (L11)."""

import sys

import pytest

from tests.faults.connections.planted_bugs import check_planted_bugs


@pytest.mark.regression
@pytest.mark.plants_bug
def test_l11_only_a_bug_below_an_append_stops_the_process(form):
    check_planted_bugs(form(1)[1], sys.executable)
