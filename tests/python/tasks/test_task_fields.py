"""A worker drops no field that newer code has added, and a new field holds up only the jobs that use it."""

import json
import time
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple
from uuid import UUID, uuid4

import attrs
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import AliasChoices, AliasPath, BaseModel, Field, RootModel, model_serializer, model_validator
from typing_extensions import TypedDict

from kraft_log import Job, Retry
from kraft_log.tasks import Queue


@dataclass(frozen=True)
class Refund:
    order: int


class RefundStruct(msgspec.Struct, tag="refund", rename={"order": "id"}):
    order: int


class ChargeStruct(msgspec.Struct, tag="charge"):
    cents: int


class RefundRow(msgspec.Struct, array_like=True):
    order: int


class RefundDict(TypedDict):
    order: int


@attrs.define
class RefundAttrs:
    order: int


class RefundModel(BaseModel):
    order: int


class Basket(BaseModel):
    plain: Refund | None = None
    models: list[RefundModel] = []
    typed: RefundDict | None = None


class Lenient(BaseModel, extra="ignore"):
    plain: Refund | None = None
    model: RefundModel | None = None


@dataclass(frozen=True)
class Parcel:
    refund: Refund | None


def task_of(annotation, **options):
    def echo(value):
        return value

    echo.__annotations__ = {"value": annotation}
    return Queue("echoes").task(**options)(echo)


def run(task, document):
    record = json.dumps({"task": "echo", "kwargs": {"value": document}}).encode()
    return task._queue._run(Job(value=record, timestamp=int(time.time() * 1000)))


def stored(annotation, value):
    task = task_of(annotation)
    document = json.loads(task.message(value).value)["kwargs"]["value"]
    assert run(task, document) == value
    return document


PLACES = [
    (Refund, lambda extra: {"order": 7, **extra}, "Refund.cents"),
    (RefundAttrs, lambda extra: {"order": 7, **extra}, "RefundAttrs.cents"),
    (RefundDict, lambda extra: {"order": 7, **extra}, "dict.cents"),
    (RefundModel | None, lambda extra: {"order": 7, **extra}, "RefundModel.cents"),
    (RefundRow, lambda extra: [7, *extra.values()], "RefundRow.1"),
    (dict[UUID, list[Refund]], lambda extra: {str(UUID(int=1)): [{"order": 1}, {"order": 7, **extra}]}, "Refund.cents"),
    (tuple[int, Refund], lambda extra: [1, {"order": 7, **extra}], "Refund.cents"),
    (set[Parcel], lambda extra: [{"refund": None}, {"refund": {"order": 7, **extra}}], "Refund.cents"),
    (
        list[RefundStruct | ChargeStruct],
        lambda extra: [{"type": "charge", "cents": 1}, {"type": "refund", "id": 7, **extra}],
        "RefundStruct.cents",
    ),
    (Basket, lambda extra: {"plain": {"order": 7, **extra}}, "Refund.cents"),
    (Basket, lambda extra: {"models": [{"order": 7, **extra}]}, "RefundModel.cents"),
    (Basket, lambda extra: {"typed": {"order": 7, **extra}}, "dict.cents"),
    (Lenient, lambda extra: {"model": {"order": 7, **extra}}, "RefundModel.cents"),
    (RootModel[list[RefundModel]], lambda extra: [{"order": 7, **extra}], "RefundModel.cents"),
]


@pytest.mark.parametrize(("annotation", "document", "name"), PLACES)
def test_an_unknown_field_waits_for_a_newer_worker_unless_the_task_ignores_it(annotation, document, name):
    expected = run(task_of(annotation), document({}))
    for ignored in ([], ["Other.cents", "order"]):
        with pytest.raises(Retry, match=f"no field {name}: deploy") as raised:
            run(task_of(annotation, ignore_fields=ignored), document({"cents": 500}))
        assert not raised.value.uses_delivery
    for ignored in (name, name.partition(".")[2]):
        assert run(task_of(annotation, ignore_fields=[ignored]), document({"cents": 500})) == expected


def test_a_model_that_sets_extra_decides_itself():
    class Open(BaseModel, extra="allow"):
        order: int

    assert run(task_of(Lenient), {"cents": 1, "plain": {"order": 7, "cents": 1}}) == Lenient(plain=Refund(7))
    assert run(task_of(Open), {"order": 7, "cents": {"net": 1}}).cents == {"net": 1}


