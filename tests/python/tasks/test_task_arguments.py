"""A task's arguments arrive as they were sent, or `enqueue` refuses them. Mistakes in a definition show at once."""

import enum
import functools
import importlib
import json
import sys
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from freezegun import freeze_time
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, ConfigDict, Field, SecretStr, computed_field

from kraft_log import AsyncClient, Job, Reject
from kraft_log.records import to_bytes
from kraft_log.tasks import Queue


@dataclass
class Order:
    id: UUID
    total: Decimal


@dataclass
class GiftOrder(Order):
    greeting: str


class Point(NamedTuple):
    x: int
    day: date


class Colour(enum.StrEnum):
    RED = "red"


class Buyer(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid")
    born: date = Field(alias="bornOn")
    secret: SecretStr | None = None

    @computed_field
    def year(self) -> int:
        return self.born.year


DAY, ORDER = date(2026, 1, 2), Order(UUID(int=7), Decimal("9.90"))
SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()
JSON = st.recursive(SCALARS, lambda one: st.lists(one) | st.dictionaries(st.text(), one), max_leaves=5)


def echo_of(annotation):
    def echo(value, other=1):
        return value

    echo.__annotations__ = {"value": annotation, "return": "KnownOnlyToTypeCheckers"}
    return Queue("echoes").task(echo)


def arrival_of(annotation, value):
    task = echo_of(annotation)
    return task._queue._run(Job(value=task.message(value).value))


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        ("list[Order]", [ORDER]),
        (dict[UUID, set[int]], {ORDER.id: {1}}),
        (tuple[bytes, timedelta, Colour], (b"\xff", timedelta(days=1), Colour.RED)),
        (Point, Point(1, DAY)),
        (time, time(9, 30)),
        (Buyer | None, Buyer(bornOn=DAY)),
        (Buyer | None, None),
        (object, {"a": [1.5]}),
    ],
)
def test_an_argument_arrives_with_its_types(annotation, value):
    assert repr(arrival_of(annotation, value)) == repr(value)


def test_a_time_in_the_repeated_hour_keeps_its_offset():
    moment = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    assert arrival_of(datetime, moment).isoformat() == "2026-10-25T02:30:00+01:00"


@pytest.mark.parametrize(
    ("annotation", "value", "words"),
    [
        (int, "5", "Expected `int`"),
        (UUID, str(ORDER.id), "a str would arrive as a UUID"),
        (Any, {"id": ORDER.id}, "a UUID would arrive as a str"),
        (Any, (1, 2), "a tuple would arrive as a list"),
        (Any, {1: 2}, "a dict would arrive changed"),
        (Any, Colour.RED, "a Colour would arrive as a str"),
        (dict, {Colour.RED: 1}, "a Colour would arrive as a str"),
        (set, {Colour.RED}, "a Colour would arrive as a str"),
        (Buyer, {"secret": "never shown"}, "fit: Buyer.bornOn: Field required$"),
        (float, float("nan"), "can't store NaN or infinity: pass None"),
        (float | None, float("nan"), "can't store NaN or infinity"),
        (dict[str, list[float]], {"limits": [1.0, float("inf")]}, "can't store NaN or infinity"),
        (set[float], {float("-inf")}, "can't store NaN or infinity"),
        (str, "\ud800", "surrogates"),
        (Order, GiftOrder(ORDER.id, ORDER.total, "hi"), "a GiftOrder would arrive as"),
        (Buyer, Buyer(bornOn=DAY, secret=SecretStr("s")), "a SecretStr would arrive changed"),
        (time, time(9, tzinfo=ZoneInfo("Europe/Berlin")), "a time would arrive changed"),
        (Path, Path(), "can't be stored as JSON"),
        (Order | GiftOrder, ORDER, "can't use the annotation of value"),
        ("Missing", 1, "not under TYPE_CHECKING"),
    ],
    ids=lambda one: ascii(one)[:20],
)
def test_an_argument_that_would_arrive_changed_is_refused(annotation, value, words):
    with pytest.raises(TypeError, match=words):
        echo_of(annotation).message(value)


def test_an_argument_that_contains_itself_is_refused():
    value = []
    value.append(value)
    with pytest.raises(TypeError, match="recursion"):
        echo_of(Any).message(value)


@settings(max_examples=30)
@given(JSON)
def test_any_json_passes_without_a_type(value):
    assert repr(arrival_of(Any, value)) == repr(value)


@settings(max_examples=30)
@given(st.sampled_from(["task", "args", "kwargs"]), JSON)
def test_a_damaged_record_never_reaches_the_function(field, value):
    with pytest.raises((Reject, LookupError, TypeError)):
        echo_of(Order)._queue._run(Job(value=json.dumps({"task": "echo", field: value}).encode()))


def test_an_ordered_dict_never_arrives_in_another_order():
    steps = OrderedDict(a=1, b=2)
    assert list(arrival_of(dict[str, int], steps)) == ["a", "b"]
    steps.move_to_end("a")
    with pytest.raises(TypeError, match="convert it"):
        arrival_of(dict[str, int], steps)


