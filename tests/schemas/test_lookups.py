"""A client finds a version again in its own spelling, and without the version's metadata."""

import asyncio
import base64
import json
import re
import subprocess
from pathlib import Path

import grpc_tools
import pytest
from google.type import date_pb2

from broker.schemas.jobs import Normalise
from broker.schemas.worker import ParsedSchemas
from broker.schemas.worker_process import WorkerProcess
from schemas.model import BUILT_IN_FILES, Definition, SchemaFile
from tests.clients.installation import MissingError, java_printers
from tests.schemas.examples import ORDER, ORDER_WITH_NOTE, proto, record, text_of
from tests.schemas.spellings import AVRO, DESCRIPTOR, LIST, OPTIONS, PROTOBUF, SIZE, proto2, with_field

on_shared_nodes = pytest.mark.asyncio(loop_scope="module")
PARSED = ParsedSchemas()
DECIMAL = {"type": "bytes", "logicalType": "decimal", "precision": 9}
OTHER_SCHEMAS = {
    "AVRO": [
        *(with_field("double", default=number) for number in (1, 2, 1.0000000001, None)),
        *(with_field("int", default=number) for number in (1, 1.0, "1", True)),
        *(with_field(["double", "string"], default=value) for value in (1, "1")),
        *(with_field({"type": "long", "logicalType": f"timestamp-{unit}"}) for unit in ("millis", "micros")),
        *(with_field({**DECIMAL, "scale": scale}) for scale in (0, 2)),
        *(with_field(SIZE | more) for more in ({}, {"default": "S"}, {"symbols": ["L", "S"]}, {"aliases": ["A"]})),
        *(with_field("int", **more) for more in ({}, {"order": "ignore"}, {"doc": "a"}, {"aliases": ["a"]}, {"x": 1})),
        *(with_field(kind) for kind in (LIST, {**LIST, "items": "int"}, ["null", "int"], ["int", "null"])),
    ],
    "PROTOBUF": [
        *(proto(f"message A {{ {nested} }}") for nested in ("message B {} message C {}", "message C {} message B {}")),
        *(proto(f"message A {{ map<string, {kind}> a = 1; }}") for kind in ("int32", "int64")),
        *(proto2(f"enum Size {{ {values} }}") for values in ("S = 1; L = 2;", "L = 2; S = 1;")),
        *(
            proto2(f"{OPTIONS} message A {{ optional int32 a = 1 {option}; }}", DESCRIPTOR)
            for option in ("", "[default = 1]", "[default = 2]", "[(rule).low = 1]", "[(rule).low = 2]")
        ),
    ],
    "JSON": [json.dumps({"default": value}) for value in (1, 1.5, True, "1")],
}


def normal_form(kind, text, references=()):
    files = [SchemaFile(*reference) for reference in references]
    return PARSED[Definition(kind, (*files, SchemaFile("", text)))].normal_form()


@pytest.mark.parametrize(
    ("kind", "written", "printed"),
    [
        *(pytest.param("AVRO", *pair, id=name) for name, pair in AVRO.items()),
        *(pytest.param("PROTOBUF", *pair, id=name) for name, pair in PROTOBUF.items()),
        pytest.param(
            "PROTOBUF",
            *(proto2(f"message A {{ optional bytes a = 1 [default = {value}]; }}") for value in ('"abc"', "abc")),
            id="a default of bytes",
        ),
        pytest.param("JSON", '{"minimum": 1.0}', '{"minimum":1}', id="a whole number in JSON"),
    ],
)
def test_a_print_has_the_normal_form_of_its_text(kind, written, printed):
    assert normal_form(kind, printed) == normal_form(kind, written)


@pytest.mark.parametrize("kind", OTHER_SCHEMAS)
def test_schemas_that_differ_in_a_default_a_type_or_an_option_are_never_the_same(kind):
    assert len({normal_form(kind, text) for text in OTHER_SCHEMAS[kind]}) == len(OTHER_SCHEMAS[kind])


async def look_up(api, subject, text, kind="AVRO", query="", **more):
    """Returns the version, or the code of the refusal."""
    answer = await api("POST", f"/subjects/{subject}{query}", json={"schema": text, "schemaType": kind, **more})
    return answer.body.get("version") or answer.body["error_code"]


@pytest.mark.ci
@on_shared_nodes
async def test_a_print_finds_the_version_and_registers_no_other(api, name):
    written, printed = AVRO["a name on an array"]
    schema_id = await api.register(name, json.loads(written))
    await api.register(name, json.loads(with_field(LIST, doc="newer")))
    assert await look_up(api, name, printed) == 1
    assert await api.register(name, json.loads(printed)) == schema_id
    await api.ok("DELETE", f"/subjects/{name}/versions/1")
    assert [await look_up(api, name, printed, query=query) for query in ("", "?deleted=true")] == [40403, 1]


@pytest.mark.ci
@on_shared_nodes
async def test_clients_that_search_at_once_share_the_work_on_the_versions(api, name, monkeypatch):
    versions_count = clients_count = 20
    for number in range(versions_count):
        await api.register(name, json.loads(with_field("int", doc=f"{name} {number}")))
    # As after a change of the coordinator, which has no normal forms yet.
    [node] = (node for node in api.cluster.running_nodes if node.broker_id == api.coordinator_id)
    node.coordinators.schema_host.shard_at(0).coordinator._search._normal_digests.clear()
    jobs, exchange = [], WorkerProcess._exchange
    monkeypatch.setattr(WorkerProcess, "_exchange", lambda worker, job: jobs.append(job) or exchange(worker, job))
    printed = with_field("int", doc=f"{name} 0", aliases=[], order="ascending")
    assert set(await asyncio.gather(*(look_up(api, name, printed) for _ in range(clients_count)))) == {1}
    assert sum(isinstance(job, Normalise) for job in jobs) <= versions_count + 3 * clients_count


