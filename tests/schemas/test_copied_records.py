"""C5: a record that `--format ndjson` copies to another cluster keeps its meaning there, or is refused."""

import base64
import json

import pytest

from cli.records.outputs import export_labels
from cli.records.outputs.export_labels import MISSES_MAX
from cli.records.schema_labels import label_of
from tests.schemas.conftest import registry_cluster
from tests.schemas.examples import ORDERS, parse, record

PAYMENT = record(("cents", "long"), ("account", "long"), name="Payment")
LATER_PAYMENT = record(("cents", "long"), ("account", "long"), ("note", "string", ""), name="Payment")
USER = record(("user", "long"), ("age", "long"), name="User")
EXPORT = ("consume", "payments", "--from-beginning", "--format", "ndjson")
IMPORT = ("produce", "payments", "--input", "ndjson")


@pytest.fixture
async def source(tmp_path):
    async with registry_cluster(tmp_path / "source") as made:
        await made.cluster.create("payments")
        yield made


@pytest.fixture
async def target(tmp_path):
    async with registry_cluster(tmp_path / "target") as made:
        await made.cluster.create("payments")
        yield made


@pytest.fixture
def produce(kraft, tmp_path, monkeypatch):
    async def call(site, text, *options, code=0):
        (tmp_path / "input").write_text(text)
        with (tmp_path / "input").open() as file:
            monkeypatch.setattr("sys.stdin", file)
            return await kraft(site, *IMPORT, *options, code=code)

    return call


def binary(content):
    return {"base64": base64.b64encode(content).decode()}


def documents(text):
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.ci
async def test_an_id_that_means_another_schema_is_refused_or_translated(kraft, produce, source, target):
    await source.register("payments-value", PAYMENT)
    await source.register("payments-key", {"type": "string"})
    await produce(source, '{"key":"\\"a\\"","value":{"cents":250,"account":7}}', "--schema", "--key-schema")
    await source.register("payments-value", LATER_PAYMENT)
    in_header = {"value": binary(b"\x02\x04\x00"), "headers": [{"name": "__value_schema_id", "value": "\0\0\0\0\3"}]}
    await produce(source, json.dumps(in_header) + '\n{"value":"plain"}')
    export = (await kraft(source, *EXPORT)).out
    labels = [document.get("value_schema", {}) for document in documents(export)]
    assert [(label.get("id"), label.get("name")) for label in labels] == [(1, "Payment"), (3, "Payment"), (None, None)]

    assert "this cluster lacks that id" in (await produce(target, export, code=4)).err
    await target.register("users-value", USER)
    await target.register("payments-key", {"type": "string"})
    refused = await produce(target, export, "--schema-ids", "translate", code=4)
    assert (
        "line 1: the value was written with schema 1 (Payment), but that id is another schema here (User)"
        in refused.err
    )
    await target.register("payments-value", PAYMENT)
    await target.register("payments-value", LATER_PAYMENT | {"doc": "Only the types count."})
    assert "the same schema with the id 3: add --schema-ids translate" in (await produce(target, export, code=4)).err
    assert (await kraft(target, *EXPORT)).out == ""

    await produce(target, export, "--schema-ids", "translate")
    copied = documents((await kraft(target, *EXPORT, "--decode")).out)
    assert [(document["key"], document["value"]) for document in copied] == [
        ("a", {"cents": 250, "account": 7}),
        (None, {"cents": 1, "account": 2, "note": ""}),
        (None, "plain"),
    ]
    await produce(target, export, "--schema-ids", "keep")
    await produce(source, export)
    for site in (source, target):
        again = documents((await kraft(site, *EXPORT)).out)[3:]
        assert [document["value"] for document in again] == [document["value"] for document in documents(export)]

    # A decoded record that is encoded again does not keep the header with its former id.
    await produce(target, (await kraft(source, *EXPORT, "--decode")).out.splitlines()[1], "--schema")
    assert documents((await kraft(target, *EXPORT, "--decode")).out)[-1]["value"] == copied[1]["value"]


