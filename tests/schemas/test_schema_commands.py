"""`kraft schema`, `produce --schema`, `consume --decode`, and schemas in backups, against real nodes."""

import json
import re

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from schemas.model import SKIPPED_IDS
from tests.schemas.conftest import registry_cluster
from tests.schemas.examples import ORDER, ORDER_WITH_NOTE, ORDERS, proto, record, text_of
from tests.waiting import until


@pytest.fixture
async def source(tmp_path):
    async with registry_cluster(tmp_path / "source") as made:
        yield made


@pytest.fixture
async def target(tmp_path):
    async with registry_cluster(tmp_path / "target") as made:
        yield made


def save(path, schema):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text_of(schema))
    return path


@pytest.mark.ci
async def test_a_schema_from_its_file_to_its_deletion(kraft, source, tmp_path):
    first, second, bad = (
        save(tmp_path / f"{at}.avsc", one) for at, one in enumerate((ORDER, ORDER_WITH_NOTE, record(("n", "int"))))
    )
    assert "Version 1 of s has the id 1.\n" in (await kraft(source, "schema", "register", "s", first)).out
    await kraft(source, "schema", "check", "s", second)
    for verb in ("check", "register"):
        assert (
            "\n  version 1, read by the new one: Order.n: the writer lacks"
            in (await kraft(source, "schema", verb, "s", bad, code=1)).err
        )
    await kraft(source, "schema", "register", "s", second)
    assert (await kraft(source, "schema", "list")).out.splitlines()[1].split() == ["s", "2", "2", "AVRO", "-"]
    assert json.loads((await kraft(source, "schema", "get", "s", "1")).out) == ORDER
    assert '+      "name": "note",' in (await kraft(source, "schema", "diff", "s")).out.splitlines()
    assert (await kraft(source, "schema", "compatibility", "s", "--set", "none")).out.endswith("NONE\n")
    assert (await kraft(source, "schema", "compatibility", "s", "--set", "default")).out.endswith("BACKWARD\n")
    await kraft(source, "schema", "delete", "s", code=1)
    await kraft(source, "schema", "delete", "s", "1", "-y")
    await kraft(source, "schema", "delete", "s", "--permanent", "-y")
    await kraft(source, "schema", "get", "--id", "1", code=3)


@pytest.mark.ci
async def test_the_cells_of_a_csv_file_get_the_types_of_the_schemas(kraft, source, tmp_path, monkeypatch):
    await source.register("t-value", record(("id", "long"), ("zip", "string"), ("total", ["null", "double"])))
    await source.register("t-key", {"type": "long"})
    await source.cluster.create("t")
    (tmp_path / "rows").write_text("id;zip;total\n1;01234;1,5\n2;;\nx;9;1\n")
    options = ("--input", "csv", "--key-field", "id", "--decimal", ",", "--key-schema", "--schema")
    with (tmp_path / "rows").open() as rows:
        monkeypatch.setattr("sys.stdin", rows)
        failed = await kraft(source, "produce", "t", *options, code=1)
    assert "line 4: the key does not fit" in failed.err, failed
    assert "missing from line 4 on" in failed.err, failed
    printed = await kraft(source, "consume", "t", "--from-beginning", "--decode", "--format", "csv")
    rows = [line.split(",", 4)[4] for line in printed.out.splitlines()]
    assert rows == ["key,value,headers,id,zip,total", "1,,,1,01234,1.5", '2,,,2,"",']


@pytest.mark.ci
async def test_lines_of_json_become_protobuf_with_imports_and_are_read_back(kraft, source, tmp_path, monkeypatch):
    save(tmp_path / "shop/money.proto", proto("message Money { double amount = 1; }"))
    text = proto(
        '// import "none.proto";\nmessage Order { Money price = 1; }', "shop/money.proto", "google/type/date.proto"
    )
    await kraft(source, "schema", "check", "t-value", save(tmp_path / "shop/order.proto", text))
    await kraft(source, "schema", "register", "t-value", "shop/order.proto")
    assert await source.ok("GET", "/subjects") == ["shop/money.proto", "t-value"]
    await source.cluster.create("t")
    await kraft(source, "produce", "t", "--schema", '{"price":{"amount":0.5}}')
    (tmp_path / "lines").write_text('{"price":{"amount":2}}\n\n \r\n{"prize":1}\n{}\n')
    with (tmp_path / "lines").open() as lines:
        monkeypatch.setattr("sys.stdin", lines)
        failed = await kraft(source, "produce", "t", "--schema", code=1)
    assert "line 4: the value does not fit" in failed.err
    assert "missing from line 2 on" in failed.err
    await kraft(source, "produce", "t", "plain")
    printed = await kraft(source, "consume", "t", "--from-beginning", "--decode")
    assert printed.out == '{"price":{"amount":0.5}}\n{"price":{"amount":2.0}}\nplain\n'
    monkeypatch.setattr("signal.signal", lambda *_: None)  # the command runs in a thread
    printed = await kraft(
        source, "consume", "t", "-g", "g", "--from-beginning", "-n", "3", "--decode", "--format", "json"
    )
    assert [one["value"] for one in json.loads(printed.out)] == [
        {"price": {"amount": 0.5}},
        {"price": {"amount": 2}},
        "plain",
    ]


