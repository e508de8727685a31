"""What the controls of a page show is what is applied, or the page says that it is not."""

import json

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import ask, button
from tests.browser.messages_page import address, cells, create, rows, stored, text, write

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_typed_search_is_marked_until_any_control_applies_it(tab, cluster, name):
    create(cluster, name)
    write(cluster, name, *({"key": text(key), "value": text("for ann")} for key in ("ann", "bob", "eve")))
    await tab.goto(address(cluster, name, "&contains=ann"))
    await expect(rows(tab)).to_have_count(3)
    await tab.get_by_label("Search in").select_option(label="Key")
    await expect(cells(tab, 3)).to_have_text(["ann"])
    await tab.get_by_role("searchbox").fill("bob")
    await expect(tab.get_by_text("Not applied yet: press Enter")).to_be_visible()
    await tab.get_by_label("From", exact=True).select_option(label="Last 24 hours")
    await expect(cells(tab, 3)).to_have_text(["bob"])
    await expect(tab.get_by_text("Not applied")).to_be_hidden()
    assert "key=bob" in tab.url


async def test_a_date_without_a_time_is_marked(tab, cluster, name):
    dialogs.topic(cluster, name)
    await tab.goto(address(cluster, name))
    await tab.get_by_label("From", exact=True).select_option(label="A range of time")
    await expect(tab.get_by_text("Not applied yet: enter a range of time")).to_be_visible()
    await tab.get_by_label("Time", exact=True).fill("2020-01-01T00:00")
    await expect(tab.get_by_text("Not applied")).to_be_hidden()
    await tab.get_by_label("Until").press_sequentially("01022020")
    await expect(tab.get_by_text("Not applied yet: enter both a date and a time")).to_be_visible()


async def test_a_shared_address_has_the_rows_of_more_and_says_what_is_sorted(tab, open_tab, cluster, name):
    create(cluster, name)
    write(cluster, name, *({"value": text(json.dumps({"n": n}))} for n in range(500)))
    await tab.goto(address(cluster, name, "&column=n&sort=n"))
    await expect(cells(tab, 4).first).to_have_text("300")
    await button(tab, "More").click()
    await expect(cells(tab, 4).first).to_have_text("100")
    await rows(tab).nth(2).click()
    other = await open_tab()
    await other.goto(tab.url)
    await expect(cells(other, 4).first).to_have_text("100")
    await expect(other.locator("tr[aria-selected]")).to_contain_text('"n": 102')
    await expect(other.get_by_text("Only the listed records are sorted")).to_be_visible()
    await button(other, "More").click()
    await expect(cells(other, 4).first).to_have_text("0")
    await expect(other.get_by_text("Only the listed records are sorted")).to_be_hidden()


async def test_live_keeps_the_matches_of_a_search(tab, cluster, name):
    create(cluster, name)
    write(cluster, name, {"value": text("old tea")}, {"value": text("coffee")})
    await tab.goto(address(cluster, name, "&contains=tea"))
    await button(tab, "Live").click()
    await expect(tab.get_by_text("Following, 1 record")).to_be_visible()
    write(cluster, name, {"value": text("milk")}, {"value": text("new tea")})
    await expect(cells(tab, 4)).to_have_text(["new tea", "old tea"])


async def test_a_recreated_topic_does_not_show_the_old_rows(tab, cluster, name):
    dialogs.topic(cluster, name)
    await tab.goto(address(cluster, name))
    await expect(rows(tab)).to_have_count(3)
    await expect(tab.locator(".tiles")).to_contain_text("Offsets3")
    ask(cluster, "DELETE", f"/topics/{name}")
    create(cluster, name)
    write(cluster, name, {"value": text("new")})
    await tab.get_by_role("link", name="Show the new topic").click()
    await expect(cells(tab, 4)).to_have_text(["new"])


async def test_a_value_for_all_nodes_names_the_node_that_keeps_its_own(tab, cluster):
    setting = "follower.replication.throttled.rate"
    ask(cluster, "PUT", f"/brokers/2/configs/{setting}", {"value": "70000000"})
    try:
        await tab.goto(f"{address(cluster)}/nodes?node=1")
        await tab.get_by_placeholder("Search settings").fill(setting)
        await button(tab, f"Change {setting}").click()
        await tab.get_by_role("dialog").get_by_label("Value").fill("90000000")
        await button(tab, "Save").click()
        await expect(tab.locator("#notices")).to_contain_text("node 2 keeps its own value, 70000000")
    finally:
        ask(cluster, "DELETE", f"/brokers/2/configs/{setting}")
        ask(cluster, "POST", "/broker-configs:alter", {"data": [{"name": setting, "operation": "DELETE"}]})


