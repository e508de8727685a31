"""`schema=` means the same in every call that writes, and in every call that reads."""

import asyncio
import inspect
import json
import re

import pydantic
import pytest
import sqlalchemy

import kraft_log
from kraft_log import AsyncClient, Record, Refused, ScheduledMessage
from kraft_log.outbox import Outbox

REFUND = {"cents": 250}


def send_in_batch(kraft, topic, schema):
    with kraft.atomic() as batch:
        batch.send(topic, REFUND, schema=schema)


WRITES = {
    "send": lambda kraft, topic, schema: kraft.send(topic, REFUND, schema=schema),
    "send_many": lambda kraft, topic, schema: kraft.send_many(topic, [REFUND], schema=schema),
    "schedule": lambda kraft, topic, schema: kraft.schedule(topic, REFUND, delay_s=0, schema=schema),
    "schedule_many": lambda kraft, topic, schema: kraft.schedule_many(
        topic, [ScheduledMessage(REFUND, delay_s=0)], schema=schema
    ),
    "atomic": send_in_batch,
}
READS = {
    "read": lambda kraft, topic, schema: kraft.read(topic, schema=schema),
    "consume": lambda kraft, topic, schema: kraft.consume(topic, group=topic, schema=schema),
    "work": lambda kraft, topic, schema: kraft.work(topic, print, group=topic, drain=True, schema=schema),
}


@pytest.fixture
def schema_ids(kraft_client, topic):
    """The id of the schema that each value of the argument names. `REFUND` fits both schemas."""
    ids = {}
    for argument, name in ((True, "value"), (f"{topic}-Refund", "Refund")):
        schema = {"type": "record", "name": name, "fields": [{"name": "cents", "type": "long"}]}
        ids[argument] = kraft_client.api.register_schema(f"{topic}-{name}", {"schema": json.dumps(schema)})["id"]
    return ids


def schema_id_of(record):
    return int.from_bytes(record.value[1:5])


def test_the_tests_below_cover_every_public_call_with_the_argument():
    classes = [Outbox, *(one for name in kraft_log.__all__ if inspect.isclass(one := getattr(kraft_log, name)))]
    found = {
        name
        for one in classes
        for name, method in inspect.getmembers(one, inspect.isfunction)
        if "schema" in inspect.signature(method).parameters
    }
    assert found == {*WRITES, *READS, "asend"} - {"atomic"}


@pytest.mark.ci
def test_every_write_encodes_with_the_subject_that_it_names(kraft, kraft_client, topic, schema_ids):
    records = kraft_client.read(topic, follow=True)
    for name, write in WRITES.items():
        for argument, schema_id in schema_ids.items():
            write(kraft, topic, argument)
            assert schema_id_of(next(records)) == schema_id, name
        with pytest.raises(Refused, match=f"{topic}-missing"):
            write(kraft, topic, f"{topic}-missing")
    assert [record.json() for record in kraft.read(topic, schema=True)] == [REFUND] * 2 * len(WRITES)


@pytest.mark.ci
async def test_the_outbox_encodes_with_the_subject_that_it_names(kraft_client, topic, schema_ids, tmp_path):
    engine = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/app.db")
    outbox = Outbox(engine, client=kraft_client)
    outbox.create_tables()
    with engine.begin() as tx:
        for argument in schema_ids:
            outbox.send(tx, topic, REFUND, key="alice", schema=argument)
        with pytest.raises(TypeError, match="name of a subject"):
            outbox.send(tx, topic, REFUND, schema=1)
        with pytest.raises(TypeError, match="name of a subject"):
            await outbox.asend(tx, topic, REFUND, schema=1)
    await outbox.arelay(drain=True)
    engine.dispose()
    assert list(map(schema_id_of, kraft_client.read(topic))) == list(schema_ids.values())


@pytest.mark.ci
async def test_sends_that_share_a_request_keep_their_subjects_and_their_order(
    kraft_cluster, kraft_client, topic, schema_ids
):
    arguments = [*schema_ids, f"{topic}-missing", *schema_ids]
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        sends = (kraft.send(topic, {"cents": at}, schema=argument) for at, argument in enumerate(arguments))
        outcomes = await asyncio.gather(*sends, return_exceptions=True)
    assert [isinstance(outcome, Refused) for outcome in outcomes] == [False, False, True, False, False]
    assert list(map(schema_id_of, kraft_client.read(topic))) == [*schema_ids.values()] * 2
    assert [record.json()["cents"] for record in kraft_client.read(topic, schema=True)] == [0, 1, 3, 4]


