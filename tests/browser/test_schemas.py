"""Schemas in the console: their versions and differences, the check before registering, and records that have one."""

import base64
import json
from urllib.parse import quote

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import confirm
from tests.browser.messages_page import TOPICS, address, cells, create, downloaded, octets, rows, write

pytestmark = pytest.mark.asyncio(loop_scope="session")

MARKUP = "<img src=x onerror=window.broken=1>"
FIELDS = [
    {"name": "id", "type": "long", "doc": MARKUP},
    {"name": "note", "type": "string"},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
]


def avro(*fields):
    return json.dumps({"type": "record", "name": "Sale", "fields": [*FIELDS, *fields]})


def ask(cluster, method, path, body=None):
    with cluster[1].client(timeout_s=30) as client:
        answer = client.request(method, path, None if body is None else json.dumps(body).encode())
    assert answer.status == 200, answer.body
    return answer.json()


def register(cluster, subject, schema, **more):
    return ask(cluster, "POST", f"/subjects/{quote(subject, safe='')}/versions", {"schema": schema, **more})["id"]


def button(container, name):
    return container.get_by_role("button", name=name, exact=True)


@pytest.mark.regression
async def test_one_checks_a_version_registers_it_and_sees_what_changed(tab, cluster):
    create(cluster, "bills")
    register(cluster, "bills-eu-value", '"string"')
    await tab.goto(address(cluster, "bills", "&show=schema"))
    await button(tab, "Add a schema for values").click()
    dialog = tab.get_by_role("dialog")
    schema = dialog.get_by_role("textbox", name="Schema", exact=True)
    await schema.fill(avro({"name": "x", "type": "nothing"}))
    await button(dialog, "Check").click()
    await expect(dialog.locator(".notice.bad")).to_contain_text("nothing")
    await schema.fill(avro())
    await button(dialog, "Register").click()
    await expect(tab.get_by_role("group", name="JSON")).to_contain_text(MARKUP)
    await expect(tab.get_by_role("group", name="Subject")).to_have_text("bills-value")

    await button(tab, "New version").click()
    await schema.fill(avro({"name": "total", "type": "double"}))
    await button(dialog, "Check").click()
    await expect(dialog.locator(".notice.bad")).to_contain_text("total")
    await schema.fill(avro({"name": "total", "type": "double", "default": 0}))
    await button(dialog, "Check").click()
    await expect(dialog).to_contain_text("valid and compatible")
    assert ask(cluster, "GET", "/subjects/bills-value/versions") == [1], "a check registers nothing"
    await button(dialog, "Register").click()
    await tab.get_by_label("Compare with").select_option("Changes from 1")
    await expect(tab.locator(".added")).to_contain_text(['"name": "total"', '"type": "double"', '"default": 0'])
    await tab.reload()
    await expect(tab.get_by_text("5 lines added, 0 lines removed")).to_be_visible()

    await button(tab, "BACKWARD").click()
    await dialog.get_by_label("Level").select_option("FULL")
    await button(dialog, "Save").click()
    await expect(button(tab, "FULL")).to_be_visible()
    await button(tab, "Delete version").click()
    await confirm(dialog, "Delete version", "bills-value")
    await expect(tab.get_by_label("Version", exact=True)).to_have_text("Version 1 (latest)")
    assert await tab.locator("main img").count() == 0


@pytest.mark.long
async def test_any_text_names_a_subject_and_references_lead_to_theirs(tab, cluster):
    name = f"shop/{MARKUP}?#%"
    register(cluster, name, avro())
    register(cluster, "baskets", '{"type": "array", "items": "Sale"}', references=[
        {"name": "Sale", "subject": name, "version": 1}
    ])  # fmt: skip
    await tab.goto(f"{address(cluster)}/schemas?search=baskets")
    await expect(tab.get_by_role("row").filter(has_text="baskets")).to_contain_text("Avro")
    await tab.get_by_role("link", name="baskets").click()
    await tab.get_by_role("link", name=f"{name}, version 1").click()
    await expect(tab.get_by_role("heading", level=1)).to_have_text(f"Schemas / {name}")
    await expect(tab.get_by_role("group", name="JSON")).to_contain_text('"name": "Sale"')
    assert await tab.locator("main img").count() == 0