@pytest.mark.long
async def test_numbers_in_binary_are_not_taken_for_schema_ids(kraft, produce, source):
    await source.register("payments-value", PAYMENT)
    numbers = [5, *(schema_id << 24 for schema_id in range(1, MISSES_MAX + 50))]
    await produce(
        source, "\n".join(json.dumps({"key": binary(number.to_bytes(8)), "value": "v"}) for number in numbers)
    )
    export = await kraft(source, *EXPORT)
    assert {document.get("key_schema") for document in documents(export.out)} == {None}
    await produce(source, export.out)
    assert export.err.count("no more are looked up") == 1


@pytest.mark.long
async def test_a_number_that_begins_like_another_topics_id_is_never_translated(kraft, produce, source, target):
    await source.register("other-value", PAYMENT)
    await target.register("users-value", USER)
    await target.register("payments-value", PAYMENT)
    number = binary((20_000_000).to_bytes(8))
    await produce(source, json.dumps({"value": number}))
    export = (await kraft(source, *EXPORT)).out
    assert "add --schema-ids keep" in (await produce(target, export, "--schema-ids", "translate", code=4)).err
    await produce(target, export, "--schema-ids", "keep")
    assert (await kraft(target, "consume", "payments", "--from-beginning", "-f", "%v")).out == "\0\0\0\0\x011-\0"


@pytest.mark.long
async def test_a_schema_whose_types_are_not_served_is_named_as_unchecked(kraft, produce, source, monkeypatch):
    await source.register("payments-value", PAYMENT)
    await produce(source, '{"value":{"cents":250,"account":7}}', "--schema")
    monkeypatch.setattr(export_labels, "fetch_types", lambda client, *_: client.api.get_topic("missing"))
    export = await kraft(source, *EXPORT)
    assert (documents(export.out)[0]["value_schema"], "can't check schema 1" in export.err) == ({"id": 1}, True)
    assert "export it again" in (await produce(source, export.out, code=1)).err


@pytest.mark.long
async def test_ids_in_lines_without_labels_are_refused_until_they_are_kept(kraft, produce, source, target):
    await source.register("payments-value", PAYMENT)
    await produce(source, '{"value":{"cents":250,"account":7}}\n{"value":{"cents":1,"account":2}}', "--schema")
    lines = []
    for document in documents((await kraft(source, *EXPORT)).out):
        del document["value_schema"]
        lines.append(document)  # as the console saves it, once as base64 and once as text
    data = lines[0]["value"]["base64"]
    lines.append({"timestamp_type": "CREATE_TIME", "value": {"type": "BINARY", "data": data}})
    lines.append({"key": None, "payload": lines[1]["value"]})
    lines.append({"offset": 0, "value": "\2\4", "headers": [{"name": "__value_schema_id", "value": "\0\0\0\0\1"}]})
    for is_known in (False, True):
        if is_known:
            await target.register("users-value", USER)
        for line in lines:
            assert "add --schema-ids keep" in (await produce(target, json.dumps(line), code=4)).err
    assert (await kraft(target, *EXPORT)).out == ""
    await produce(target, "\n".join(map(json.dumps, lines)), "--schema-ids", "keep")
    await produce(target, json.dumps({"offset": 0, "key": binary(b"\0" + b"\x11" * 15), "value": "a UUID as key"}))
    assert len(documents((await kraft(target, *EXPORT)).out)) == len(lines) + 1


def test_fingerprints_in_exported_files_stay_valid():
    """If this fails, the import would refuse the exports of earlier releases."""
    fingerprints = {kind: label_of(1, parse(kind, schema).value_types()).fingerprint for kind, schema in ORDERS.items()}
    assert fingerprints == {"AVRO": "4c5c9ba0ea8a328f", "JSON": "99a9308e16ce5d06", "PROTOBUF": "af77e15a9dcb1aa5"}
