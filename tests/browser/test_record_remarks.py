"""What the pages of records and schemas say when they can't do what the user has asked for."""

import json

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask, button
from tests.browser.messages_page import address, create, octets, rows, text, write

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def search(tab, place, wanted):
    await tab.get_by_label("Search in").select_option(place)
    await tab.get_by_role("searchbox").fill(wanted)
    await tab.keyboard.press("Enter")


async def test_a_search_says_that_it_cannot_see_what_a_decoder_shows(tab, cluster):
    create(cluster, "numbered")
    write(cluster, "numbered", {"key": octets((20004097).to_bytes(8)), "value": octets(b"\x81\xa5total\xcd\x01\x00")})
    remark = tab.get_by_text("but a search can't see that")
    await tab.goto(address(cluster, "numbered"))
    await tab.get_by_label("Decoder of keys").select_option("integer")
    await expect(rows(tab)).to_contain_text("20004097")
    await expect(remark).to_have_count(0)
    for place, wanted, forms in [
        ("key", "20004097", "shows keys as Integer, but"),
        ("contains", "256", "shows keys as Integer and values as MessagePack, but"),
        ("json", "total:256", "shows values as MessagePack, but"),
    ]:
        await search(tab, place, wanted)
        await expect(tab.get_by_text("No match in 1 record")).to_be_visible()
        await expect(remark).to_contain_text(forms)
    await search(tab, "header", "trace:1")
    await expect(remark).to_have_count(0)


async def test_errors_about_a_search_a_header_and_a_trimmed_record_are_in_the_users_words(tab, cluster):
    create(cluster, "worded")
    write(cluster, "worded", {"value": text("gone")}, {"value": text("kept")})
    ask(cluster, "POST", "/topics/worded/partitions/0/records:trim", {"before_offset": 1})
    alert = tab.get_by_role("alert")
    for query, words in [
        ("&record=0:0", "The record at offset 0 was deleted by retention or a trim."),
        ("&json=c-42", "no operator between a field and a value"),
    ]:
        await tab.goto(address(cluster, "worded", query))
        await expect(alert).to_contain_text(words)
        await expect(button(alert, "Retry")).to_have_count(0)
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_role("textbox", name="Headers").fill("a:: YQ==\nb:: !!!")
    await button(dialog, "Produce").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("write one colon: b:: !!!")


async def test_a_schema_file_that_ends_in_json_gets_the_type_of_its_content(tab, cluster):
    await tab.goto(f"{address(cluster)}/schemas")
    await button(tab, "Register schema").click()
    dialog = tab.get_by_role("dialog")
    for schema, kind in [
        ({"type": "object", "properties": {}}, "JSON"),
        ({"type": "string"}, "JSON"),  # it fits both, so the choice stays
        ({"type": "record", "name": "A", "fields": []}, "AVRO"),
        ({"type": "string", "maxLength": 3}, "JSON"),
    ]:
        content = json.dumps(schema)
        file = {"name": "a.json", "mimeType": "application/json", "buffer": content.encode()}
        await dialog.locator("input[type=file]").set_input_files(file)
        await expect(dialog.locator("textarea").first).to_have_value(content)
        await expect(dialog.get_by_role("combobox", name="Type")).to_have_value(kind)


async def test_live_does_not_say_following_while_no_node_responds(tab, cluster):
    create(cluster, "silenced")
    await tab.goto(address(cluster, "silenced", "&live=1"))
    await expect(tab.get_by_text("Following")).to_be_visible()
    await tab.route("**/readyz", lambda route: route.abort())  # the stream stays open, as with a node that hangs
    await expect(tab.get_by_text("No node of the cluster responds.").first).to_be_visible()
    await expect(tab.get_by_text("Connecting")).to_be_visible()
    await tab.unroute_all(behavior="wait")
    await expect(tab.get_by_text("Following")).to_be_visible()
