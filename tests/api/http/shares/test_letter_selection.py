"""Reasons are grouped into kinds, and a filter never selects a letter of which it knows too little."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.http.shares.letter_selection import Selection, kind_of
from broker.shares.calls import LetterContent


@pytest.mark.parametrize(
    ("reason", "kind"),
    [
        ("ApiError: HTTP 503 from https://api.test/v1/7 after 2.5 s", "ApiError: HTTP 503 from https:# after # s"),
        ("HTTPError: 502 Server Error for ann@example.com\nbody", "HTTPError: 502 Server Error for #"),
        ("S3Error: upload-1f.pdf got status 403.", "S3Error: # got status 403."),
        ("exit code 65: order 65 has error 12345", "exit code 65: order # has error #"),
        ("cancelled by User:ann from ::1; its last failure: x", "an operator has cancelled the job"),
        ("KeyError: 17", "KeyError: #"),
        (" \n", "#"),
    ],
)
def test_a_kind_leaves_out_what_differs_from_job_to_job(reason, kind):
    assert kind_of(reason) == kind


@given(st.text(max_size=500))
def test_every_kind_can_be_given_as_a_filter(reason):
    selection = Selection(kind=kind_of(reason))
    selection.check()
    assert selection.matches(reason, LetterContent())


@pytest.mark.parametrize(
    ("selection", "content", "is_selected"),
    [
        (Selection(since=5, until=6), LetterContent(failed_at_ms=5), True),
        (Selection(until=5), LetterContent(failed_at_ms=5), False),
        (Selection(until=5), LetterContent(), False),
        (Selection(key="k" * 512), LetterContent(key=(b"k" * 512, 513)), False),
        (Selection(key="é", reason="STRASSE"), LetterContent(key=("é".encode(), 2)), True),
    ],
)
def test_a_letter_must_match_every_filter(selection, content, is_selected):
    assert selection.matches("no such Straße", content) == is_selected


def test_a_selection_without_a_task_has_the_cursor_of_release_0_8_0():
    assert Selection(key="a").digest() == "d0e37e21"
