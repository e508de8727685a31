"""The block of `producer.batch()` ends without an exception only if all its tasks are on disk."""

import contextlib

import pytest
from kombu import Producer
from kombu.exceptions import OperationalError

from kraft_log import Client, Unavailable
from kraft_log.celery import batches

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(not hasattr(Producer, "batch"), reason="not applicable: batches need kombu 5.7"),
]


@pytest.fixture
def producer(app, request):
    app.conf.broker_transport_options = getattr(request, "param", {"batches": True})
    with app.connection() as connection:
        yield Producer(connection)


@pytest.fixture
def send(app, producer):
    return lambda tasks, **options: [app.send_task(task, producer=producer, **options) for task in tasks]


@pytest.fixture
def stored(kraft, name):
    kraft.create_topic(f"{name}.celery")
    return lambda queue="celery": "".join(record.json()["task"] for record in kraft.read(f"{name}.{queue}"))


def test_tasks_are_stored_in_order_when_the_batch_is_full_and_at_its_end(producer, send, stored, kraft, name):
    with producer.batch(max_size=3):
        send("abcd")
        send("e", queue="other")
        send("f", countdown=3600)
        assert stored() == "abc"
    assert (stored(), stored("other"), len(list(kraft.schedules(f"{name}.celery")))) == ("abcd", "e", 1)


def test_large_tasks_do_not_pile_up_in_memory(producer, send, stored, monkeypatch):
    monkeypatch.setattr(batches, "HELD_BYTES_MAX", 20_000)
    with producer.batch():
        send("abc", args=["x" * 10_000])
        assert stored() == "ab"


@pytest.mark.parametrize("producer", [{}], indirect=True)
def test_task_in_a_block_is_stored_at_once_without_the_option(producer, send, stored):
    assert not producer.supports_batch_publish
    with producer.batch():
        send("a")
        assert stored() == "a"


def test_exception_discards_the_rest_and_stays_the_blocks_exception(producer, send, stored):
    with contextlib.suppress(KeyError), producer.batch(max_size=2):
        send("abc")
        raise KeyError
    send("d")
    assert stored() == "abd"


def test_block_raises_after_a_failed_flush_that_the_application_has_caught(producer, send, stored, monkeypatch):
    def time_out(*_):
        raise Unavailable("no node responds")

    with pytest.raises(OperationalError, match="may not be stored"), producer.batch(max_size=2):  # noqa: PT012 - at its end
        monkeypatch.setattr(Client, "send_many", time_out)
        with pytest.raises(OperationalError, match="no node responds"):
            send("ab")
        monkeypatch.undo()
    assert stored() == ""


def test_outer_block_raises_if_a_nested_one_has_discarded_its_tasks(producer, send):
    with pytest.raises(OperationalError, match="nested"), producer.batch():  # noqa: PT012 - the block's end raises
        send("a")
        with contextlib.suppress(KeyError), producer.batch():
            raise KeyError