@pytest.mark.long
async def test_records_are_written_read_and_searched_as_json_and_exported_as_they_are_stored(tab, cluster):
    create(cluster, "sales")
    schema_id = register(cluster, "sales-value", avro())
    written = f'{{"id":{2**63 - 1},"note":"{MARKUP}","at":"2026-01-02T03:04:05.678Z"}}'
    await tab.goto(address(cluster, "sales", "&live=1&column=at"))
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_role("textbox", name="Value", exact=True).fill('{"id": "none"}')
    await button(dialog, "Produce").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("id")
    await dialog.get_by_role("textbox", name="Value", exact=True).fill(written)
    await button(dialog, "Produce").click()
    await expect(cells(tab, 5)).to_have_text(f"schema {schema_id} {written}")
    await expect(cells(tab, 4)).to_contain_text("2026-01-0")
    await rows(tab).click()
    await button(tab, "Produce again").click()
    await dialog.get_by_role("textbox", name="Value", exact=True).fill(written.replace(str(2**63 - 1), "7"))
    await button(dialog, "Produce").click()
    await expect(rows(tab)).to_have_count(2)

    stored = ask(cluster, "GET", f"{TOPICS}/sales/partitions/0/records?offset=0&format=binary")["records"]
    values = [base64.b64decode(record["value"]["data"]) for record in stored]
    await button(tab, "Export").click()
    _, lines = await downloaded(tab, "Save")
    assert [base64.b64decode(json.loads(line)["value"]["base64"]) for line in lines.splitlines()] == values
    await tab.get_by_label("Decoder of values").select_option("Hex")
    await expect(cells(tab, 5)).to_contain_text([value[:8].hex(" ") for value in reversed(values)])

    await tab.goto(address(cluster, "sales", "&json=id<8&value_as=schema"))
    await expect(rows(tab).locator("mark")).to_have_text("7")
    await rows(tab).click()
    await tab.get_by_role("button", name=f"schema {schema_id}").click()
    await expect(dialog).to_contain_text("timestamp-millis")
    assert await tab.locator("main img").count() == 0


@pytest.mark.long
async def test_a_record_that_does_not_fit_its_schema_says_why(tab, cluster):
    create(cluster, "broken")
    schema_id = register(cluster, "broken-value", avro())
    write(cluster, "broken", {"value": octets(b"\0" + schema_id.to_bytes(4) + b"\x02\x7e")})
    await tab.goto(address(cluster, "broken", "&record=0:0"))
    await expect(tab.get_by_label("Record", exact=True)).to_contain_text("This is not decoded")
    await expect(tab.get_by_role("group", name="Bytes")).to_contain_text("02 7e")


async def test_the_schema_tab_shows_each_figure_whole_on_a_phone(tab, cluster):
    create(cluster, "narrow")
    dialogs.subject(cluster, "narrow-value")
    dialogs.registry(cluster, "PUT", "/config/narrow-value", {"compatibility": "BACKWARD_TRANSITIVE"})
    await tab.set_viewport_size({"width": 360, "height": 800})
    await tab.goto(address(cluster, "narrow", "&show=schema"))
    await expect(tab.get_by_role("button", name="BACKWARD_TRANSITIVE")).to_be_in_viewport(ratio=1)
    cut = """(values) => values
      .filter((one) => one.scrollWidth > one.clientWidth || one.getBoundingClientRect().right > innerWidth)
      .map((one) => one.textContent)"""
    assert await tab.locator(".tiles dd, main button").evaluate_all(cut) == []