@pytest.mark.ci
async def test_c1_a_reference_is_part_of_a_schema_unless_it_is_a_built_in_file(kraft, source, tmp_path):
    for count, folder in enumerate(("confluent", "google/type")):
        order = save(tmp_path / "order.proto", proto("message Order { Sum sum = 1; }", f"{folder}/sum.proto"))
        (tmp_path / folder).mkdir(parents=True)
        for fields in ("int32 a = 1;", "int32 a = 1; string b = 2;"):
            save(tmp_path / folder / "sum.proto", proto(f"message Sum {{ {fields} }}"))
            await kraft(source, "schema", "register", f"s{count}", order)
        assert await source.ok("GET", f"/subjects/s{count}/versions") == [1, 2]
    built_in = [{"name": "google/type/date.proto", "subject": "s0", "version": 1}]
    plain, indirect = (proto("message A {}", name) for name in ("google/type/date.proto", "confluent/sum.proto"))
    assert await source.register("a", plain, "PROTOBUF") == await source.register(
        "b", plain, "PROTOBUF", references=built_in
    )
    assert (await source.try_register("c", indirect, "PROTOBUF", references=built_in)).status == 422


@pytest.mark.ci
async def test_check_and_register_agree_when_imported_files_change_too(kraft, source, tmp_path):
    async def both(common, fields, *, code):
        save(tmp_path / "common.proto", proto(common))
        order = save(tmp_path / "order.proto", proto(f"message Order {{ {fields} }}", "middle.proto"))
        before = await source.ok("GET", "/schemas")
        await kraft(source, "schema", "check", "s", order, code=code)
        assert await source.ok("GET", "/schemas") == before
        await kraft(source, "schema", "register", "s", order, code=code)

    save(tmp_path / "middle.proto", proto('import public "common.proto";'))
    state, address = "enum State { NEW = 0; }", "message Address {}"
    await both(state, "State state = 1;", code=0)
    await both(state + address, "State state = 1; Address to = 2;", code=0)
    await both(state, "State state = 1; Address to = 2;", code=1)
    await both(address, "State state = 1; Address to = 2;", code=1)
    await source.ok("PUT", "/mode/s", json={"mode": "READONLY"})
    await both(state + address, "State state = 1; Address to = 2;", code=0)
    await both(state + address, "State state = 1; Address to = 2; int32 count = 3;", code=1)


@pytest.mark.ci
async def test_c1_an_import_copies_what_it_can_and_names_the_rest_whose_ids_it_skips(kraft, target):
    odd = {"schemaType": "PROTOBUF", "schema": proto("message A { int32 a = 1 [(private) = true]; }")}
    uses_ruled = {"schema": '"Order"', "references": [{"name": "Order", "subject": "ruled", "version": 1}]}
    versions = {
        "good": {"id": 1, "schema": '"string"'},
        "odd": {"id": 2, **odd},
        ":.test:good": {"id": 1, "schema": '"int"'},
        "ruled": {"id": 3, "schema": text_of(ORDER), "ruleSet": {"domainRules": [{"name": "a"}]}},
        "user": {"id": 9, **uses_ruled},
    }
    answers = {
        "/subjects": list(versions),
        "/config": {"compatibilityLevel": "BACKWARD", "normalize": True, "validateFields": False},
        "/config/good": {"compatibilityLevel": "FULL", "compatibilityGroup": "major"},
        "/mode/good": {"mode": "READONLY"},
        **{f"/subjects/{subject}/versions": [1] for subject in versions},
        **{f"/subjects/{subject}/versions/1": version for subject, version in versions.items()},
    }

    async def answer(request):
        missing = {"error_code": 40401, "message": "not found"}
        return web.json_response(answers.get(request.path, missing), status=200 if request.path in answers else 404)

    async with RawTestServer(answer) as server:
        arguments = ("schema", "import", "--from", f"http://127.0.0.1:{server.port}")
        await kraft(target, *arguments, "--subjects", "good")
        assert await target.register("own", "long") == 10
        done = await kraft(target, *arguments, code=1)
    assert re.findall(r"Version 1 of (\S+) is left out", done.err) == [":.test:good", "odd", "ruled", "user"]
    assert re.findall(r"Its id (\d+) is in use here", done.err) == ["1"]
    assert "settings of good are not imported: compatibilityGroup, the mode READONLY." in done.err
    assert await target.ok("GET", "/subjects") == ["good", "own"]
    assert await target.ok("GET", "/config") == {"compatibilityLevel": "BACKWARD", "normalize": True}