async def test_a_compacted_topic_is_created_without_the_retention_that_it_would_ignore(tab, cluster, name):
    await tab.goto(f"{address(cluster)}/topics")
    await button(tab, "Create topic").click()
    await tab.get_by_label("Name").fill(name)
    await tab.get_by_label("Keep records for").select_option(label="1 day")
    await tab.get_by_label("Cleanup policy").select_option("compact")
    await expect(tab.get_by_label("Keep records for")).to_be_hidden()
    await button(tab, "Create").click()
    await expect(tab.get_by_text(f"{name} is ready")).to_be_visible()
    assert ask(cluster, "GET", f"/topics/{name}/configs/retention.ms")["is_default"]


async def test_a_missing_schema_version_offers_the_others_and_an_edit_clears_an_error(tab, cluster, name):
    dialogs.subject(cluster, name)
    await tab.goto(f"{address(cluster)}/schemas?subject={name}&version=7")
    await expect(tab.get_by_text("has no version 7")).to_be_visible()
    await tab.get_by_label("Version", exact=True).select_option("1")
    await button(tab, "New version").click()
    await button(tab, "Register").click()
    await expect(tab.get_by_text("this is version 1 already")).to_be_visible()
    await tab.get_by_role("dialog").locator("textarea").first.fill('"bytes"')
    await expect(tab.get_by_text("this is version 1 already")).to_be_hidden()


PROTOBUF = """syntax = "proto3"; // message Comment { int32 no = 1; }
message Sale {
  message Line { string item = 1; }
  enum Kind { WEB = 0; }
  int32 id = 1 [deprecated = true];
  oneof payment { string card = 2; }
}
message Other { int32 other = 1; }
"""
SCHEMAS = {
    "AVRO": json.dumps(
        {"type": "record", "name": "Sale", "fields": [{"name": n, "type": "int"} for n in ("id", "card")]}
    ),
    "JSON": json.dumps({"type": "object", "properties": {"id": {}, "card": {}}}),
    "PROTOBUF": PROTOBUF,
}


@pytest.mark.parametrize("kind", SCHEMAS)
async def test_produce_names_the_fields_of_the_schema_and_never_advises_to_skip_it(tab, cluster, name, kind):
    create(cluster, name)
    dialogs.registry(cluster, "POST", f"/subjects/{name}-value/versions", {"schema": SCHEMAS[kind], "schemaType": kind})
    await tab.goto(address(cluster, name))
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    value = dialog.get_by_role("textbox", name="Value", exact=True)
    await expect(value).to_have_attribute("placeholder", '{"id": …, "card": …}')
    await value.fill("tea")
    await button(dialog, "Produce").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("The schema needs JSON")


async def test_a_key_for_the_schema_string_needs_no_quotes(tab, cluster, name):
    create(cluster, name)
    dialogs.subject(cluster, f"{name}-key")
    await tab.goto(address(cluster, name))
    dialog = tab.get_by_role("dialog")
    for key in ("ann", '"ann"', "42"):
        await button(tab, "Produce").click()
        await dialog.get_by_role("textbox", name="Key", exact=True).fill(key)
        await button(dialog, "Produce").click()
        await expect(dialog).to_be_hidden()
    assert [key[5:] for key in stored(cluster, name, "key")] == [b"\x06ann", b"\x06ann", b"\x0442"]


async def test_trim_names_the_last_offset_and_columns_names_its_limit(tab, cluster, name):
    create(cluster, name)
    write(cluster, name, *[{"value": text(json.dumps({"long": "x" * 5000}))}] * 3)
    await tab.goto(address(cluster, name))
    await expect(rows(tab)).to_have_count(3)
    await button(tab, "Columns").click()
    await expect(tab.get_by_role("dialog")).to_contain_text("within the first 4 KiB")
    await tab.goto(f"{address(cluster)}/topics?topic={name}&show=partitions")
    await button(tab, "Trim partition 0").click()
    await expect(tab.get_by_role("dialog")).to_contain_text("offsets run from 0 to 2.")
