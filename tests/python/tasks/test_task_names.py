"""A task's name is found in the beginning of its record."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kraft_log.core.tasks.task_names import task_name_of


@settings(max_examples=30)
@given(st.text(min_size=1), st.booleans(), st.binary())
def test_name_is_found_whatever_follows_it_and_a_cut_name_is_none(name, escapes, rest):
    beginning = json.dumps({"task": name}, ensure_ascii=escapes).encode()[:-1]
    assert task_name_of(beginning + rest) == name
    assert {task_name_of(beginning[:size]) for size in range(len(beginning))} == {None}


def test_name_may_be_a_later_field_of_a_whole_value():
    assert task_name_of(b'{"kwargs": {"task": "other"}, "task": "mail"}') == "mail"


@pytest.mark.parametrize(
    "value", [None, b"[]", b'{"task":1}', b'{"task":""}', b'{"task":"\xff"}', b'{"task":"\\ud800"']
)
def test_other_values_have_no_name(value):
    assert task_name_of(value) is None