def test_every_name_that_a_model_reads_or_writes_is_known():
    class Aliased(BaseModel):
        order: int = Field(validation_alias=AliasChoices("id", AliasPath("orders", 0)))
        cents: int = Field(0, alias="amount")

    class Packed(BaseModel):
        order: int

        @model_serializer
        def pack(self):
            return {"packed": self.order}

        @model_validator(mode="before")
        @classmethod
        def unpack(cls, data):
            return {"order": data["packed"]}

    assert run(task_of(Aliased), {"id": 7, "amount": 5}).cents == 5
    assert run(task_of(Aliased), {"orders": [7]}).order == 7
    with pytest.raises(Retry, match=r"Aliased\.cents"):  # the model reads only the alias
        run(task_of(Aliased), {"id": 7, "cents": 5})
    assert stored(Packed, Packed(packed=7)) == {"packed": 7}


def test_fields_with_a_constant_default_are_left_out_of_the_arguments():
    @dataclass
    class Plain:
        order: int
        cents: int | None = None
        notes: list[str] = field(default_factory=list)
        parcel: Parcel = Parcel(None)

    class Packed(msgspec.Struct, tag=True, rename="camel"):
        order: int
        net_cents: int = 0
        notes: list[str] = []

    class Row(NamedTuple):
        order: int
        cents: int = 0
        note: str = ""

    @attrs.define
    class Defined:
        cents: int = 0
        notes: list[str] = attrs.Factory(list)

    class Model(BaseModel):
        cents: int = Field(0, alias="amount")
        rows: list[Plain] = []

    assert stored(dict[int, list[Plain]], {1: [Plain(7), Plain(8, 5)]}) == {
        "1": [{"order": 7}, {"order": 8, "cents": 5}]
    }
    assert stored(Packed, Packed(7)) == {"type": "Packed", "order": 7}
    assert stored(list[Row], [Row(7), Row(7, note="late")]) == [[7], [7, 0, "late"]]
    assert stored(Defined, Defined()) == {}
    assert stored(Model, Model(rows=[Plain(7)])) == {"rows": [{"order": 7}]}


def test_a_default_that_the_worker_could_not_supply_stays_in_the_arguments():
    @dataclass
    class Plain:
        id: UUID = field(default_factory=uuid4)
        imported: datetime = datetime(2026, 1, 2, tzinfo=UTC)
        price: Decimal = Decimal("1.0")
        limit: int | bool = 0

    assert list(stored(Plain, Plain(price=Decimal("1.00"), limit=False))) == ["id", "imported", "price", "limit"]


def test_a_model_keeps_its_tag_and_knows_which_fields_were_set():
    class Cat(BaseModel):
        kind: Literal["cat"] = "cat"
        name: str | None = None
        age: int = 0

    class Dog(BaseModel):
        kind: Literal["dog"] = "dog"

    class Home(BaseModel):
        pet: Annotated[Cat | Dog, Field(discriminator="kind")]

    assert stored(Home, Home(pet=Cat(name=None))) == {"pet": {"kind": "cat", "name": None}}


def test_a_default_that_selects_the_member_of_a_union_stays_in_the_arguments():
    class Partial(RefundModel):
        cents: int = 0

    class Request(BaseModel):
        refund: RefundModel | Partial

    assert stored(Request, Request(refund=Partial(order=7))) == {"refund": {"order": 7, "cents": 0}}


def test_ignore_fields_refuses_a_single_text():
    with pytest.raises(TypeError, match="must be a list"):
        task_of(Refund, ignore_fields="cents")


@settings(max_examples=15)
@given(st.lists(st.sampled_from(["list", "dict", "field"]), max_size=3), st.integers(0, 1))
def test_an_old_worker_runs_exactly_the_jobs_that_do_not_use_a_new_field(layers, cents):
    new = make_dataclass("Refund", [("order", int), ("cents", int, 0)])
    old = Refund
    value = new(7, cents)
    for layer in layers:
        if layer == "field":
            old, new = (make_dataclass("Box", [("content", kind)]) for kind in (old, new))
            value = new(value)
        else:
            old, new = (list[kind] if layer == "list" else dict[str, kind] for kind in (old, new))
            value = [value] if layer == "list" else {"key": value}
    if cents:
        with pytest.raises(Retry, match=r"Refund\.cents"):
            run(task_of(old), stored(new, value))
    else:
        assert "Refund(order=7)" in repr(run(task_of(old), stored(new, value)))
