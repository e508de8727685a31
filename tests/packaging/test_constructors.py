"""The `__init__` that the compilation writes into a dataclass does what the generated one does."""

import dataclasses
import importlib
import inspect

import pytest

from scripts.compilation import MODULES
from scripts.constructors import with_constructors


def parameters_of(function):
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


@pytest.mark.ci
def test_each_written_constructor_takes_and_stores_what_the_generated_one_does():
    names = set()
    for module in map(importlib.import_module, MODULES):
        source = inspect.getsource(module)
        if "@dataclass" not in source:
            continue
        for old, new in zip(source.split("\n"), with_constructors(source).split("\n"), strict=True):
            if old.startswith("class "):
                name = old.removeprefix("class ").rstrip(":")
            if new != old:
                cls, scope = getattr(module, name), dict(vars(module))
                exec(f"from __future__ import annotations\n{new.strip()}", scope)
                assert parameters_of(scope["__init__"]) == parameters_of(cls.__init__)
                made, values = object.__new__(cls), {field.name: field.name for field in dataclasses.fields(cls)}
                scope["__init__"](made, **values)
                assert dataclasses.asdict(made) == values
                names.add(name)
    assert {"Fetched", "FetchAnswer", "FetchPosition", "FollowerFetch", "ProducedBatch", "ReadRequest"} <= names


@pytest.mark.parametrize(
    "source",
    [
        "class A:\n    a: int\n",
        "@dataclass(frozen=True)\nclass A:\n    a: int\n",
        "@dataclass\nclass A(B):\n    a: int\n",
        "@dataclass\nclass A:\n    a: list[int] = field(default_factory=list)\n",
        "@dataclass\nclass A:\n    a: int = field(init=False, default=0)\n",
        "@dataclass\nclass A:\n    a: ClassVar[int] = 0\n",
        "@dataclass\nclass A:\n    a: int\n    def __post_init__(self): ...\n",
        "@dataclass\nclass A:\n    a: int\nb = 1\n",
    ],
)
def test_a_class_that_needs_more_than_assignments_is_left_alone(source):
    assert with_constructors(source) == source
