"""A value with NaN or infinity is refused, because JSON would have null in its place."""

import collections
import dataclasses
import datetime as dt
import json
import math
import pathlib
from typing import Any

import msgspec
import pydantic
import pytest

from kraft_log.records import to_bytes, to_document, to_headers


@dataclasses.dataclass
class Reading:
    level: object


class Sample(msgspec.Struct):
    level: object


class Model(pydantic.BaseModel):
    level: float
    anything: Any = None
    window: collections.deque[float] = collections.deque()
    path: pathlib.Path = pathlib.Path("a")


SHAPES = [
    lambda number: [None, number],
    lambda number: {"a": None, "b": [{"c": (number,)}]},
    lambda number: [None, {number}, 2**80],
    lambda number: [None, Reading(number), dt.date(2025, 1, 31)],
    lambda number: [msgspec.Raw(b"null"), Sample(number), 2**80],
    lambda number: Model(level=number),
    lambda number: Model(level=0, window=[number]),
    lambda number: [Model(level=0, anything={"a": number}), None],
]


@pytest.mark.parametrize("shape", [float, *SHAPES])
@pytest.mark.parametrize("number", [math.nan, math.inf, -math.inf])
def test_a_number_that_json_lacks_is_refused_wherever_it_is(shape, number):
    for convert in (to_bytes, to_document, lambda value: to_headers({"h": value})):
        with pytest.raises(ValueError, match="NaN or infinity"):
            convert(shape(number))


@pytest.mark.parametrize("shape", SHAPES)
def test_other_values_with_null_are_written(shape):
    assert b"1.5" in to_bytes(shape(1.5))


def test_bytes_that_look_like_a_packed_infinity_are_written():
    assert json.loads(to_bytes([None, b"\xcb\x7f\xf0", 0xCB7FF0])) == [None, "y3/w", 0xCB7FF0]
