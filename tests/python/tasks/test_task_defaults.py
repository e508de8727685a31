"""A job runs with its caller's values, also after a deployment has changed the defaults and the fields."""

import dataclasses
import json
import time
from collections import namedtuple
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typing_extensions import TypedDict

from kraft_log import Job, Reject, Retry
from kraft_log.tasks import Queue

REQUIRED = object()
KINDS = {"cents": int, "currency": str, "notes": tuple[str, ...], "rate": Decimal | None}
VALUES = {"cents": [0, 5], "currency": ["EUR", "USD"], "notes": [(), ("late",)], "rate": [None, Decimal("1.10")]}
ARRAYS = ("tuple", "array struct")
STRICT = ("strict struct", "strict model")
MODELS = ("model", "strict model", "open model")
FAMILIES = ("dataclass", "attrs", "struct", "strict struct", "sparse struct", *MODELS, *ARRAYS)


def task_of(annotation, **options):
    def echo(value):
        return value

    echo.__annotations__ = {"value": annotation}
    return Queue("echoes").task(**options)(echo)


def run(annotation, record, **options):
    return task_of(annotation, **options)._queue._run(Job(value=record, timestamp=int(time.time() * 1000)))


def deployed(old, value, new):
    """Return what a worker with the annotation `new` gets from a producer with the annotation `old`."""
    return run(new, task_of(old).message(value).value)


def class_of(family, defaults, aliases=()):
    """Return a class whose fields have these defaults. An empty default comes from a factory, if the family has any."""
    kinds = {name: KINDS[name] for name in defaults}
    options = {
        name: {"default_factory": tuple} if default == () else {"default": default}
        for name, default in defaults.items()
    }
    options |= {name: {} for name, default in defaults.items() if default is REQUIRED}
    if family == "dataclass":
        fields = [(name, kinds[name], dataclasses.field(**options[name])) for name in defaults]
        return dataclasses.make_dataclass("Refund", fields, frozen=True, kw_only=True)
    if family == "attrs":
        renamed = {
            name: {key.removeprefix("default_"): given for key, given in options[name].items()} for name in defaults
        }
        body = {name: attrs.field(**renamed[name]) for name in defaults}
        return attrs.frozen(type("Refund", (), {**body, "__annotations__": kinds}), kw_only=True)
    if family == "tuple":
        kind = namedtuple("Refund", defaults, defaults=defaults.values())  # noqa: PYI024 - the fields are drawn
        kind.__annotations__ = kinds
        return kind
    alias = {name: name.upper() if name in aliases else name for name in defaults}
    if family in MODELS:
        config = {"frozen": True, "extra": {"strict model": "forbid", "open model": "allow"}.get(family)}
        fields = {name: (kinds[name], pydantic.Field(alias=alias[name], **options[name])) for name in defaults}
        return pydantic.create_model("Refund", __config__=config, **fields)
    return msgspec.defstruct(
        "Refund",
        [(name, kinds[name], msgspec.field(name=alias[name], **options[name])) for name in defaults],
        frozen=True,
        kw_only=True,
        array_like=family == "array struct",
        omit_defaults=family == "sparse struct",
        forbid_unknown_fields=family == "strict struct",
    )


def wrapped(layer, kind, value, *, in_model):
    """Return an annotation that contains `kind`, a value of it that contains `value`, and the way back."""
    if layer == "field" and in_model:
        box = pydantic.create_model("Box", content=(kind, ...))
        return box, box.model_construct(content=value), lambda outer: outer.content
    if layer == "field":
        box = dataclasses.make_dataclass("Box", [("content", kind)])
        return box, box(value), lambda outer: outer.content
    return {
        "list": (list[kind], [value, value], lambda outer: outer[1]),
        "dict": (dict[int, kind], {7: value}, lambda outer: outer[7]),
        "union": (tuple[int, kind | None], (1, value), lambda outer: outer[1]),
        "typed": (TypedDict("Typed", {"content": kind}), {"content": value}, lambda outer: outer["content"]),
        "set": (frozenset[kind], frozenset([value] if layer == "set" else []), lambda outer: next(iter(outer))),
    }[layer]


