"""A stored traceback keeps its frames, however long the texts of its exceptions are."""

import traceback

import pytest

from kraft_log.core.queues.failure_texts import stored_traceback


def call_the_api(text):
    raise ValueError(text)


def fail(text, *, in_group):
    try:
        call_the_api(text)
    except ValueError as error:
        if in_group:
            raise ExceptionGroup("tasks", [error]) from None
        raise RuntimeError(text) from error


@pytest.mark.parametrize("in_group", [False, True])
@pytest.mark.parametrize("filler", ["é", "\n    <p>", "open-sesame"])
def test_a_long_exception_text_loses_its_middle_and_not_the_frames(filler, in_group):
    with pytest.raises((RuntimeError, ExceptionGroup)) as raised:
        fail(f"first{filler * 20_000}last", in_group=in_group)
    stored = stored_traceback("".join(traceback.format_exception(raised.value)), ["open-sesame"], 8_192)
    assert len(stored.encode()) <= 8_192
    for kept in "in call_the_api", "raise ValueError(text)", "ValueError: first", " [...] ", "last\n":
        assert kept in stored
    assert "sesame" not in stored
