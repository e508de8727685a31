"""A form stores what the user sees, and the command at /docs sends what the form sends."""

import asyncio
import base64
import json
import random
import re
from contextlib import ExitStack, closing

import pytest
from celery import Celery
from playwright.async_api import expect

from api.http.routes import routes
from tests.browser import dialogs
from tests.browser.controls import ask, button, confirm, pasted
from tests.browser.dialog_checks import Changes
from tests.browser.messages_page import address, cells, create, octets, text, write
from tests.celery.workers import Shop
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

NUMBERS = "[1234567890123456789,1.10]"
SEND = "Send: this changes the cluster"
HOUR_MS = 3_600_000
HEADERS = {
    "trace = 42": ("trace", b"42"),
    "url:http://x/?a=1": ("url", b"http://x/?a=1"),
    "link = http://x/?a=1": ("link", b"http://x/?a=1"),
    "note:see this: a=1": ("note", b"see this: a=1"),
    "urn:trace:id: 7 ": ("urn:trace:id", b"7"),
    "auth:Basic YQ==": ("auth", b"Basic YQ=="),
    "raw:: IHgg": ("raw", b" x "),
    "empty:": ("empty", b""),
    " alone ": ("alone", None),
}
DURATIONS_MS = {
    "30 days": 720 * HOUR_MS,
    "1,000 days": 24_000 * HOUR_MS,
    "1h 30m": 5_400_000,
    "1.5 hours": 5_400_000,
    "10 min": 600_000,
    "1\u00a0d\u00a01\u00a0h": 25 * HOUR_MS,
    "1,5 h": None,
    "6M": None,
    "6 months": None,
    "30m 1h": None,
    "1h 30": None,
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("forms"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


def stored(node, topic):
    """The key, the value and the headers of each record of partition 0, as bytes."""

    def content(part):
        return part and base64.b64decode(part["data"])

    def headers(record):
        pairs = [(header["name"], header["value"]) for header in record["headers"]]
        return [(name, None if value is None else base64.b64decode(value)) for name, value in pairs]

    records = ask(node, "GET", f"/topics/{topic}/partitions/0/records?offset=0&format=binary")["records"]
    return [(content(record["key"]), content(record["value"]), headers(record)) for record in records]


def box(dialog, name):
    return dialog.get_by_role("textbox", name=re.compile(f"^{name}"))


async def submit(tab, action):
    await button(tab.get_by_role("dialog"), action).click()
    await expect(tab.get_by_role("dialog")).to_have_count(0)


async def test_another_kind_of_resource_never_widens_an_acl(tab, node):
    ask(node, "PUT", "/access-control", {"control": "off"})
    await tab.goto(f"{address(node)}/access")
    await button(tab, "Add ACL").click()
    dialog = tab.get_by_role("dialog")
    operation, kind = dialog.get_by_role("combobox").nth(1), dialog.get_by_role("combobox").nth(2)
    await dialog.get_by_label("User").fill("carol")
    for chosen, left in (("GROUP", "READ"), ("TRANSACTIONAL_ID", ""), ("TOPIC", "")):
        await kind.select_option(chosen)
        await expect(operation).to_have_value(left)
    await operation.select_option("DESCRIBE")
    await kind.select_option("CLUSTER")
    await submit(tab, "Add")
    assert [(acl["operation"], acl["resource_type"]) for acl in ask(node, "GET", "/acls")["data"]] == [
        ("DESCRIBE", "CLUSTER")
    ]


async def test_a_quota_starts_with_its_limits_and_keeps_the_one_that_is_not_edited(tab, node):
    dialogs.quota(node, "bob")
    await tab.goto(f"{address(node)}/access")
    await button(tab, "Set quota").click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text("Nothing would change.")
    await expect(button(dialog, "Set")).to_be_disabled()
    await dialog.get_by_label("Name").fill("bob")
    await expect(dialog.get_by_label("Read")).to_have_value("20.000001")
    await dialog.get_by_label("Write").fill("8.2")
    await button(dialog, "Set").click()
    await dialog.get_by_label("Change this quota").check()
    await submit(tab, "Set")
    (quota,) = ask(node, "GET", "/quotas")["data"]
    assert quota["limits"] == {"producer_byte_rate": 8_200_000, "consumer_byte_rate": 20_000_001}


@pytest.mark.parametrize(
    ("page", "opener", "label"),
    [("access", "Create user", "Name"), ("schemas", "Register schema", "Subject")],
)
async def test_a_new_name_has_no_space_at_its_end(tab, node, page, opener, label):
    await tab.goto(f"{address(node)}/{page}")
    await button(tab, opener).first.click()
    name = tab.get_by_role("dialog").get_by_label(label).first
    await name.fill("bob ")
    await expect(name).to_have_js_property("validationMessage", "Remove the space at the beginning or the end.")


async def test_produce_again_keeps_the_bytes_of_what_is_not_edited(tab, node):
    create(node, "again")
    headers = [("urn:trace:id", b"7"), ("cr", b"a\rb"), ("ls", "a\u2028b".encode()), ("a=b\n", None), (" ", b" x ")]
    sent = [{"name": name, "value": value and base64.b64encode(value).decode()} for name, value in headers]
    write(node, "again", {"key": octets(b"k\r\n\rk\n"), "value": text("a,b\r\nc,d\r\n"), "headers": sent})
    await tab.goto(address(node, "again", "&record=0:0"))
    dialog = tab.get_by_role("dialog")
    await button(tab, "Produce again").click()
    await submit(tab, "Produce")
    await button(tab, "Produce again").click()
    for name, typed in (("Value", "e,f"), ("Headers", "\ntrace=7\n \nurn:x: 8")):
        await box(dialog, name).press("Control+End")
        await tab.keyboard.type(typed)
    await submit(tab, "Produce")
    assert stored(node, "again")[1:] == [
        (b"k\r\n\rk\n", b"a,b\r\nc,d\r\n", headers),
        (b"k\r\n\rk\n", b"a,b\r\nc,d\r\ne,f", [*headers, ("trace", b"7"), ("urn:x", b"8")]),
    ]


async def test_the_produce_form_loses_no_text_and_invents_no_key(tab, node):
    create(node, "typed")
    await tab.goto(address(node, "typed"))
    dialog = tab.get_by_role("dialog")
    await button(tab, "Produce").click()
    await box(dialog, "Key").fill("k")
    await box(dialog, "Key").fill("")
    await box(dialog, "Value").fill("kept")
    for kind in ("None", "Text"):
        await dialog.get_by_label("Type of the value").select_option(kind)
    await tab.keyboard.press("Escape")
    await expect(dialog).to_contain_text("Press Escape again")
    await submit(tab, "Produce")
    assert stored(node, "typed") == [(None, b"kept", [])]

    await tab.goto(address(node, "typed", "&record=0:0"))
    await button(tab, "Produce again").click()
    await expect(dialog.get_by_label("Partition")).to_have_value("0")
    await box(dialog, "Key").fill("other")
    await expect(dialog.get_by_label("Partition")).to_have_value("")


async def results_of(tab, module, name, arguments):
    """What a function of the console returns for each argument."""
    script = "async ([module, name, values]) => values.map((await import(`/console/${module}`))[name])"
    return await tab.evaluate(script, [module, name, list(arguments)])


async def test_enter_adds_no_line_to_a_key_and_header_lines_are_split_as_meant(tab, node):
    create(node, "meant")
    await tab.goto(address(node, "meant"))
    await button(tab, "Produce").click()
    dialog = tab.get_by_role("dialog")
    await box(dialog, "Key").press_sequentially("ann\n")
    await box(dialog, "Value").fill("v")
    await box(dialog, "Headers").fill("= 42")
    await button(dialog, "Produce").click()
    await expect(dialog).to_contain_text("Headers has a line without a name: = 42")
    await box(dialog, "Headers").fill("\n".join(HEADERS))
    await submit(tab, "Produce")
    assert stored(node, "meant") == [(b"ann", b"v", list(HEADERS.values()))]


def sign(byte):
    """What the console shows in place of an invisible byte."""
    return f"\u2039{byte:02x}\u203a"


async def test_lists_show_the_white_space_at_both_ends(tab, node):
    create(node, "edges")
    headers = [{"name": "trace ", "value": "IDQy"}]
    write(node, "edges", {"key": text("ann\n"), "value": text(" a b\t"), "headers": headers})
    offsets = [{"topic_name": "edges", "partition_id": 0, "offset": 0}]
    ask(node, "POST", "/consumer-groups/billing%20/offsets:commit", {"offsets": offsets})
    await tab.goto(address(node, "edges", "&record=0:0"))
    await expect(cells(tab, 3)).to_have_text(f"ann{sign(0x0A)}")
    await expect(cells(tab, 4)).to_have_text(f"{sign(0x20)}a b{sign(0x09)}")
    await expect(tab.get_by_role("term").filter(has_text="trace")).to_have_text(f"trace{sign(0x20)}")
    await expect(tab.get_by_role("definition").filter(has_text=f"{sign(0x20)}42")).to_have_count(1)
    await tab.goto(f"{address(node)}/groups")
    await expect(tab.get_by_role("link", name="billing")).to_have_text(f"billing{sign(0x20)}")


async def test_a_duration_is_shown_exactly_and_can_be_typed_as_it_is_shown(tab, node):
    create(node, "kept", retention_ms=str(25 * HOUR_MS))
    await tab.goto(f"{address(node)}/topics")
    await expect(tab.get_by_role("row").filter(has_text="kept")).to_contain_text("1 d 1 h")
    assert await results_of(tab, "units.js", "parseMilliseconds", DURATIONS_MS) == list(DURATIONS_MS.values())
    chance = random.Random(1)
    times_ms = [chance.randrange(1, 10**digits) for digits in range(1, 15) for _ in range(20)]
    shown = await results_of(tab, "format.js", "exactDuration", times_ms)
    assert await results_of(tab, "units.js", "parseMilliseconds", shown) == times_ms


@pytest.mark.parametrize(
    ("name", "body", "values"),
    [
        ("produceRecord", f'{{"value":{{"type":"JSON","data":{NUMBERS}}}}}', [NUMBERS.encode()]),
        ("produceKraftLines", "@alice it's $HOME", [b"@alice it's $HOME"]),
        ("produceKraftLines", "[1,\n2]", [b"[1,", b"2]"]),
    ],
)
async def test_the_curl_command_stores_what_send_stores(tab, node, tmp_path, name, body, values):
    topic = f"curl-{len(body)}"
    create(node, topic)
    await tab.goto(f"{address(node)}/docs?operation={name}")
    operation = tab.locator(f"#{name}")
    await operation.locator("input[name=topic]").fill(topic)
    await operation.get_by_label("Body", exact=True).fill(body)
    if await operation.locator("input[name=partition]").count():
        await operation.locator("input[name=partition]").fill("0")
    await button(operation, SEND).click()
    await button(tab.get_by_role("dialog"), "Send").click()
    await expect(operation).to_contain_text("200 OK")
    await pasted(operation.locator(".command"), tmp_path)
    assert [value for _, value, _ in stored(node, topic)] == values * 2


async def test_a_response_keeps_its_digits_and_a_stream_is_shown_until_it_is_stopped(tab, node):
    create(node, "streamed")
    write(node, "streamed", {"value": text("1234567890123456789")})
    for name in ("fetchRecords", "streamRecords"):
        await tab.goto(f"{address(node)}/docs?operation={name}")
        operation = tab.locator(f"#{name}")
        await operation.locator("input[name=topic]").fill("streamed")
        if name == "fetchRecords":
            await operation.locator("input[name=partition]").fill("0")
        await operation.locator("input[name=offset]").fill("0")
        await operation.locator("[name=format]").select_option("json")
        await button(operation, "Send").click()
        await expect(operation.get_by_label("Response", exact=True)).to_contain_text("1234567890123456789")
    await button(operation, "Stop").click()
    await expect(button(operation, "Send")).to_be_enabled()


async def test_no_change_of_the_docs_is_filled_in_with_a_name_or_sent_without_its_dialog(tab, node):
    changes = await Changes().watch(tab)
    await tab.goto(f"{address(node)}/docs?operation=updateKraftAccessControl")
    await expect(button(tab, SEND)).to_be_visible()
    await tab.evaluate("document.querySelectorAll('details[id]').forEach((one) => (one.open = true))")
    changing = button(tab, SEND).or_(tab.get_by_text("can't send a binary body"))
    await expect(changing).to_have_count(sum(route.changes_something for route in routes()))
    filled = await tab.evaluate("[...document.querySelectorAll('.trial :is(input, textarea)')].map((it) => it.value)")
    examples = re.compile(r'orders|payments|"user": "alice"|bob|carol|billing|senders|User:|horse|"replicas": \[\s+1')
    assert [value for value in filled if examples.search(value)] == []
    await expect(tab.locator("#deleteKafkaBroker input[name=broker_id]")).to_have_value("")

    create(node, "from-docs")
    operation = tab.locator("#updateKafkaTopicConfig")
    await operation.locator("input[name=topic]").fill("from-docs")
    await operation.locator("input[name=config]").fill("retention.ms")
    await operation.get_by_label("Body", exact=True).fill('{"value": 30}')
    await button(operation, SEND).click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text("will be deleted after only 30 ms")
    await button(dialog, "Send").click()
    assert changes.sent == []
    await confirm(dialog, "Send", "from-docs")
    await expect(operation).to_contain_text("204")


async def test_a_secure_cluster_takes_the_curl_command_and_asks_before_a_lockout(browser, tmp_path):
    with closing(Cluster(tmp_path, 1, secure=True)) as secure:
        password = next(tmp_path.rglob("admin-password")).read_text().strip()
        window = await browser.new_context(ignore_https_errors=True)
        tab = await window.new_page()
        await tab.goto(f"https://localhost:{secure[1].port}/console/access")
        await tab.get_by_label("User").fill("admin")
        await tab.get_by_label("Password").fill(password)
        await button(tab, "Log in").click()
        await tab.get_by_role("link", name="API", exact=True).click()
        operation = tab.locator("#listKraftUsers")
        await operation.locator("summary").click()
        await expect(operation.locator(".command")).not_to_contain_text(password)
        listed = await pasted(operation.locator(".command"), next(tmp_path.rglob("ca.pem")).parent, f"{password}\n")
        assert [user["user_name"] for user in json.loads(listed)["data"]] == ["admin"]

        await tab.get_by_role("link", name="Access", exact=True).click()
        await button(tab, "Delete").click()
        await confirm(tab.get_by_role("dialog"), "Delete user", "admin")
        await expect(tab.get_by_label("although it locks me out")).not_to_be_checked()
        await expect(tab.get_by_role("dialog")).to_contain_text("make this change, or confirm it below")

        for typed in ("/etc/kraft/ca.pem", None):
            await tab.goto(f"https://localhost:{secure[1].port}/console/docs?operation=listKraftUsers")
            if typed:
                await operation.get_by_label("CA").fill(typed)
            await expect(operation.locator(".command")).to_contain_text("/etc/kraft/ca.pem")
        await window.close()


async def test_a_cron_schedule_shows_its_times_and_replaces_another_only_when_asked(tab, node):
    create(node, "reports")
    dialogs.schedule(node, "reports")
    await tab.goto(f"{address(node)}/schedules")
    await button(tab, "Schedule a record…").click()
    dialog = tab.get_by_role("dialog").last
    await dialog.get_by_label("Topic").select_option("reports")
    await button(dialog, "Continue").click()
    await dialog.get_by_label("When").select_option("cron")
    await dialog.get_by_role("textbox", name="Cron line").fill("30 9 1 1 *")
    await dialog.get_by_label("Time zone").fill("Nowhere/Town")
    await expect(dialog.get_by_role("alert").first).to_contain_text("Nowhere/Town")
    await dialog.get_by_label("Time zone").fill("Asia/Tokyo")
    await expect(dialog.locator(".preview pre")).to_contain_text("-01-01 00:30:00 UTC")
    await dialog.get_by_role("textbox", name="Id A").fill("reports")
    await button(dialog, "Schedule").click()
    await dialog.get_by_label("Replace it").check()
    assert ask(node, "GET", "/topics/reports/schedules/reports")["cron"] is None
    await submit(tab, "Schedule")
    await expect(tab.get_by_role("row", name="reports")).to_contain_text("30 9 1 1 * Asia/Tokyo")

    for kind, label, typed in (("every", "Interval", "1h30m"), ("at", "Time UTC", "2030-01-02T03:04:05")):
        await button(tab, "Schedule a record…").click()
        await dialog.get_by_label("When").select_option(kind)
        await dialog.get_by_role("textbox", name=label).fill(typed)
        await dialog.get_by_role("textbox", name="Id A").fill(kind)
        await submit(tab, "Schedule")
    assert ask(node, "GET", "/topics/reports/schedules/every")["every_s"] == 5400
    assert ask(node, "GET", "/topics/reports/schedules/at")["due"].startswith("2030-01-02T03:04:05")


async def test_a_delayed_task_is_run_now_with_its_bytes(tab, node):
    create(node, "later")
    record = {"key": octets(b"\xff"), "value": text('{"n": 1.10}'), "headers": [{"name": "h", "value": "AA=="}]}
    ask(node, "POST", "/topics/later/schedules", {"id": "task", "delay_s": 3600, **record})
    await tab.goto(f"{address(node)}/schedules?topic=later&id=task")
    await button(tab, "Run now…").click()
    await submit(tab, "Run now")
    await until(lambda: not ask(node, "GET", "/topics/later/schedules")["data"])
    ((key, value, headers),) = stored(node, "later")
    assert (key, value, headers[0]) == (b"\xff", b'{"n": 1.10}', ("h", b"\0"))


async def test_a_task_that_is_cancelled_while_run_now_is_under_way_does_not_run(tab, node):
    dialogs.scheduled_topic(node, "raced")

    async def cancel_first(route):
        assert ask(node, "DELETE", "/topics/raced/schedules/raced")["is_cancelled"]
        await route.continue_()

    await tab.route(re.compile(r"/topics/raced/schedules(\?if_.*)?$"), cancel_first)
    await tab.goto(f"{address(node)}/schedules?topic=raced&id=raced")
    await button(tab, "Run now…").click()
    await button(tab, "Run now").click()
    await expect(tab.get_by_role("dialog").last).to_contain_text("nothing was changed")
    await expect(button(tab, "Run now")).to_be_disabled()
    assert ask(node, "GET", "/topics/raced/schedules")["data"] == []
    assert stored(node, "raced") == []


async def test_a_delayed_task_of_celery_is_run_now_by_a_real_worker(tab, node, tmp_path):
    with ExitStack() as stack, Celery(broker=f"kraft://{node.servers}/shop", set_as_current=False) as app:
        shop = Shop(app, tmp_path, stack)
        shop.start()
        task = shop.note("early", countdown=3600, headers={"order": 1234567890123456789})
        await tab.goto(f"{address(node)}/schedules?topic=shop.celery")
        await tab.get_by_role("row", name=task.id).click()
        await button(tab, "Run now…").click()
        await submit(tab, "Run now")
        await asyncio.to_thread(shop.wait_for, "early")
    found = ask(node, "POST", "/topics/shop.celery/partitions/-/records:consume?format=string", {"timestamp": 0})
    (record,) = [record for part in found["partition_data_list"] for record in part["records"]]
    assert json.loads(record["value"]["data"])["headers"]["order"] == 1234567890123456789


ERRORS = {
    "topic": (
        "topics",
        "Create topic",
        {"Name": "wide", "Replicas": "9"},
        "Create",
        "replication factor 9 is larger than",
    ),
    "list": ("access", "Add ACL", {"User": "kim,lee", "Name": "t"}, "Add", "that name, tick “Match literally”"),
    "pattern": ("access", "Add ACL", {"User": "kim", "Name": "*-x"}, "Add", "such as 'pay-*', and * for all names"),
    "prefix": ("access", "Add ACL", {"User": "kim", "Name": "x**"}, "Add", "begins with 'x*': the only patterns are"),
    "default": ("access", "Set quota", {"Name": "*", "Write": "1"}, "Set", "default quota by leaving Name empty"),
    "quota": ("access", "Set quota", {"Name": "k*", "Write": "1"}, "Set", "tick “Match literally”"),
}


@pytest.mark.parametrize(("page", "opener", "typed", "action", "message"), ERRORS.values(), ids=ERRORS)
async def test_an_error_names_the_controls_of_its_form(tab, node, page, opener, typed, action, message):
    ask(node, "PUT", "/access-control", {"control": "off"})
    await tab.goto(f"{address(node)}/{page}")
    await button(tab, opener).first.click()
    dialog = tab.get_by_role("dialog")
    for label, value in typed.items():
        await dialog.get_by_label(re.compile(f"^{label}")).fill(value)
    if opener == "Set quota":
        await expect(dialog).to_contain_text("1 MB/s")
    if await button(dialog, action).is_enabled():
        await button(dialog, action).click()
    await expect(dialog).to_contain_text(message)
    await expect(dialog).not_to_contain_text(re.compile(r"--\w|=true|pattern type|\w_\w"))


async def test_the_errors_of_a_schedule_name_its_controls_and_a_phone_shows_when_it_is_due(tab, node):
    create(node, "worded")
    ask(node, "POST", "/topics/worded/schedules", {"delay_s": 7200, "value": text(f'{{"task":"{"x" * 60}"}}')})
    await tab.set_viewport_size({"width": 390, "height": 800})
    await tab.goto(f"{address(node)}/schedules?topic=worded")
    await expect(tab.get_by_text("x" * 60)).to_be_visible()
    await expect(tab.get_by_role("gridcell", name=re.compile(r"^in \d"))).to_be_in_viewport(ratio=1)
    await button(tab, "Schedule a record…").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_label("When").select_option("cron")
    await dialog.get_by_role("textbox", name="Cron line").fill("*/90 * * * *")
    await expect(dialog).to_contain_text("schedule the record every 5400s instead.")
    await dialog.get_by_label("When").select_option("every")
    await dialog.get_by_role("textbox", name="Interval").fill("500ms")
    await dialog.get_by_role("textbox", name="Id").fill("quick")
    await button(dialog, "Schedule").click()
    await expect(dialog).to_contain_text("the interval must be from 1 second")


async def test_the_errors_of_a_reset_and_of_a_setting_name_their_controls(tab, node):
    def commit(offset):
        offsets = [{"topic_name": "moved", "partition_id": 0, "offset": offset}]
        ask(node, "POST", "/consumer-groups/moved/offsets:commit", {"offsets": offsets})

    create(node, "moved")
    write(node, "moved", *[{"value": text("x")}] * 3)
    commit(2)
    dialog = tab.get_by_role("dialog")
    await tab.goto(f"{address(node)}/groups?group=moved")
    await expect(tab.get_by_role("grid", name="Lag by partition")).to_contain_text("moved")
    await button(tab, "Reset offsets").click()
    await dialog.get_by_label("Read again from").select_option("latest")
    await expect(dialog).to_contain_text("skips up to 1 unread record")
    commit(0)
    await confirm(dialog, "Reset offsets", "moved")
    await expect(dialog).to_contain_text("the number of skipped records would be 3 instead of 1")

    await tab.goto(f"{address(node)}/nodes?node=1")
    await button(tab, "Change message.max.bytes").click()
    await dialog.get_by_label("Value").fill("2000000")
    await dialog.get_by_role("combobox").select_option("Node 1 only")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text("holds for the whole cluster: set it for all nodes")
    await expect(dialog.get_by_role("alert")).not_to_contain_text(re.compile("kafka-configs|unit"))
    await button(dialog, "Cancel").click()
    await tab.get_by_placeholder("Search settings").fill("cleaner.io.max")
    await button(tab, "Change log.cleaner.io.max.bytes.per.second").click()
    await dialog.get_by_label("Value").fill("50MB")
    await expect(dialog).to_contain_text("50000000 (50 MB/s)")
    await button(dialog, "Save").click()
    await expect(tab.get_by_text("log.cleaner.io.max.bytes.per.second is changed.")).to_be_visible()