def check_deployment(data):
    draw = data.draw
    family = draw(st.sampled_from(FAMILIES))

    def draw_defaults(*more):
        names = list(KINDS)[: draw(st.integers(1, 4))] if family in ARRAYS else draw(some_names.filter(bool))
        return {name: draw(st.sampled_from([*VALUES[name], *more])) for name in names}

    some_names = st.lists(st.sampled_from(list(KINDS)), unique=True)
    old_defaults = draw_defaults()
    new_defaults = draw_defaults() if family in ARRAYS else draw_defaults(REQUIRED)
    has_aliases = family not in ("dataclass", "attrs", *ARRAYS)
    old_aliases = draw(some_names) if has_aliases else []
    new_aliases = draw(st.just(old_aliases) | some_names) if has_aliases else []
    passed = {name: draw(st.sampled_from(VALUES[name])) for name in old_defaults if draw(st.booleans())}
    old = class_of(family, old_defaults, old_aliases)
    new = class_of(family, new_defaults, new_aliases)
    value = old(**{name.upper() if family in MODELS and name in old_aliases else name: passed[name] for name in passed})
    layers = ["set"] * draw(st.booleans())
    layers += draw(st.lists(st.sampled_from(["list", "dict", "union", "typed", "field"]), max_size=2))
    ways_back = []
    for layer in layers:
        new = wrapped(layer, new, None, in_model=family in MODELS)[0]
        old, value, way_back = wrapped(layer, old, value, in_model=family in MODELS)
        ways_back.append(way_back)

    used = {name for name in passed if family in MODELS or passed[name] != old_defaults[name]}
    renamed = {name for name in old_defaults if (name in old_aliases) != (name in new_aliases)}
    unknown = renamed | (old_defaults.keys() - new_defaults.keys())
    required = {name for name, default in new_defaults.items() if default is REQUIRED}
    is_lacking = bool(required - old_defaults.keys())
    must_wait = is_lacking or bool(used & unknown and family != "open model")
    # With neither all of the stored fields nor none of them does the worker get a value that shows its class.
    may_wait = bool(required & renamed or (required - used and unknown and family in STRICT))
    try:
        arrived = deployed(old, value, new)
    except Retry:
        assert must_wait or may_wait
        return
    assert not must_wait
    for way_back in reversed(ways_back):
        arrived = way_back(arrived)
    extras = used & unknown  # only a model that allows extras has come this far with any
    expected = new_defaults | {name: given for name, given in (old_defaults | passed).items() if name not in extras}
    assert {name: getattr(arrived, name) for name in new_defaults} == {name: expected[name] for name in new_defaults}
    if family in MODELS and not extras:
        assert arrived.model_fields_set == passed.keys()
        assert not arrived.model_extra


@pytest.mark.ci
@settings(max_examples=60, deadline=None)
@given(st.data())
def test_a_job_gets_its_callers_values_or_waits_after_any_change_of_a_class(data):
    check_deployment(data)


@pytest.mark.long
@settings(max_examples=1000, deadline=None)
@given(st.data())
def test_a_job_gets_its_callers_values_or_waits_after_a_thousand_changes(data):
    check_deployment(data)


@pytest.mark.parametrize("family", FAMILIES)
def test_a_changed_default_changes_no_stored_job(family):
    old = class_of(family, {"cents": 0, "currency": "EUR", "notes": ()})
    new = class_of(family, {"cents": 5, "currency": "USD"})
    arrived = deployed(old, old(currency="EUR"), new)
    assert (arrived.cents, arrived.currency) == (0, "EUR")


def test_the_record_has_the_omitted_fields_apart_from_the_arguments():
    refund = class_of("struct", {"cents": 0, "currency": "EUR"}, aliases=["currency"])
    record = json.loads(task_of(list[refund]).message([refund(cents=5)]).value)
    assert list(record) == ["task", "kwargs", "id", "omitted_fields"]
    assert record["kwargs"] == {"value": [{"cents": 5}]}
    omitted = {"fields": {"CURRENCY": "EUR"}, "attributes": {"CURRENCY": "currency"}}
    assert record["omitted_fields"] == {"value": {"inside": {"0": omitted}}}
    assert b"omitted" not in task_of(refund).message(refund(cents=5, currency="USD")).value


def test_a_record_without_omitted_fields_gets_the_workers_defaults():
    refund = class_of("dataclass", {"cents": 0, "currency": "USD"})
    assert run(refund, b'{"task":"echo","kwargs":{"value":{"cents":5}}}') == refund(cents=5, currency="USD")


