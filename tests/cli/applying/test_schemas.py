"""Schemas are checked by the registry at their future level, and registered after those to which they refer."""

import json

import pytest

from tests.cli.applying.harness.applied_cluster import write

pytestmark = pytest.mark.long


def record(name, **fields):
    return json.dumps(
        {"type": "record", "name": name, "fields": [{"name": key, "type": fields[key]} for key in fields]}
    )


def subject(name, schema, more=""):
    return f"[schemas.{name}]\ntype = 'avro'\nschema = '{schema}'\n{more}\n"


@pytest.mark.ci
async def test_a_schema_is_checked_at_the_level_that_the_files_give_it(real):
    assert (await real.apply(subject("s", '"int"'))).code == 0
    for text in (
        subject("s", '"string"'),
        subject("s", '"long"', "compatibility = 'full'"),
        subject("s", '"long"', "[registry]\ncompatibility = 'FORWARD'"),
        subject("s", '"lnog"', "compatibility = 'NONE'"),
    ):
        ended = await real.apply(text)
        assert (ended.code, "kraft.toml:3: schemas.s.schema: " in ended.err) == (4, True), ended
    assert await real.http("GET", "/config/s?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}
    assert (await real.apply(subject("s", '"string"', "compatibility = 'NONE'"))).code == 0
    assert await real.http("GET", "/subjects/s/versions") == [1, 2]
    plan = await real.plan(subject("s", '"int"'))
    assert (plan["steps"], plan["drift"][0]["text"]) == (
        [],
        "the files have its version 1, but its latest version is 2",
    )


@pytest.mark.parametrize("version", ["", ", version = 1"])
async def test_a_reference_names_the_schema_of_the_files(real, version):
    order = subject(
        "order", record("Order", price="Money"), f"references = [{{ name = 'Money', subject = 'money'{version} }}]"
    )
    assert (await real.apply(order + subject("money", record("Money", cents="int")))).code == 0
    second = order + subject("money", record("Money", cents="long"))
    assert (await real.apply(second)).code == 0
    references = (await real.http("GET", "/subjects/order/versions/latest"))["references"]
    assert references == [{"name": "Money", "subject": "money", "version": 1 if version else 2}]
    for text in (second, (await real.kraft("apply --export")).out):
        assert (await real.apply(text, "--dry-run")).code == 0


async def test_a_cycle_and_a_missing_reference_are_refused(real):
    def referring(name, other):
        return subject(name, '"int"', f"references = [{{ name = 'x', subject = '{other}' }}]")

    assert "a -> b -> a" in (await real.apply(referring("a", "b") + referring("b", "a"))).err
    assert "'gone' not found" in (await real.apply(referring("a", "gone"))).err


async def test_the_imports_of_a_proto_file_are_registered_and_exported(real):
    write("protos/money.proto", 'syntax = "proto3";\r\nmessage Money { int32 cents = 1; }\n')
    write("config/order.proto", 'syntax = "proto3";\nimport "money.proto";\nmessage Order { Money price = 1; }\n')
    write("config/kraft.toml", "[schemas.orders-value]\nfile = 'order.proto'\nimport_folders = ['../protos']")
    await real.do("apply config/kraft.toml", "apply config/kraft.toml --dry-run")
    assert await real.http("GET", "/subjects") == ["money.proto", "orders-value"]
    assert (await real.apply((await real.kraft("apply --export")).out, "--dry-run")).code == 0


async def test_an_export_of_a_version_that_only_adds_metadata_changes_nothing(real):
    await real.http("POST", "/subjects/s/versions", {"schema": '"int"'})
    metadata = {"properties": {"token": "hunter2"}, "sensitive": ["token"]}
    await real.http("POST", "/subjects/s/versions", {"schema": '"int"', "metadata": metadata})
    exported = (await real.kraft("apply --export")).out
    assert "hunter2" not in exported
    assert (await real.apply(exported, "--dry-run")).code == 0
