"""What people open the console for first: to see, find, follow and write records."""

import base64
import json
import re
import subprocess

import pytest
from playwright.async_api import expect

from cli.records.inputs.record_documents import begins_other_export
from tests.browser.controls import ask, pasted
from tests.browser.messages_page import TOPICS, address, create, octets, rows, text, write
from tests.faults.harness.cluster import KRAFT

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(scope="module")
def orders(cluster):
    """300 orders on three partitions, oldest first."""
    create(cluster, "orders", partitions=3)
    names = ("Ann", "Bob", "Zoë")
    records = [
        {"partition_id": n % 3, "key": text(f"k{n}"), "value": text(json.dumps({"n": n, "by": {"name": names[n % 3]}}))}
        for n in range(300)
    ]
    records[5]["headers"] = [{"name": "trace", "value": base64.b64encode(b"t5").decode()}]
    write(cluster, "orders", *records)


async def test_one_opens_a_topic_and_a_record_and_shares_its_address(tab, cluster, orders):
    await tab.goto(f"{address(cluster)}/topics")
    await expect(tab.get_by_placeholder("Search topics")).to_be_focused()
    await tab.keyboard.type("ORD")
    await expect(tab.get_by_text("1 of ")).to_be_visible()
    await tab.keyboard.press("ArrowDown")
    await tab.keyboard.press("Enter")
    await expect(rows(tab).first).to_contain_text("k299")
    await rows(tab).filter(has_text="k298").click()
    record = tab.get_by_label("Record", exact=True)
    await expect(record.locator(".json-key").first).to_have_text('"n"')
    await record.get_by_label("Fold").nth(1).click()
    await expect(record).to_contain_text('"by": { … 1 lines }')
    await tab.goto(tab.url)
    await expect(record).to_contain_text('"name": "Bob"')
    await rows(tab).filter(has_text="k298").click()
    await tab.keyboard.press("ArrowDown")
    await tab.keyboard.press("ArrowDown")
    await expect(record).to_contain_text("Partition 2, offset 98")
    await tab.keyboard.press("Escape")
    await expect(record).to_be_hidden()


async def test_one_reads_from_the_start_an_offset_and_a_time(tab, cluster, orders):
    await tab.goto(address(cluster, "orders", "&partition=2"))
    await expect(tab.get_by_text("100 records")).to_be_visible()
    await tab.get_by_label("From", exact=True).select_option("Oldest")
    await expect(rows(tab).first).to_contain_text("k2")
    await tab.get_by_label("From", exact=True).select_option("From an offset")
    await tab.get_by_role("spinbutton", name="Offset").fill("90")
    await tab.keyboard.press("Enter")
    await expect(tab.get_by_text("10 records")).to_be_visible()
    await expect(rows(tab).first).to_contain_text("k272")
    await tab.goto(address(cluster, "orders", "&time=1"))
    await expect(rows(tab).first).to_contain_text("k0")


@pytest.mark.regression
async def test_one_finds_records(tab, cluster, orders):
    await tab.goto(address(cluster, "orders"))
    for kind, wanted, count, found in (
        ("Text", "ZOË", "100 records", "k299"),
        ("Key", "k7", "1 record", "k7"),
        ("JSON field", "by.name: ann", "100 records", "k297"),
        ("JSON field", "n>=290", "10 records", "k299"),
        ("Header", "trace:t5", "1 record", "k5"),
    ):
        await tab.get_by_label("Search in").select_option(label=kind)
        await tab.get_by_role("grid", name="Records").focus()
        await tab.keyboard.press("/")
        await tab.keyboard.type(wanted)
        await tab.keyboard.press("Enter")
        await expect(rows(tab).first).to_contain_text(found)
        await expect(tab.locator(".status")).to_contain_text(count)


async def test_a_search_without_a_match_says_what_it_has_searched(tab, cluster, orders):
    await tab.goto(address(cluster, "orders", "&contains=ANN"))
    await expect(tab.locator(".status")).to_contain_text("100 records")
    await tab.get_by_label("Match case").check()
    await expect(tab.locator(".status")).to_contain_text("No match in 300 records")
    await tab.goto(f"{tab.url}&partition=1&offset=40")
    await expect(tab.locator(".status")).to_contain_text("No match in 60 records")
    await tab.goto(address(cluster, "orders", "&json=n~1"))
    await expect(tab.get_by_role("alert")).to_contain_text("json is not understood")
    await expect(tab.locator(".status")).not_to_contain_text("No match")


