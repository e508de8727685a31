"""Names, tags and fields that are stored or sent never change, while other names may."""

import subprocess
import sys
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec import defstruct

from broker.calls.messages import BrokerCall
from tests.released.encodings import check, encodings_of


@pytest.mark.ci
def test_the_products_structs_are_encoded_as_recorded():
    """It runs in a process of its own, because it imports every module."""
    command = [sys.executable, "-m", "tests.released.encodings"]
    ended = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr


def struct(name, fields, kind=int, **options):
    return defstruct(name, [(field, kind) for field in fields.split()], **options)


def call(name):
    return struct(name, "topic", bases=(BrokerCall,), namespace={"__orig_bases__": (BrokerCall[int],)}, frozen=True)


def holder(kind):
    return struct("Holder", "items", list[kind] | None)


def pair(fields):
    return NamedTuple("Pair", [(field, int) for field in fields.split()])


def record_of(types, folder):
    record = folder / "encodings.txt"
    record.touch()
    assert check(encodings_of(types), record, rewrites=True) is None
    return record


BREAKING = {
    "renamed call": ([call("Find")], [call("Search")]),
    "renamed tagged class": ([struct("A", "x", tag=True)], [struct("B", "x", tag=True)]),
    "renamed field": ([struct("A", "x y")], [struct("A", "x z")]),
    "renamed field beside a twin": ([struct("A", "x"), struct("B", "x")], [struct("A", "y"), struct("B", "x")]),
    "reordered array": ([struct("A", "x y", array_like=True)], [struct("A", "y x", array_like=True)]),
    "insertion into an array": ([struct("A", "x y", array_like=True)], [struct("A", "x z y", array_like=True)]),
    "map that became an array": ([struct("A", "x")], [struct("A", "x", array_like=True)]),
    "reordered inner tuple": ([holder(pair("x y"))], [holder(pair("y x"))]),
    "renamed inner enum value": ([holder(StrEnum("State", "ON OFF"))], [holder(StrEnum("State", "ON DOWN"))]),
}


@pytest.mark.parametrize(("before", "after"), BREAKING.values(), ids=BREAKING)
@pytest.mark.parametrize("rewrites", [False, True])
def test_a_changed_encoding_fails_and_is_not_recorded(before, after, rewrites, tmp_path):
    record = record_of(before, tmp_path)
    text = record.read_text()
    assert "undo their change" in check(encodings_of(after), record, rewrites=rewrites)
    assert record.read_text() == text


def test_a_name_that_is_not_encoded_may_change(tmp_path):
    record = record_of([struct("A", "x")], tmp_path)
    assert check(encodings_of([struct("B", "y", rename={"y": "x"})]), record, rewrites=False) is None


def test_additions_pass_once_they_are_recorded(tmp_path):
    record = record_of([struct("A", "x y"), struct("B", "x", array_like=True)], tmp_path)
    grown = encodings_of([struct("A", "x z y"), struct("B", "x y", array_like=True), call("Find")])
    assert "--rewrite" in check(grown, record, rewrites=False)
    assert check(grown, record, rewrites=True) is None
    assert check(grown, record, rewrites=False) is None
