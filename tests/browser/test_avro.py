"""With a schema registry, the console shows Avro as JSON."""

import struct

import pytest
from playwright.async_api import expect

from api.http.settings import HttpSettings
from tests.api.http.real_groups import C, GroupApi
from tests.api.http.schema_registries import schema_registry
from tests.browser.messages_page import octets, rows, text
from tests.clusters import RealCluster

pytestmark = pytest.mark.asyncio(loop_scope="session")


def record_of(name, /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


ORDER = record_of(
    "shop.Order",
    id="long",
    by="people.Customer",
    state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
    before=["null", "State"],
    price={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    weights={"type": "array", "items": "float"},
    flags={"type": "map", "values": "boolean"},
    mark={"type": "fixed", "name": "Mark", "size": 2},
    ratio="double",
    next=["null", "Order"],
)
WRITTEN = b"".join([
    b"\xfe" + b"\xff" * 8 + b"\x01", b"\x0e<b>Zo\xc3\xab", b"\x02", b"\x02\x00", b"\x02\xfb",
    b"\x03\x10" + struct.pack("<2f", 0.1, 2) + b"\x00", b"\x02\x02a\x01\x00", b"\x00\xff",
    struct.pack("<d", 1.5), b"\x00",
])  # fmt: skip
READ = (
    '{"id":9223372036854775807,"by":{"name":"<b>Zoë"},"state":"PAID","before":"NEW","price":-0.05,"weights":[0.1,2],'
    '"flags":{"a":true},"mark":"AP8=","ratio":1.5,"next":null}'
)
RECORDS = {
    "whole": (1, WRITTEN, '"id": 9223372036854775807'),
    "short": (1, WRITTEN[:-3], "they end too early"),
    "long": (1, WRITTEN + b"x", "some are left over"),
    "nulls": (2, b"\xfe" + b"\xff" * 7 + b"\x01", "too long a text"),
    "loop": (3, b"x", "nested too deeply"),
    "protobuf": (4, b"\x00\x08\x96\x01", "only Avro and JSON are read"),
    "quote": (6, b'"0123456789abcdef"', r'"0123456789abcdef\""'),
    "small": (6, b"\x04ab", '"ab"'),
    "unknown": (5, b"x", "lacks schema 5"),
}
"""By key: the schema, the bytes after its id, and what the open record shows."""


@pytest.mark.long
async def test_avro_is_read_with_its_schema_and_what_does_not_fit_says_why(tab, tmp_path):
    async with schema_registry() as registry:
        registry.add(1, ORDER, "customer")
        registry.add("customer", record_of("Customer", name="string") | {"namespace": "people"})
        registry.add(2, {"type": "array", "items": "null"})
        registry.add(3, record_of("Loop", inner="Loop"))
        registry.add(4, "", schemaType="PROTOBUF")
        registry.add(6, {"type": "string"})
        async with RealCluster(tmp_path, 1, http=HttpSettings(schema_registry_url=registry.url)) as cluster:
            api = GroupApi(cluster)
            await api.ready("t", 1)
            for key, (schema_id, written, _) in RECORDS.items():
                body = {"key": text(key), "value": octets(struct.pack(">BI", 0, schema_id) + written)}
                assert 200 == (await api("POST", f"{C}/topics/t/records", json=body)).status
            await tab.goto(cluster.url("/console/messages?topic=t"))
            await expect(rows(tab).last).to_contain_text(f"schema 1 {READ}")
            for key in ("quote", "small"):
                await expect(rows(tab).filter(has_text=key)).to_contain_text(f"schema 6 {RECORDS[key][2]}")
            record = tab.get_by_label("Record", exact=True)
            for key, (_, _, shown) in RECORDS.items():
                await rows(tab).get_by_text(key, exact=True).click()
                await expect(record).to_contain_text(shown)
            await expect(record).to_contain_text("00 00 00 00 05 78")
            await tab.goto("about:blank")