def test_every_call_refuses_an_argument_that_it_would_ignore(connect):
    kraft = connect("127.0.0.1:1", timeout_s=0.1)
    for mistake in ("", 17, None, {"type": "long"}, Record):
        for write in WRITES.values():
            with pytest.raises(TypeError, match="True, False or the name of a subject"):
                write(kraft, "orders", mistake)
    for mistake in ("orders-Refund", 17, None, Record):
        for read in READS.values():
            with pytest.raises(TypeError, match="schema must be True or False"):
                read(kraft, "orders", mistake)


class Refund(pydantic.BaseModel):
    cents: int


@pytest.mark.parametrize("model", [(), (dict,), (Refund,)])
def test_json_names_the_schema_of_a_value_that_was_not_decoded(model):
    with pytest.raises(ValueError, match=r"offset 3 of orders-0: .* schema of id 258\. .*schema=True.*--decode"):
        Record("orders", offset=3, value=b"\0\0\0\1\2\xf4\3").json(*model)
    for value in (b"{", b"\0\0\1", (17).to_bytes(8)):
        with pytest.raises(ValueError, match=r"JSON|truncated") as raised:
            Record(value=value).json(*model)
        assert "schema" not in str(raised.value)


def avro(*fields):
    return {"schema": json.dumps({"type": "record", "name": "Refund", "fields": fields})}


CENTS = {"name": "cents", "type": "long", "default": 0}
NOTE = {"name": "note", "type": "string", "default": ""}


@pytest.mark.parametrize("write", WRITES)
def test_an_old_producer_uses_the_newest_version_that_takes_its_value(kraft, kraft_client, topic, write):
    subject = f"{topic}-value"
    kraft_client.api.update_subject_config(subject, {"compatibility": "FULL"})
    versions = [avro(CENTS), avro(CENTS, NOTE), avro(NOTE, CENTS), avro(NOTE)]
    ids = [kraft_client.api.register_schema(subject, version)["id"] for version in versions]
    kraft_client.api.delete_subject_version(subject, "3")

    WRITES[write](kraft, topic, True)  # noqa: FBT003 - the argument `schema`

    assert int.from_bytes(next(kraft_client.read(topic, follow=True)).value[1:5]) == ids[1]


@pytest.mark.parametrize("write", WRITES)
def test_a_forgotten_required_field_is_refused_although_an_older_version_lacks_it(kraft, kraft_client, topic, write):
    subject = f"{topic}-value"
    kraft_client.api.update_subject_config(subject, {"compatibility": "FORWARD"})
    for version in (avro(CENTS), avro(CENTS, {"name": "currency", "type": "string"})):
        kraft_client.api.register_schema(subject, version)

    with pytest.raises(Refused, match="currency"):
        WRITES[write](kraft, topic, True)  # noqa: FBT003 - as above


def test_http_takes_an_older_version_only_on_request_and_names_it(kraft_client, topic):
    for version in (avro(CENTS, NOTE), avro(NOTE)):
        kraft_client.api.register_schema(f"{topic}-value", version)

    with pytest.raises(Refused, match="cents"):
        kraft_client.api.produce_record(topic, {"value": {"data": REFUND}})
    receipt = kraft_client.api.produce_record(topic, {"value": {"data": REFUND, "schema_version": "compatible"}})

    assert receipt["value"]["schema_version"] == 1


@pytest.mark.parametrize("is_closed", [False, True])
def test_the_refusal_of_an_added_property_names_a_level_that_allows_it(kraft_client, topic, is_closed):
    def schema(**fields):
        config = pydantic.ConfigDict(extra="forbid" if is_closed else "ignore")
        model = pydantic.create_model("Refund", __config__=config, cents=(int, ...), **fields)
        return {"schemaType": "JSON", "schema": json.dumps(model.model_json_schema())}

    subject = f"{topic}-value"
    kraft_client.api.update_subject_config(subject, {"compatibility": "FULL"})
    kraft_client.api.register_schema(subject, schema())
    with pytest.raises(Refused) as refusal:
        kraft_client.api.register_schema(subject, schema(note=(str | None, None)))

    level = re.search(r"level to (\w+)", str(refusal.value))[1]
    kraft_client.api.update_subject_config(subject, {"compatibility": level})
    assert kraft_client.api.register_schema(subject, schema(note=(str | None, None)))["version"] == 2
