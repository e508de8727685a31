"""A deployment that follows the registry's rules strands no committed row."""

import json
import threading

import pytest

from tests.python.harness.both_clients import values
from tests.python.outbox.relays import AFTER_SEND, crash, failures, send, tapped

pytestmark = pytest.mark.ci

CENTS, NOTE = {"name": "cents", "type": "long"}, {"name": "note", "type": "string", "default": ""}


@pytest.fixture
def register(kraft_client, topic):
    def register_fields(*fields):
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
        return kraft_client.api.register_schema(f"{topic}-value", {"schema": schema})["id"]

    return register_fields


def written(kraft_client, topic):
    """Return each record's schema id and value."""
    ids = [int.from_bytes(record.value[1:5]) for record in kraft_client.read(topic)]
    return list(zip(ids, map(json.loads, values(kraft_client.read(topic, schema=True))), strict=True))


def test_each_row_gets_the_newest_version_that_takes_it_whole(engine, outbox, kraft_client, topic, register):
    first = register(CENTS, NOTE)
    orders = [{"cents": 1, "note": "a gift"}, {"cents": 2}, {"cents": 3, "note": "another"}]
    send(engine, outbox, topic, *orders, key="alice", schema=True)
    second = register(CENTS)
    assert (outbox.relay(drain=True), failures(outbox)) == (3, [])
    assert written(kraft_client, topic) == list(zip([first, second, first], orders, strict=True))


def test_a_repeat_has_the_version_that_the_row_got_first(engine, outbox, kraft_client, topic, register):
    first = register(CENTS, NOTE)
    register(CENTS)
    send(engine, outbox, topic, {"cents": 1, "note": "a gift"}, schema=True)
    stop = threading.Event()

    async def stop_after_refusal(send_batch, _):
        stop.set()
        return await send_batch()

    with tapped(stop_after_refusal):
        assert outbox.relay(stop=stop) == 0
    crash(engine, outbox, AFTER_SEND)
    register(CENTS, NOTE, {"name": "tip", "type": "long", "default": 0})
    outbox.relay(drain=True)
    assert (written(kraft_client, topic), failures(outbox)) == ([(first, {"cents": 1, "note": "a gift"})], [])


def test_a_named_version_and_a_version_that_the_latest_cannot_read_are_no_way_out(
    engine, outbox, kraft_client, topic, register
):
    kraft_client.api.update_subject_config(f"{topic}-value", {"compatibility": "FORWARD"})
    register(CENTS)
    register(CENTS, {"name": "currency", "type": "string"})
    (forgotten,) = send(engine, outbox, topic, {"cents": 1}, schema=True)
    (named,) = send(engine, outbox, topic, {"cents": 1, "currency": "EUR"}, schema=True, schema_version=1)
    assert outbox.relay(drain=True) == 0
    assert failures(outbox) == [(forgotten, "refused"), (named, "refused")]


@pytest.mark.parametrize("has_subject", [True, False])
def test_a_new_version_releases_the_rows_that_a_schema_has_refused(
    engine, outbox, kraft_client, topic, register, has_subject
):
    if has_subject:
        register(CENTS)
    orders = [{"cents": 1, "note": "too early"}, {"cents": 2, "note": "behind it"}]
    send(engine, outbox, topic, *orders, key="alice", schema=True)
    (wrong,) = send(engine, outbox, topic, {"cents": "many"}, schema=True)
    (dropped,) = send(engine, outbox, topic, {"cents": "some"}, schema=True)
    (lost,) = send(engine, outbox, f"{topic}-missing", {"cents": 4})
    assert (outbox.relay(drain=True), outbox.relay(drain=True), outbox.drop([dropped])) == (0, 0, 1)

    latest = register(CENTS, NOTE)
    kraft_client.create_topic(f"{topic}-missing")
    assert outbox.relay(drain=True) == 2
    assert written(kraft_client, topic) == [(latest, order) for order in orders]
    assert failures(outbox) == [(wrong, "refused"), (lost, "refused")]
    with engine.connect() as tx:
        assert tx.exec_driver_sql("SELECT id FROM kraft_outbox_refusals").all() == [(wrong,)]