async def test_the_page_says_which_partition_is_missing(tab, cluster, orders):
    async def without_a_leader(route):
        answer = await (await route.fetch()).json()
        answer["data"][1] |= {"high_watermark": None, "last_stable_offset": None}
        await route.fulfill(json=answer)

    await tab.route("**/orders/partitions", without_a_leader)
    await tab.goto(address(cluster, "orders"))
    await expect(tab.get_by_role("alert")).to_contain_text("leader of partition 1 does not respond")
    await expect(rows(tab).first).to_contain_text("k299")


async def test_a_search_says_how_far_it_is_and_stops(tab, cluster, orders):
    await tab.route("**/records:stream*", lambda route: None)  # as if it took long
    await tab.goto(address(cluster, "orders", "&contains=none"))
    await expect(tab.get_by_role("progressbar")).to_be_visible()
    await tab.get_by_role("button", name="Stop").click()
    await expect(tab.get_by_text("0 records, stopped")).to_be_visible()


@pytest.mark.regression
async def test_one_writes_a_record_and_one_like_it_while_following(tab, cluster):
    create(cluster, "notes", partitions=2)
    await tab.goto(address(cluster, "notes", "&live=1"))
    await expect(tab.get_by_text("Following")).to_be_visible()
    await tab.get_by_role("button", name="Produce", exact=True).click()
    await tab.get_by_role("textbox", name="Value", exact=True).fill('{"big": 12345678901234567890}')
    await tab.get_by_role("textbox", name="Key").fill("first")
    await tab.get_by_role("textbox", name="Headers").fill("from: console\nraw:: AP8=")
    await tab.get_by_role("dialog").get_by_role("button", name="Produce").click()
    await expect(tab.get_by_text("Written to partition")).to_be_visible()
    await rows(tab).filter(has_text="first").click()
    record = tab.get_by_label("Record", exact=True)
    await expect(record).to_contain_text("12345678901234567890")
    await expect(record).to_contain_text("00 ff")
    await tab.get_by_role("button", name="Produce again").click()
    await tab.get_by_role("textbox", name="Key").fill("second")
    await tab.get_by_role("dialog").get_by_role("button", name="Produce").click()
    await expect(rows(tab).filter(has_text="second")).to_contain_text("12345678901234567890")


async def test_s17_a_broken_stream_does_not_resume_in_a_recreated_topic(tab, cluster):
    create(cluster, "renewed")
    write(cluster, "renewed", {"value": text("old")})

    async def recreate_during_the_break(route):
        if not streams:
            streams.append(route.request.url)
            await route.fulfill(response=await route.fetch(url=f"{route.request.url}&timeout=0"), body="")
            with cluster[1].client() as client:
                client.request("DELETE", f"{TOPICS}/renewed")
            create(cluster, "renewed")
            write(cluster, "renewed", {"value": text("skipped")}, {"value": text("second")})
        else:
            await route.continue_()

    streams = []
    await tab.route(re.compile("records:stream"), recreate_during_the_break)
    await tab.goto(address(cluster, "renewed", "&live=1"))
    await expect(tab.get_by_text("was deleted and recreated")).to_be_visible()
    await expect(rows(tab).filter(has_text="second")).to_have_count(0)


async def test_an_error_says_what_the_api_says_and_keeps_what_was_typed(tab, cluster):
    create(cluster, "small", max_message_bytes="1000")
    await tab.goto(address(cluster, "small"))
    await tab.get_by_role("button", name="Produce", exact=True).click()
    await tab.get_by_role("textbox", name="Value", exact=True).fill("x" * 2000)
    await tab.get_by_role("dialog").get_by_role("button", name="Produce").click()
    await expect(tab.get_by_role("dialog").get_by_role("alert")).to_contain_text("max.message.bytes")
    await expect(tab.get_by_role("textbox", name="Value", exact=True)).to_have_value("x" * 2000)
    await tab.goto(address(cluster, "none"))
    await expect(tab.get_by_role("alert")).to_contain_text("topic 'none' does not exist")


def produce_from(cluster, topic, file, *options):
    command = [KRAFT, "-b", cluster.servers, "produce", topic, "--input", "ndjson", *options]
    return subprocess.run(command, input=file.read_bytes(), capture_output=True, check=True).stdout.decode()


