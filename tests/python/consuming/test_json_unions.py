"""`record.json` takes a union of classes, and never guesses which of them a value is."""

from dataclasses import dataclass
from typing import Annotated, Literal

import msgspec
import pydantic
import pytest

from kraft_log import Record


def classes_of(kind, tags):
    """Return the classes Placed, with `id` and `cents`, and Cancelled, with only `id`."""
    made = []
    for name, fields in (("Placed", {"id": int, "cents": int}), ("Cancelled", {"id": int})):
        annotations = fields | ({"type": Literal[name]} if tags else {})
        bases = {"dataclass": (), "struct": (msgspec.Struct,), "pydantic": (pydantic.BaseModel,)}[kind[len(made)]]
        defined = type(name, bases, {"__annotations__": annotations, "__module__": __name__})
        made.append(defined if bases else dataclass(defined))
    return made


def decode(document, model):
    return Record("orders", value=msgspec.json.encode(document)).json(model)


KINDS = pytest.mark.parametrize(
    "kind", [2 * ["dataclass"], 2 * ["struct"], 2 * ["pydantic"], ["pydantic", "dataclass"]], ids="-".join
)


@KINDS
def test_a_tag_decides_even_if_the_value_has_new_fields(kind):
    placed, cancelled = classes_of(kind, tags=True)
    union = placed | cancelled | None
    assert decode({"type": "Cancelled", "id": 1, "cents": 2, "why": ""}, union) == cancelled(id=1, type="Cancelled")
    assert decode({"type": "Placed", "id": 1, "cents": 2}, union) == placed(id=1, cents=2, type="Placed")
    assert Record().json(union) is None
    with pytest.raises(ValueError, match="cents"):
        decode({"type": "Placed", "id": 1}, union)
    with pytest.raises(ValueError, match="`type` names none of Placed"):
        decode({"type": "Shipped", "id": 1}, union)


@KINDS
def test_without_a_tag_only_one_class_may_know_and_accept_all_fields(kind):
    placed, cancelled = classes_of(kind, tags=False)
    for union in (placed | cancelled, cancelled | placed):
        assert decode({"id": 1, "cents": 2}, union) == placed(id=1, cents=2)
        assert decode({"id": 1}, union) == cancelled(id=1)
        with pytest.raises(ValueError, match="cents"):
            decode({"id": 1, "cents": "many"}, union)
        with pytest.raises(ValueError, match=r"fits none.*a tag"):
            decode({"id": 1, "carrier": "post"}, union)
        with pytest.raises(ValueError, match="offset 0 of orders-0"):
            decode(None, union)
    _, twin = classes_of(kind, tags=False)
    with pytest.raises(ValueError, match="fits Cancelled and Cancelled"):
        decode({"id": 1}, cancelled | twin)


def test_the_usual_forms_of_unions_work():
    placed, cancelled = classes_of(2 * ["pydantic"], tags=True)
    annotated = Annotated[placed | cancelled, pydantic.Field(discriminator="type")]
    assert isinstance(decode({"type": "Cancelled", "id": 1}, annotated), cancelled)
    _, alone = classes_of(2 * ["pydantic"], tags=False)
    assert decode({"id": 1, "new": 2}, alone | None) == alone(id=1)
    first, second = (msgspec.defstruct(name, [], tag=True) for name in ("First", "Second"))
    assert decode({"type": "Second"}, first | second) == second()
    assert decode({"type": "Second"}, first | second | placed) == second()
    assert decode([1, "a"], list[int | str]) == [1, "a"]