@pytest.mark.ci
@pytest.mark.parametrize("has_pages", [True, False])
async def test_c1_an_import_reads_every_page_or_fails_if_a_list_was_cut(kraft, target, has_pages):
    versions = {
        (f"s{at // 3}", at % 3 + 1): {"id": at + 1, "schema": text_of(record(name=f"R{at}"))} for at in range(9)
    }
    lists = {"/subjects": ["s0", "s1", "s2"], **{f"/subjects/{subject}/versions": [1, 2, 3] for subject, _ in versions}}
    documents = {
        **{f"/subjects/{subject}/versions/{number}": version for (subject, number), version in versions.items()},
        **{f"/schemas/ids/{version['id']}": version for version in versions.values()},
    }

    async def answer(request):
        offset = int(request.query.get("offset", 0)) if has_pages else 0
        if request.path in lists:
            return web.json_response(lists[request.path][offset : offset + 2])
        if request.path in documents:
            return web.json_response(documents[request.path])
        return web.json_response({"error_code": 40401, "message": "not found"}, status=404)

    async with RawTestServer(answer) as server:
        done = await kraft(
            target, "schema", "import", "--from", f"http://127.0.0.1:{server.port}", code=int(not has_pages)
        )
    if has_pages:
        assert await target.ok("GET", "/subjects/s2/versions") == [1, 2, 3]
        assert await target.register("own", "long") == 10
    else:
        assert "has schema 6, but its lists of subjects and versions end at schema 5" in done.err
        assert await target.ok("GET", "/subjects") == []


@pytest.mark.ci
async def test_a_schema_that_is_registered_during_an_import_does_not_fail_it(kraft, target):
    versions = [{"id": at + 1, "schema": text_of(record(name=f"R{at}"))} for at in range(2)]
    documents = {
        "/subjects": ["s"],
        "/subjects/s/versions": [1],
        "/subjects/s/versions/1": versions[0],
        "/schemas/ids/2": versions[1],
        "/schemas/ids/2/versions": [{"subject": "s", "version": 2}],
    }

    async def answer(request):
        if request.path == "/schemas/ids/2":
            documents["/subjects/s/versions"] = [1, 2]
        if request.path in documents:
            return web.json_response(documents[request.path])
        return web.json_response({"error_code": 40401, "message": "not found"}, status=404)

    async with RawTestServer(answer) as server:
        await kraft(target, "schema", "import", "--from", f"http://127.0.0.1:{server.port}")
    assert await target.ok("GET", "/subjects/s/versions") == [1]


async def fill(api):
    """A gap in the ids, a reference to a subject that sorts later, a soft-deleted version, and a level."""
    await api.register("gone", "double")
    await api.ok("DELETE", "/subjects/gone")
    await api.ok("DELETE", "/subjects/gone?permanent=true")
    await api.register("z", record(name="Part"))
    await api.register("a-value", record(("part", "Part")), references=[{"name": "Part", "subject": "z", "version": 1}])
    await api.register("b-value", ORDERS["JSON"], "JSON")
    await api.ok("DELETE", "/subjects/b-value")
    await api.ok("PUT", "/config/a-value", json={"compatibility": "FULL"})
    return await api.ok("GET", "/schemas?deleted=true")


@pytest.mark.ci
async def test_an_import_keeps_ids_and_versions_or_changes_nothing(kraft, source, target, monkeypatch):
    monkeypatch.setattr("schemas.copies.PART_ENTRIES", 1)
    schemas, arguments = await fill(source), ("schema", "import", "--from", source.cluster.url("/"))
    await kraft(target, *arguments, "--dry-run")
    assert await target.ok("GET", "/subjects") == []
    assert "3 of them are new" in (await kraft(target, *arguments)).out
    assert "0 of them are new" in (await kraft(target, *arguments)).out
    assert await target.ok("GET", "/schemas?deleted=true") == schemas
    assert await target.ok("GET", "/config/a-value") == {"compatibilityLevel": "FULL"}
    assert await target.register("own", "int") == await source.register("zz", "long")
    await source.register("c", "string")
    assert "names another schema here" in (await kraft(target, *arguments, code=1)).err
    assert "c" not in await target.ok("GET", "/subjects")