async def test_a_saved_list_counts_the_partitions_that_were_just_added(tab, cluster):
    create(cluster, "widened", partitions=2)
    write(cluster, "widened", {"value": text("tea")})
    await tab.goto(address(cluster, "widened"))
    await expect(tab.get_by_text("1 record")).to_be_visible()
    await tab.get_by_role("button", name="Export").click()
    ask(cluster, "PATCH", "/topics/widened", {"partitions_count": 5})
    async with tab.expect_download() as saving:
        await tab.get_by_role("button", name="Save").click()
    saved = await (await saving.value).path()
    assert json.loads(saved.read_text())["partitions_count"] == 5


async def test_the_list_is_saved_in_the_order_of_its_partitions_whatever_the_times_are(tab, cluster):
    create(cluster, "states", partitions=2, retention_ms="-1")
    times = [f"2025-01-0{day}T00:00:00Z" for day in (2, 5, 3, 4, 1)]
    records = [{"partition_id": n % 2, "value": text(str(n)), "timestamp": time} for n, time in enumerate(times)]
    write(cluster, "states", *records)
    await tab.goto(address(cluster, "states"))
    await expect(tab.get_by_text("5 records")).to_be_visible()
    await tab.get_by_role("button", name="Export").click()
    async with tab.expect_download() as saving:
        await tab.get_by_role("button", name="Save").click()
    saved = await (await saving.value).path()
    lines = [json.loads(line) for line in saved.read_text().splitlines()]
    assert [(line["partition_id"], line["offset"]) for line in lines] == [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)]
    assert {line["partitions_count"] for line in lines} == {2}
    create(cluster, "states-copy", partitions=2)
    assert "Wrote 5 records" in produce_from(cluster, "states-copy", saved)
    with cluster[1].client() as client:
        copied = client.request("GET", f"{TOPICS}/states-copy/partitions/0/records?offset=0").json()["records"]
    assert [record["value"]["data"] for record in copied] == ["0", "2", "4"]


async def test_a_saved_list_whose_keys_are_numbers_of_eight_bytes_is_imported_without_an_option(tab, cluster):
    create(cluster, "numbered")
    keys = [number.to_bytes(8) for number in (5, 1 << 24, 20_000_200, 1_799_489_654_565)]
    write(cluster, "numbered", *({"key": octets(key), "value": text("v")} for key in keys))
    await tab.goto(address(cluster, "numbered"))
    await expect(rows(tab)).to_have_count(len(keys))
    await tab.get_by_role("button", name="Export").click()
    async with tab.expect_download() as saving:
        await tab.get_by_role("button", name="Save").click()
    create(cluster, "numbered-copy")
    assert "Wrote 4 records" in produce_from(cluster, "numbered-copy", await (await saving.value).path())
    with cluster[1].client() as client:
        path = f"{TOPICS}/numbered-copy/partitions/0/records?offset=0&format=binary"
        copied = client.request("GET", path).json()["records"]
    assert [base64.b64decode(record["key"]["data"]) for record in copied] == keys


@pytest.mark.parametrize("part", ["key", "value"])
async def test_the_export_dialog_names_the_option_that_each_of_its_files_needs(tab, cluster, tmp_path, part):
    topic = f"counted-{part}s"
    create(cluster, topic)
    write(cluster, topic, {"key": text("tea"), "value": text("tea"), part: octets((20_000_000).to_bytes(8))})
    await tab.goto(address(cluster, topic, "&contains=tea"))
    await expect(rows(tab)).to_have_count(1)
    await tab.get_by_role("button", name="Export").click()
    dialog = tab.get_by_role("dialog")
    advice = await dialog.get_by_text("Import that file").all_inner_texts()
    await pasted(dialog.locator("pre"), tmp_path)
    async with tab.expect_download() as saving:
        await tab.get_by_role("button", name="Save").click()
    files = [await (await saving.value).path(), tmp_path / f"{topic}.jsonl"]
    named = [re.search(r"--input ndjson([^,.]*)", sentence)[1].split() for sentence in advice]
    assert named == [[] if part == "key" else ["--schema-ids", "keep"], ["--schema-ids", "keep"]]
    create(cluster, f"{topic}-copy")
    for file, options in zip(files, named, strict=True):
        assert "Wrote 1 record" in produce_from(cluster, f"{topic}-copy", file, *options)
        if options:
            with pytest.raises(subprocess.CalledProcessError):
                produce_from(cluster, f"{topic}-copy", file)
    assert begins_other_export(files[0].read_bytes())


