"""A client's pattern costs the node a bounded time, and none of its loop."""

import itertools
import sys
import threading

import pytest

from api.kafka import patterns
from api.kafka.patterns import matching_names
from wire.errors import RefusedError


async def test_every_name_is_matched_off_the_loop_in_many_slices(monkeypatch):
    def names():
        for name in ("a", "ä", "ab", "a" * 30_000, "中"):
            assert threading.current_thread() is not threading.main_thread()
            yield name

    monkeypatch.setattr(patterns, "STEP_CPU_S", 0)
    assert await matching_names(".|(a+)+c", names()) == {"a", "ä", "中"}


async def test_a_search_that_takes_too_long_ends(monkeypatch):
    monkeypatch.setattr(patterns, "TOTAL_CPU_S", 0.03)
    with pytest.raises(RefusedError, match="use a simpler one"):
        await matching_names("b", itertools.repeat("a"))


@pytest.mark.parametrize("pattern", ["a" * 769, r"\pL{1000}"], ids=["as text", "compiled"])
async def test_a_large_pattern_is_refused(pattern):
    with pytest.raises(RefusedError, match="use a"):
        await matching_names(pattern, ["a"])


async def test_without_the_extra_the_refusal_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "re2", None)
    with pytest.raises(RefusedError, match="pip install google-re2"):
        await matching_names("a", ["a"])