@pytest.mark.ci
async def test_a_second_import_brings_soft_deletions_and_names_the_levels_that_differ(kraft, source, target):
    for subject in "stu":
        for schema in (ORDER, ORDER_WITH_NOTE):
            await source.register(subject, schema)
        await source.ok("PUT", f"/config/{subject}", json={"compatibility": "NONE"})
    await source.ok("PUT", "/config", json={"compatibility": "FORWARD"})
    arguments = ("schema", "import", "--from", source.cluster.url("/"))
    assert (await kraft(target, *arguments)).err == ""
    await source.ok("DELETE", "/subjects/s/versions/2")
    await target.ok("DELETE", "/subjects/t/versions/2")
    await source.ok("PUT", "/config/s", json={"compatibility": "FULL"})
    for path in ("/config/t", "/config"):
        await source.ok("DELETE", path)
    again = await kraft(target, *arguments)
    assert "0 of them are new" in again.out
    assert [await target.ok("GET", f"/subjects/{subject}/versions") for subject in "stu"] == [[1], [1], [1, 2]]
    advice = re.findall(r"kraft (schema compatibility .*)", again.err)
    assert [one.split(maxsplit=2)[2] for one in advice] == ["--set BACKWARD", "s --set FULL", "t --set default"]
    for line in advice:
        await kraft(target, *line.split())
    assert (await kraft(target, *arguments)).err == ""


@pytest.mark.ci
async def test_a_restored_cluster_has_the_same_ids_and_reads_its_records(kraft, source, target, tmp_path, monkeypatch):
    monkeypatch.setattr("broker.schemas.coordinator.PART_BYTES", 1)
    schemas = await fill(source)
    await source.cluster.create("a", confluent_value_schema_validation="true")
    await source.write("a", json={"value": {"data": {"part": {}}}})
    await kraft(source, "backup", tmp_path / "all")
    await kraft(target, "restore", tmp_path / "all")
    assert await target.ok("GET", "/schemas?deleted=true") == schemas
    assert await target.decoded("a") == await source.decoded("a")
    exports = [await api.cluster.running_nodes[0].schemas.export() for api in (source, target)]
    assert (exports[1].retired, exports[1].settings) == (exports[0].retired, exports[0].settings)


@pytest.mark.ci
@pytest.mark.parametrize("options", [(("--topics", "a"), ()), ((), ("--topics", "a"))], ids=["backup", "restore"])
async def test_some_topics_come_with_their_schemas_only(kraft, source, target, tmp_path, options):
    await fill(source)
    await source.cluster.create("a")
    await kraft(source, "backup", tmp_path / "some", *options[0])
    await kraft(target, "restore", tmp_path / "some", *options[1])
    assert await target.ok("GET", "/subjects?deleted=true") == ["a-value", "z"]
    assert await target.register("own", "int") == 5 + SKIPPED_IDS, "records may name any id of the source (C1)"


@pytest.mark.ci
@pytest.mark.parametrize("options", [(), ("--topics", "b"), ("--prefix", "old-")], ids=["all", "none", "prefix"])
async def test_c1_no_restore_frees_an_id_that_came_after_the_backup(kraft, source, target, tmp_path, options):
    await source.register("com.shop.Order", "int")
    await source.cluster.create("b")
    await kraft(source, "backup", tmp_path / "all")
    later = await source.register("later", "long")
    await kraft(target, "restore", tmp_path / "all", *options)
    await target.cluster.members[1].stop()
    started = await target.cluster.start_node(1)
    await until(lambda: started.is_ready)
    assert await target.register("own", "string") == later + SKIPPED_IDS
    if "--prefix" in options:
        await kraft(source, "restore", tmp_path / "all", *options)
        assert await source.register("own", "string") == later + 1


@pytest.mark.ci
async def test_a_restore_that_would_give_an_id_another_meaning_changes_nothing(kraft, source, target, tmp_path):
    await source.register("a-value", "int")
    await source.cluster.create("a")
    await kraft(source, "backup", tmp_path / "all")
    await target.register("own", "string")
    assert "--without-schemas" in (await kraft(target, "restore", tmp_path / "all", code=4)).err
    assert "a" not in target.cluster.running_nodes[0].image.topic_ids
    await kraft(target, "restore", tmp_path / "all", "--without-schemas")