def test_an_edited_record_runs_with_its_edited_arguments():
    refund = class_of("dataclass", {"currency": "EUR", "rate": None})
    record = task_of(list[refund]).message([refund(), refund()]).value
    edited = record.replace(b"[{},{}]", b'[{"currency":"USD","rate":1.10}]')
    [arrived] = run(list[refund], edited)
    assert (arrived.currency, str(arrived.rate)) == ("USD", "1.10")
    with pytest.raises(Reject, match="omitted_fields"):
        run(refund, b'{"task":"echo","omitted_fields":7}')


@pytest.mark.parametrize("strict", [False, True])
def test_a_default_that_is_an_object_keeps_its_fields(strict):
    def order_of(refund):
        return msgspec.defstruct("Order", [("refund", refund, refund())], forbid_unknown_fields=strict)

    family = "strict struct" if strict else "struct"
    old = order_of(class_of(family, {"cents": 0, "currency": "EUR"}))
    new = order_of(class_of(family, {"currency": "USD"}))
    assert deployed(old, old(), new).refund.currency == "EUR"


def test_each_member_of_a_union_keeps_its_own_defaults():
    def kinds_of(currency):
        class Card(pydantic.BaseModel, frozen=True):
            kind: Literal["card"] = "card"
            paid_in: str = currency

        class Cash(pydantic.BaseModel, frozen=True):
            kind: Literal["cash"] = "cash"
            paid_in: str = currency.lower()

        return Card, Cash, pydantic.RootModel[set[Annotated[Card | Cash, pydantic.Field(discriminator="kind")]]]

    card, cash, old = kinds_of("EUR")
    arrived = deployed(old, old({card(), cash(), card(paid_in="CHF")}), kinds_of("USD")[2])
    found = {(payment.kind, payment.paid_in, *payment.model_fields_set) for payment in arrived.root}
    assert found == {("card", "EUR"), ("cash", "eur"), ("card", "CHF", "paid_in")}


def test_an_unset_field_with_a_factory_keeps_its_value_and_stays_unset():
    class Patch(pydantic.BaseModel):
        id: UUID = pydantic.Field(default_factory=uuid4)
        name: str | None = None
        note: str | None = None

    patch = Patch(name=None)
    arrived = deployed(Patch, patch, Patch)
    assert (arrived.id, arrived.model_dump(exclude_unset=True)) == (patch.id, {"name": None})


@pytest.mark.skipif(not hasattr(pydantic.Field(), "exclude_if"), reason="not applicable: Pydantic is older than 2.12")
@pytest.mark.parametrize("given_fields", [{}, {"currency": "EUR"}])
def test_a_field_that_a_model_leaves_out_for_its_value_keeps_that_value(given_fields):
    def refund_class(default):
        field = pydantic.Field(default, exclude_if=lambda currency: currency == default)
        return pydantic.create_model("Refund", currency=(str, field))

    former = refund_class("EUR")
    arrived = deployed(former, former(**given_fields), refund_class("USD"))
    assert (arrived.currency, arrived.model_fields_set) == ("EUR", set(given_fields))


def test_a_field_that_is_renamed_behind_an_alias_or_a_validator_keeps_its_value():
    class Aliased(pydantic.BaseModel):
        money: str = pydantic.Field("USD", validation_alias=pydantic.AliasChoices("money", "currency"))

    class Migrated(pydantic.BaseModel):
        money: str = "USD"

        @pydantic.model_validator(mode="before")
        @classmethod
        def migrate(cls, data):
            return {"money": data["currency"]} if "currency" in data else data

    old = class_of("model", {"currency": "EUR"})
    assert [deployed(old, old(), new).money for new in (Aliased, Migrated)] == ["EUR", "EUR"]


def test_a_job_waits_if_its_default_no_longer_fits_or_has_another_place():
    @dataclasses.dataclass
    class Narrowed:
        rate: Decimal = Decimal(1)

    class Reordered(NamedTuple):
        fee: int = 1
        cents: int = 0

    old = class_of("dataclass", {"rate": None})
    with pytest.raises(Retry, match=r"got `null` - at `\$\.rate`"):
        deployed(old, old(), Narrowed)
    old = class_of("tuple", {"cents": 0})
    with pytest.raises(Retry, match=r"Reordered\.cents is stored by its place"):
        deployed(old, old(), Reordered)


def test_an_eager_task_gets_the_unset_fields_as_a_worker_does():
    refund = class_of("model", {"cents": 0, "currency": "EUR"})
    seen = []

    @Queue("refunds", eager=True).task
    def pay(given: refund):
        seen.append((given.currency, given.model_fields_set))

    pay.enqueue(refund(cents=5))
    assert seen == [("EUR", {"cents"})]