@pytest.mark.ci
@on_shared_nodes
async def test_c1_spellings_that_have_ids_of_their_own_keep_them(api, name):
    texts = AVRO["the usual order"]
    await api.ok("PUT", f"/mode/{name}", json={"mode": "IMPORT"})
    for schema_id, text in enumerate(texts, 5_000):
        assert await api.register(name, json.loads(text), id=schema_id) == schema_id
    assert [await look_up(api, name, text) for text in texts] == [1, 2]
    assert await look_up(api, name, with_field("int", aliases=[])) == 2


@on_shared_nodes
async def test_a_generated_class_finds_the_version_that_has_its_types_as_references(api, name):
    part = record(("n", "int"), name="Part")
    await api.register(f"{name}-part", part)
    references = [{"name": "Part", "subject": f"{name}-part", "version": 1}]
    await api.register(name, record(("part", "Part")), references=references)
    assert await look_up(api, name, text_of(record(("part", part)))) == 1
    assert await look_up(api, name, text_of(record(("part", record(("n", "long"), name="Part"))))) == 40403


@on_shared_nodes
async def test_a_descriptor_with_other_indexes_is_registered_as_a_version_of_its_own(api, name):
    written, printed = PROTOBUF["a message before a map"]
    schema_id = await api.register(name, written, "PROTOBUF")
    assert await api.register(name, printed, "PROTOBUF") == schema_id
    descriptor = base64.b64encode(PARSED[Definition("PROTOBUF", (SchemaFile("", printed),))].descriptor).decode()
    registered = await api.ok(
        "POST", f"/subjects/{name}/versions", json={"schema": descriptor, "schemaType": "PROTOBUF"}
    )
    assert registered["version"] == 2


@on_shared_nodes
async def test_a_text_alone_finds_a_version_with_metadata_and_the_next_version_inherits_it(api, name):
    def metadata(**properties):
        return {"properties": {key.replace("_", ":"): value for key, value in properties.items()}}

    schema_id = await api.register(name, ORDER, metadata=metadata(owner="shop", confluent_version="1"))
    assert await api.register(name, ORDER) == schema_id
    sent = [None, metadata(owner="shop"), metadata(owner="bank"), metadata(owner="shop", confluent_version="2")]
    assert [await look_up(api, name, text_of(ORDER), metadata=given) for given in sent] == [1, 1, 40403, 40403]
    second_id = await api.register(name, ORDER_WITH_NOTE)
    assert (
        metadata(owner="shop", confluent_version="2") == (await api.ok("GET", f"/schemas/ids/{second_id}"))["metadata"]
    )
    assert [await api.register(name, schema) for schema in (ORDER, ORDER_WITH_NOTE)] == [schema_id, second_id]
    third_id = await api.register(name, ORDER_WITH_NOTE, metadata={})
    assert "metadata" not in await api.ok("GET", f"/schemas/ids/{third_id}")
    assert await look_up(api, name, text_of(ORDER_WITH_NOTE), metadata=metadata(confluent_version="3")) == 3


@on_shared_nodes
async def test_normalize_is_stored_beside_the_level_and_other_settings_are_named(api, name):
    path = f"/config/{name}"
    assert await api.ok("PUT", path, json={"normalize": True, "validateFields": False}) == {"normalize": True}
    assert await api.ok("GET", path) == {"normalize": True}
    await api.ok("PUT", path, json={"compatibility": "FULL"})
    refused = await api("PUT", path, json={"compatibility": "NONE", "compatibilityPolicy": "LENIENT", "colour": 1})
    assert "does not apply compatibilityPolicy, colour" in refused.body["message"]
    assert await api.ok("DELETE", path) == {"compatibilityLevel": "FULL", "normalize": True}
    assert await api.code("GET", path) == 40408


def installed_protos():
    """Yields the text of each `.proto` that the installed packages have, with the files that it imports."""
    folders = [Path(grpc_tools.__file__).parent / "_proto", Path(date_pb2.__file__).parents[2]]

    def imports_of(text):
        for name in set(re.findall(r'^import (?:public )?"(.+)";', text, re.MULTILINE)) - BUILT_IN_FILES:
            imported = next(folder / name for folder in folders if (folder / name).exists()).read_text()
            yield from (*imports_of(imported), (name, imported))

    for path in sorted(path for folder in folders for path in (folder / "google").rglob("*.proto")):
        if "\nedition = " not in (text := path.read_text()):  # Java's parser does not know editions
            yield text, list(dict(imports_of(text)).items())


@pytest.mark.long
@pytest.mark.timeout(900)
def test_what_the_libraries_of_java_print_has_the_normal_form_of_its_text(tmp_path):
    schemas = [
        *(("AVRO", written, ()) for written, _ in AVRO.values()),
        *(("PROTOBUF", written, ()) for written, _ in PROTOBUF.values()),
        *(("PROTOBUF", text, references) for text, references in installed_protos()),
    ]
    assert len(schemas) > 60
    paths = [tmp_path / f"{at}.{'avsc' if kind == 'AVRO' else 'proto'}" for at, (kind, _, _) in enumerate(schemas)]
    for path, (_, text, _) in zip(paths, schemas, strict=True):
        path.write_text(text)
    try:
        subprocess.run([*java_printers(), *paths], check=True, timeout=200)
    except MissingError as error:
        pytest.skip(str(error))
    assert [
        path
        for path, (kind, text, references) in zip(paths, schemas, strict=True)
        if normal_form(kind, text, references) != normal_form(kind, path.read_text(), references)
    ] == []