def test_a_delay_of_zero_needs_no_schedule_and_so_keeps_the_order():
    assert echo_of(int).using(key="k", delay_s=timedelta(0)).message(5).key == "k"


def test_a_record_begins_with_the_name_and_has_no_defaults():
    assert echo_of(int).message(5).value.startswith(b'{"task":"echo","kwargs":{"value":5},"id":"')


@pytest.mark.skipif(sys.version_info < (3, 14), reason="not applicable: annotations are lazy only from Python 3.14 on")
def test_a_lazy_annotation_may_name_a_later_class():
    queue = Queue("lazy")

    @queue.task
    def echo(items: list[Later]) -> Undefined:  # noqa: F821 - that is the point
        return items

    @dataclass
    class Later:
        day: date

    assert queue._run(Job(value=echo.message([Later(DAY)]).value)) == [Later(DAY)]


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        (lambda queue, task: queue.task("name"), "Pass a name as name="),
        (lambda queue, task: queue.task(name="a")(lambda: (yield)), "does not yield"),
        (lambda queue, task: queue.task(name="a")(lambda *rest: 1), "stored by name"),
        (lambda queue, task: queue.task(name="a")(lambda one, /: 1), "stored by name"),
        (lambda queue, task: queue.task(name="taken")(lambda: 1), "has a task taken already"),
        (lambda queue, task: queue.task(cron="@daily"), "both cron and timezone"),
        (lambda queue, task: queue.task(name="a", cron="@daily", timezone="UTC")(lambda day: 1), "needs a default"),
        (lambda queue, task: queue.task(queue.task(echo_of)), "has a task echo_of already"),
        (lambda queue, task: queue.task(functools.wraps(echo_of)(lambda *args: 1)), "let its wrapper take"),
        (lambda queue, task: task.message(1), "too many positional"),
        (lambda queue, task: task.using(key="k").using(urgent=True), "beside the other jobs of its key"),
        (lambda queue, task: task.using(delay_s=5).message(), "only key and headers"),
        (lambda queue, task: echo_of(int).using(urgent=True), "give the queue urgent_topic"),
        (lambda queue, task: Queue("q", client=AsyncClient("127.0.0.1:1")), "also for aenqueue"),
    ],
)
def test_a_mistake_gets_an_error_that_says_what_to_do(mistake, words):
    queue = Queue("mistakes", order="key", urgent_topic="urgent")
    task = queue.task(name="taken")(lambda: 1)
    with pytest.raises((TypeError, ValueError), match=words):
        mistake(queue, task)


def test_a_notebook_replaces_a_task_that_it_defines_again():
    module = {"__name__": "shop", "queue": Queue("reloaded")}
    for version in (1, 2):
        exec(f"@queue.task\ndef job(): return {version}", module)
    assert module["queue"]._run(Job(value=b'{"task": "job"}')) == 2


def test_a_loop_does_not_replace_its_earlier_tasks():
    with pytest.raises(ValueError, match="has a task job already"):
        exec("for zone in 'ab':\n @queue.task\n def job(zone=zone): pass", {"queue": Queue("looped")})


def test_a_module_replaces_its_task_only_when_it_is_reloaded(tmp_path, monkeypatch):
    definition, file = "@queue.task\ndef job(): return {}\n".format, tmp_path / "reloaded_tasks.py"
    file.write_text("from kraft_log.tasks import Queue\nqueue = Queue('reloaded')\n" + definition(1))
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module(file.stem)
    try:
        file.write_text(definition(2))
        assert importlib.reload(module).queue._run(Job(value=b'{"task": "job"}')) == 2
        file.write_text(definition(3) + definition(4))
        with pytest.raises(ValueError, match="has a task job already"):
            importlib.reload(module)
    finally:
        del sys.modules[file.stem]


def test_frozen_times_are_stored_like_real_ones():
    early, expected = echo_of(tuple[datetime, date]), (datetime(2024, 3, 1, 12, tzinfo=UTC), date(2024, 3, 1))
    with freeze_time("2024-03-01 12:00"):
        now = datetime.now(UTC), datetime.now(UTC).date()
        assert to_bytes(now) == b'["2024-03-01T12:00:00Z","2024-03-01"]'
        for task in (early, echo_of(tuple[datetime | None, date])):
            assert task._queue._run(Job(value=task.message(now).value)) == expected
        with pytest.raises(TypeError, match="would arrive as a str"):
            echo_of(Any).message(now[0])


def test_a_method_warns_and_is_not_enqueued_but_other_functions_are():
    queue = Queue("q")
    with pytest.warns(RuntimeWarning, match="remind is a method") as caught:

        class Reminders:
            @queue.task
            def remind(self, customer=None): ...

            @staticmethod
            @queue.task
            def static(customer): ...

            def bound(self, cls): ...

    @queue.task
    def plain(cls): ...

    assert [one.filename for one in caught] == [__file__]
    with pytest.raises(TypeError, match="no worker could pass self"):
        Reminders().remind.enqueue(17)
    calls = [task.message(17).value for task in (Reminders.static, plain, queue.task(Reminders().bound))]
    assert [json.loads(call)["kwargs"] for call in calls] == [{"customer": 17}, {"cls": 17}, {"cls": 17}]
