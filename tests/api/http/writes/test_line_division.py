"""A body is divided as `split` and `json` divide it, wherever its pieces and the slices of the work end."""

import json
from itertools import chain, pairwise
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.http.writes import line_division
from api.http.writes.line_division import LineSplitter, OtherShapeError, json_values

TEXTS = st.lists(st.sampled_from([b"\n", b"\r", b"\r\n", b" ", b"a", b"\x0b", b"\x85", b"\xff", b"long line"]))
SLICES = st.sampled_from([2, 3, 5, 8, 20, 60, 16_384])
STRINGS = st.lists(st.sampled_from(['"', "\\", "},{", "}\n{", "]", "[", ",", " ", "é", "\ud83d"]), max_size=4).map(
    "".join
)
VALUES = st.recursive(
    st.none() | st.integers(-5, 500) | st.just(float("nan")) | STRINGS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(STRINGS, inner, max_size=3),
    max_leaves=6,
)
STYLES = st.sampled_from([{}, {"separators": (",", ":")}, {"indent": 1}])
SPACES = st.sampled_from([b"", b"\n", b"\r\n", b" ", b"\n" + b" " * 30])


def divided(body, slice_bytes=16_384):
    with patch.object(line_division, "SLICE_BYTES", slice_bytes):
        return list(chain.from_iterable(json_values(body)))


@given(TEXTS.map(b"".join), st.lists(st.integers(0, 80)), st.integers(0, 30), SLICES)
def test_lines_are_those_of_split_at_any_cut_of_the_bytes(body, cuts, limit, slice_bytes):
    *ended, last = body.split(b"\n")
    lines = [*(line.removesuffix(b"\r") for line in ended), last]
    splitter = LineSplitter(limit)
    found = []
    with patch.object(line_division, "SLICE_BYTES", slice_bytes):
        for start, end in pairwise([0, *sorted(cuts), None]):
            found += chain.from_iterable(splitter.feed(body[start:end]))
            assert splitter.held_bytes <= limit + 1
    assert found == [line for line in lines[:-1] if line.strip() and len(line) <= limit], "the last line is unfinished"
    assert found + splitter.finish() == [line for line in lines if line.strip() and len(line) <= limit]
    too_long = [len(line) for line in lines if len(line) > limit]
    assert (splitter.left_out_count, splitter.left_out_bytes_max) == (len(too_long), max(too_long, default=0))


@pytest.mark.ci
@given(st.lists(VALUES, max_size=8), STYLES, SPACES, SPACES, SLICES)
def test_an_array_is_divided_into_the_text_of_its_elements(values, style, before, after, slice_bytes):
    elements = [json.dumps(value, **style).encode() for value in values]
    body = b"%b[%b%b%b]%b" % (before, after, (before + b"," + after).join(elements), before, after)
    assert len(json.loads(body)) == len(elements)
    assert divided(body, slice_bytes) == elements


@pytest.mark.ci
@given(st.lists(st.tuples(st.dictionaries(STRINGS, VALUES, max_size=3), STYLES, SPACES), max_size=8), SLICES)
def test_a_series_is_divided_into_the_text_of_its_objects(series, slice_bytes):
    objects = [json.dumps(value, **style).encode() for value, style, _ in series]
    body = b"".join(text + space for text, (_, _, space) in zip(objects, series, strict=True))
    assert divided(body, slice_bytes) == objects


@given(st.lists(st.sampled_from([b"{", b"}", b"[", b"]", b",", b'"', b"\\", b"1", b" ", b"{}", b'"a":'])), SLICES)
def test_any_bytes_are_divided_without_a_loss_whatever_the_slices(tokens, slice_bytes):
    def outcome(size_bytes):
        try:
            return divided(body, size_bytes)
        except OtherShapeError:
            return None

    body = b"".join(tokens)
    values = outcome(slice_bytes)
    assert values == outcome(2)
    if values is not None:
        assert b"".join(values).translate(None, b"[], ") == body.translate(None, b"[], ")


@pytest.mark.parametrize(
    "body", [b"text", b"[INFO] a", b"[1]\n[2]", b'[{"a":1},', b'{"a":1}\n7\n{}', b'{"a":"cut\n{"b":2}\n', b"[1}", b"7"]
)
def test_a_body_of_another_shape_is_recognized(body):
    with pytest.raises(OtherShapeError):
        divided(body)


@pytest.mark.ci
@pytest.mark.parametrize(
    "element",
    [b'"%b"' % (b'\\"' * 100_000), b"[" * 100_000 + b"]" * 100_000, b"1" + b" " * 200_000 + b"2"],
    ids=["escapes", "depth", "space"],
)
def test_a_huge_element_is_passed_in_many_steps(element):
    steps = list(json_values(b"[%b,{}]" % element))
    assert list(chain.from_iterable(steps)) == [element, b"{}"]
    assert len(steps) > 10
