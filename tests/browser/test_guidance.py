"""The console says what to do where a user would be stuck: at an empty list, a refusal, a logout or a denial."""

import json
from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.browser import dialogs
from tests.browser.controls import ask, button
from tests.browser.messages_page import address, create, octets, rows, text, write
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("guidance"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


async def test_enter_adds_the_searched_column_and_an_empty_list_says_that_it_is_empty(tab, node):
    create(node, "fields")
    write(node, "fields", {"value": text('{"name":"Ann","total":250}')})
    await tab.goto(f"{address(node)}/topics?topic=fields")
    await expect(rows(tab)).to_have_count(1)
    dialog = tab.get_by_role("dialog")
    await button(tab, "Columns").click()
    await dialog.get_by_label("Search fields").fill("nothing")
    await tab.keyboard.press("Enter")
    await expect(dialog.get_by_text("No field matches.")).to_be_visible()
    await dialog.get_by_label("Search fields").fill("tot")
    await tab.keyboard.press("Enter")
    await expect(tab.get_by_role("columnheader", name="total")).to_be_visible()

    await tab.goto(f"{address(node)}/topics?topic=fields&zone=Asia/Tokyo&contains=2027-01-08 09:20:00.000")
    await expect(tab.get_by_text("search the text 2027-01-08T00:20:00.")).to_be_visible()
    await button(tab, "Columns").click()
    await expect(dialog).to_contain_text("the list is empty")
    await tab.keyboard.press("Escape")
    await button(tab, "Export").click()
    await expect(dialog).to_contain_text("no records to save")
    await expect(button(dialog, "Save")).to_have_count(0)


async def test_trim_has_no_count_of_its_own_and_says_at_once_that_a_topic_is_compacted(tab, node):
    dialogs.topic(node, "trimmed")
    await tab.goto(f"{address(node)}/topics?topic=trimmed&show=partitions")
    dialog = tab.get_by_role("dialog")
    await button(tab, "Trim partition 0").click()
    await dialog.get_by_label("Delete all records before").fill("4")
    await expect(dialog).to_contain_text("To delete all its records, enter 3.")
    await dialog.get_by_label("Delete all records before").fill("2")
    await expect(dialog.locator(".consequences")).to_contain_text("2 records")
    await expect(dialog.locator(".preview > p")).to_have_count(0)
    await tab.keyboard.press("Escape")
    ask(node, "PUT", "/topics/trimmed/configs/cleanup.policy", {"value": "compact"})
    await button(tab, "Trim partition 0").click()
    await expect(dialog).to_contain_text("trimmed is compacted")


async def test_groups_are_sorted_by_their_lag_and_by_the_state_that_is_shown(tab, node):
    for name, offset in ("a-little", 2), ("b-most", 0), ("c-some", 1):
        dialogs.topic(node, name)
        dialogs.commit(node, name, offset)
    await until(lambda: ask(node, "GET", "/consumer-lags")["total_count"] == 3)
    await tab.goto(f"{address(node)}/groups")
    names = tab.get_by_role("grid", name="Consumer groups").get_by_role("link")
    await button(tab, "Lag").click()
    await expect(names).to_have_text(["b-most", "c-some", "a-little"])
    await button(tab, "Oldest").click()
    await expect(names).to_have_text(["a-little", "b-most", "c-some"])
    lags = ask(node, "GET", "/consumer-lags")
    for row in lags["data"]:
        row["is_stuck"] = row["consumer_group_id"] == "a-little"
    await tab.route("**/consumer-lags*", lambda route: route.fulfill(json=lags))
    await button(tab, "State").click()
    await expect(names.last).to_have_text("a-little")


async def test_an_open_cluster_guides_to_its_first_acl_and_shows_its_pages_after_a_logout(tab, node):
    dialogs.user(node, "alice")
    await tab.goto(f"{address(node)}/access")
    dialog = tab.get_by_role("dialog")
    await button(tab, "Add ACL").click()
    await dialog.get_by_label("User").fill("alcie")
    await expect(dialog).to_contain_text("There is no user alcie.")
    await dialog.get_by_label("User").fill("alice")
    await expect(dialog).not_to_contain_text("There is no user")
    await dialog.get_by_role("textbox", name="Name").fill("orders")
    await button(dialog, "Add").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("choose “Report” at the top of this page first")
    await tab.keyboard.press("Escape")

    async def log_in():
        await button(tab, "Log in").click()
        await dialog.get_by_label("User").fill("alice")
        await dialog.get_by_label("Password").fill("a long password")
        await button(dialog, "Log in").click()

    await log_in()
    await button(tab, "Log out").click()
    await expect(tab.get_by_role("grid", name="Users")).to_contain_text("alice")
    await log_in()
    await expect(button(tab, "Log out")).to_be_visible()
    ask(node, "PUT", "/users/alice/password", {"password": "another password"})
    await tab.get_by_role("link", name="Topics").click()
    await expect(tab.get_by_text("Its password may have been changed")).to_be_visible()


async def test_a_denied_request_is_repeated_only_when_the_user_asks(tab, node):
    denied = []

    async def deny(route):
        denied.append(route.request.url)
        await route.fulfill(status=403, json={"error_code": 40301, "message": "not for you"})

    await tab.clock.install()
    await tab.route("**/quotas", deny)
    await tab.goto(f"{address(node)}/access")
    await expect(tab.get_by_role("alert")).to_contain_text("not for you")
    await expect(button(tab, "Report")).to_be_visible()
    async with tab.expect_response("**/access-control"):
        await tab.clock.run_for(25_000)
    await tab.unroute("**/quotas")
    await button(tab, "Retry").click()
    await expect(tab.get_by_role("grid", name="Quotas")).to_be_visible()
    assert len(denied) == 1


async def search(tab, place, wanted):
    await tab.get_by_label("Search in").select_option(place)
    await tab.get_by_role("searchbox").fill(wanted)
    await tab.keyboard.press("Enter")


async def test_a_search_says_that_it_cannot_see_what_a_decoder_shows(tab, node):
    create(node, "numbered")
    write(node, "numbered", {"key": octets((20004097).to_bytes(8)), "value": octets(b"\x81\xa5total\xcd\x01\x00")})
    remark = tab.get_by_text("but a search can't see that")
    await tab.goto(address(node, "numbered"))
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


async def test_errors_about_a_search_a_header_and_a_trimmed_record_are_in_the_users_words(tab, node):
    create(node, "worded")
    write(node, "worded", {"value": text("gone")}, {"value": text("kept")})
    ask(node, "POST", "/topics/worded/partitions/0/records:trim", {"before_offset": 1})
    alert = tab.get_by_role("alert")
    for query, words in [
        ("&record=0:0", "The record at offset 0 was deleted by retention or a trim."),
        ("&json=c-42", "no operator between a field and a value"),
    ]:
        await tab.goto(address(node, "worded", query))
        await expect(alert).to_contain_text(words)
        await expect(button(alert, "Retry")).to_have_count(0)
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_role("textbox", name="Headers").fill("a:: YQ==\nb:: !!!")
    await button(dialog, "Produce").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("write one colon: b:: !!!")


async def test_a_schema_file_that_ends_in_json_gets_the_type_of_its_content(tab, node):
    await tab.goto(f"{address(node)}/schemas")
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


async def test_live_does_not_say_following_while_no_node_responds(tab, node):
    create(node, "silenced")
    await tab.goto(address(node, "silenced", "&live=1"))
    await expect(tab.get_by_text("Following")).to_be_visible()
    await tab.route("**/readyz", lambda route: route.abort())  # the stream stays open, as with a node that hangs
    await expect(tab.get_by_text("No node of the cluster responds.").first).to_be_visible()
    await expect(tab.get_by_text("Connecting")).to_be_visible()
    await tab.unroute_all(behavior="wait")
    await expect(tab.get_by_text("Following")).to_be_visible()
