"""How keys and values are shown: decoders, fields as columns, marked matches, time zones, and downloads."""

import json
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from playwright.async_api import expect

from tests.browser.messages_page import address, cells, create, downloaded, octets, rows, text, write

pytestmark = pytest.mark.asyncio(loop_scope="session")

PACKED = {
    "id": 2**64 - 1,
    "numbers": [-1, -200, -(2**40), 70_000, 0.1],
    "<b>": [None, True, "é" * 20, b"\x00\xff"],
    "at": datetime(2026, 1, 2, 3, 4, 5, 678_901, UTC),
    7: {},
}
UNPACKED = (
    f'{{"id":{2**64 - 1},"numbers":[-1,-200,-1099511627776,70000,0.1],"<b>":[null,true,"{"é" * 20}","AP8="],'
    '"at":"2026-01-02T03:04:05.678901Z","7":{}}'
)


async def test_key_and_value_each_have_a_decoder_that_says_when_it_does_not_fit(tab, cluster):
    create(cluster, "packed")
    values = (msgspec.msgpack.encode(PACKED), b"\xdd\xff\xff\xff\xff", b"\x91" * 200)
    keys = ((-(2**63)).to_bytes(8, signed=True), (258).to_bytes(4), b"abc")
    write(cluster, "packed", *({"key": octets(k), "value": octets(v)} for k, v in zip(keys, values, strict=True)))
    await tab.goto(address(cluster, "packed", "&from=oldest"))
    await expect(cells(tab, 4)).to_contain_text([f"MessagePack {UNPACKED}", "dd ff ff ff ff", "91 91"])
    await tab.get_by_label("Decoder of keys").select_option("Integer")
    await tab.get_by_label("Decoder of values").select_option("MessagePack")
    await expect(cells(tab, 3)).to_have_text([str(-(2**63)), "258", "not Integer abc"])
    await tab.goto(address(cluster, "packed", "&from=oldest"))
    await expect(cells(tab, 4)).to_contain_text([UNPACKED, "not MessagePack", "not MessagePack"])
    record = tab.get_by_label("Record", exact=True)
    for index, reason in ((1, "it ends too early"), (2, "nested too deeply")):
        await rows(tab).nth(index).click()
        await expect(record).to_contain_text(reason)
    await rows(tab).first.click()
    assert await downloaded(tab, "Download value") == ("packed-0-0.json", UNPACKED.encode())
    await tab.get_by_label("Value as").select_option("Hex")
    assert await downloaded(tab, "Download value") == ("packed-0-0.bin", values[0])


@pytest.fixture(scope="module")
def trips(cluster):
    """Three trips: the second was written with the time of 2025, the others now."""
    create(cluster, "trips", retention_ms="-1")
    now = datetime.now(UTC)
    times = (now - timedelta(minutes=1), datetime(2025, 1, 1, 12, tzinfo=UTC), now)
    documents = [
        {"id": 2**62 + n, "<i>": "<b>", "notes": "x" * 500, "to": {"city": city}, "at": "2026-07-01T10:00:00Z"}
        for n, city in enumerate(("Zürich", "Oslo", "Rome"))
    ]
    records = zip(documents, times, strict=True)
    write(cluster, "trips", *({"value": text(json.dumps(one)), "timestamp": at.isoformat()} for one, at in records))


@pytest.mark.long
async def test_fields_become_columns_and_times_follow_the_chosen_zone(tab, cluster, trips):
    await tab.goto(address(cluster, "trips", "&from=oldest&key_as=auto"))
    await expect(rows(tab)).to_have_count(3)
    await tab.get_by_role("button", name="Columns").click()
    for name in ("id", "<i>", "to.city", "at"):
        await tab.get_by_label(name, exact=True).check()
    await tab.get_by_role("button", name="Show").click()
    await tab.get_by_label("Time zone").select_option("Asia/Tokyo")
    try:
        await tab.reload()
        shown = ["2025-01-01 21:00:00.000", "1", "\N{EN DASH}", str(2**62 + 1), "<b>", "Oslo", "2026-07-01 19:00:00"]
        await expect(rows(tab).nth(1).locator("td")).to_contain_text(shown)
        assert await tab.locator("main b, main i").count() == 0
        await tab.get_by_label("From", exact=True).select_option("A range of time")
        await tab.get_by_label("Time", exact=True).fill("2025-01-01T21:00")
        assert tab.url.count(f"time={int(datetime(2025, 1, 1, 12, tzinfo=UTC).timestamp())}000")
    finally:
        await tab.evaluate("localStorage.clear()")


async def test_matches_are_marked_also_far_inside_a_value(tab, cluster, trips):
    for search, mark in (("contains=ZÜRICH", r"Z\u00fcrich"), ("json=to.city:oslo", '"Oslo"')):
        await tab.goto(address(cluster, "trips", f"&{search}"))
        await expect(rows(tab).locator("mark")).to_have_text(mark)
        await expect(rows(tab).locator("mark")).to_be_in_viewport(ratio=1)
        await rows(tab).click()
        await expect(tab.get_by_label("Record", exact=True).locator("mark")).to_have_text(mark)


@pytest.mark.long
async def test_the_last_minutes_leave_out_older_records_and_the_value_gets_the_width(tab, cluster, trips):
    await tab.goto(address(cluster, "trips"))
    await expect(rows(tab)).to_have_count(3)
    await tab.get_by_label("From", exact=True).select_option("Last 15 minutes")
    await expect(cells(tab, 2)).to_have_text(["2", "0"])
    key, value = [await tab.get_by_role("columnheader", name=name).bounding_box() for name in ("Key", "Value")]
    assert value["width"] > 10 * key["width"]
    await tab.goto(f"{tab.url}&contains=oslo")
    await expect(tab.locator(".status")).to_contain_text("No match")