async def test_committed_offsets_can_be_read(tab, cluster, orders):
    with cluster[1].client() as client:
        body = {"offsets": [{"topic_name": "orders", "partition_id": 1, "offset": 42}]}
        path = "/v3/clusters/-/consumer-groups/billing/offsets:commit"
        assert client.request("POST", path, json.dumps(body).encode()).status == 200
    await tab.goto(address(cluster, "__consumer_offsets"))
    await expect(rows(tab).first).to_contain_text('{"group":"billing","topic":"orders","partition":1}')
    await rows(tab).first.click()
    await expect(tab.get_by_label("Record", exact=True)).to_contain_text('"offset": 42')


async def test_without_its_schema_only_json_behind_an_id_is_shown_as_text(tab, cluster):
    schema = b"\0\0\0\0\x2a"
    shown = {
        (1 << 24).to_bytes(8): "00 00 00 00 01 00 00 00",
        (1_795_368_160_366).to_bytes(8): "00 00 01 a2 04 48 0c 6e",
        schema + b'"a"': "00 00 00 00 2a 22 61 22",
        schema + b'"ab"': 'schema 42 "ab"',
        schema + b'"0123456789abcdefg': "schema 42 00 00 00 00 2a 22 30 31",
        schema + b"{\x02a\x02": "schema 42 00 00 00 00 2a 7b 02 61 02",
        schema + json.dumps({"long": "x" * 5000}).encode(): 'schema 42 {"long": "xxx',
    }
    create(cluster, "ids")
    write(cluster, "ids", *({"key": octets(key), "value": None} for key in shown))
    await tab.goto(address(cluster, "ids", "&from=oldest&record=0:0"))
    await expect(rows(tab).locator("td:nth-child(3)")).to_contain_text(list(shown.values()))
    await expect(tab.get_by_label("Record", exact=True)).to_contain_text("8 B")
    await expect(tab.get_by_label("Record", exact=True)).not_to_contain_text("schema")
    await expect(rows(tab).first).not_to_contain_text("schema")
    await expect(rows(tab).nth(2)).not_to_contain_text("schema")


HOSTILE = {
    "markup": (text("<img src=x onerror=window.broken=1><script>window.broken=1</script>"), "<img src=x onerror="),
    "terminal": (text("\x1b[31mred \u202eevil"), "\u20391b\u203a[31mred \u2039202e\u203aevil"),
    "not-utf-8": (octets(b"\xff\xfe\x00abc"), "ff fe 00 61 62 63"),
    "schema-json": (octets(b"\0\0\0\0\x2a" + b'{"a":1}'), "schema 42"),
    "schema-avro": (octets(b"\0\0\0\0\x2a\x06Ann"), "This is not decoded"),
    "deep": (text("[" * 20_000 + "]" * 20_000), "▾["),
    "large": (text(json.dumps({"rows": [{"n": n, "text": "x" * 80} for n in range(90_000)]})), '"rows": ['),
    "gone": (None, "a tombstone"),
}  # fmt: skip


@pytest.mark.regression
async def test_whatever_a_record_holds_is_shown_as_text(tab, cluster):
    create(cluster, "hostile", max_message_bytes="12000000")
    for key, (value, _) in HOSTILE.items():
        header = {"name": "<b>h", "value": base64.b64encode(b"<i>").decode()}
        write(cluster, "hostile", {"key": text(key), "value": value, "headers": [header]})
    await tab.goto(address(cluster, "hostile"))
    await expect(rows(tab)).to_have_count(len(HOSTILE))
    record = tab.get_by_label("Record", exact=True)
    for key, (_, shown) in HOSTILE.items():
        await rows(tab).filter(has_text=re.compile(rf"\d{key}")).click()
        await expect(record.locator("section:visible").first).to_contain_text(key)
        await expect(record).to_contain_text(shown)
        await expect(record).to_contain_text("<i>")
    assert await tab.evaluate("window.broken === undefined")
    assert await tab.locator("main img, main script, main b, main i").count() == 0
