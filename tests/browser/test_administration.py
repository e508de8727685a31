"""What operators do in the console: topics, groups and access; and the API that they can try out."""

import json
import re
from urllib.parse import quote

import pytest
from playwright.async_api import expect

from tests.browser.controls import ask, button, confirm, figure
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

C = "/v3/clusters/-"


def create(cluster, topic, partitions=1):
    ask(cluster, "POST", "/topics", {"topic_name": topic, "partitions_count": partitions})


def write(cluster, topic, count, partition=0):
    entries = [
        {"id": str(n), "partition_id": partition, "value": {"type": "STRING", "data": "x"}} for n in range(count)
    ]
    assert ask(cluster, "POST", f"/topics/{topic}/records:batch", {"entries": entries})["failures"] == []


def committed(cluster, group):
    offsets = ask(cluster, "GET", f"/consumer-groups/{quote(group, safe='')}/offsets")["data"]
    return {one["partition_id"]: one["offset"] for one in offsets}


def address(cluster, page):
    return f"http://127.0.0.1:{cluster[1].port}{page}"


async def row(tab, table, text):
    """The first row of a table that has this text."""
    found = tab.get_by_role("grid", name=table).locator("tbody tr").filter(has_text=text).first
    await expect(found).to_be_visible()
    return found


# -- topics -----------------------------------------------------------------------------------------------------------


@pytest.mark.regression
async def test_one_creates_a_topic_and_deletes_it_by_typing_its_name(tab, cluster):
    await tab.goto(address(cluster, "/console/topics"))
    await button(tab, "Create topic").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_label("Name").fill("invoices")
    await dialog.get_by_label("Partitions").fill("2")
    await dialog.get_by_label("Keep records for").select_option("1 day")
    await button(dialog, "Create").click()
    await expect(figure(tab, "Partitions")).to_have_text("2")
    setting = ask(cluster, "GET", "/topics/invoices/configs/retention.ms")
    assert setting["value"] == "86400000"
    await tab.get_by_role("link", name="Settings").click()
    await expect(tab.get_by_role("table", name="Changed settings")).to_contain_text("retention.ms")
    ask(cluster, "POST", "/topics/invoices/partitions/1/records", {"value": None})
    await button(tab, "Delete records").click()
    await dialog.get_by_role("textbox").fill("invoices")
    await button(dialog, "Delete all records").click()
    await expect(dialog).to_have_count(0)
    assert ask(cluster, "GET", "/topics/invoices/partitions/1/offset")["earliest_offset"] == 1
    await button(tab, "Delete topic").click()
    await dialog.get_by_role("textbox").fill("invoice")
    await button(dialog, "Delete topic").click()
    await expect(dialog).to_be_visible()
    await dialog.get_by_role("textbox").fill("invoices")
    await button(dialog, "Delete topic").click()
    await expect(tab.get_by_text("invoices is deleted.")).to_be_visible()
    assert "invoices" not in [one["topic_name"] for one in ask(cluster, "GET", "/topics")["data"]]


async def test_a_mirror_is_marked_until_it_is_promoted(tab, cluster):
    for name, source in (("copy-mirrored", f"old-kafka:{'A' * 22}"), ("copy-restored", f"store:{'A' * 22}")):
        ask(cluster, "POST", "/topics", {"topic_name": name, "configs": [{"name": "mirror.source", "value": source}]})
    await tab.goto(address(cluster, "/console/topics?search=copy-"))
    await expect(tab.get_by_role("grid", name="Topics").locator(".badge")).to_have_text(["mirror", "being restored"])
    await tab.get_by_role("link", name="copy-mirrored").click()
    said = tab.get_by_text("A mirror of cluster old-kafka, read-only until kraft mirror promote.")
    await expect(said).to_be_visible()
    ask(cluster, "DELETE", "/topics/copy-mirrored/configs/mirror.source")
    await expect(said).to_be_hidden(timeout=30_000)


async def test_a_rate_that_is_not_known_is_no_zero(tab, cluster):
    async def with_a_silent_leader(route):
        answer = await (await route.fetch()).json()
        answer["data"] = [one | {"size_bytes": None} for one in answer["data"]]
        await route.fulfill(json=answer)

    create(cluster, "idle")
    rate = tab.get_by_role("row").filter(has_text="idle").locator("td").nth(3)
    await tab.goto(address(cluster, "/console/topics?search=idle"))
    await expect(rate).to_have_text("0")
    for path, answer in (
        ("**/-/summaries", with_a_silent_leader),
        ("**/-/rates*", lambda route: route.fulfill(status=500, json={"message": "not now"})),
    ):
        await tab.route(path, answer)
        async with tab.expect_response("**/-/rates*"):
            await tab.reload()
        await expect(rate).to_have_text("\N{EN DASH}")
        await tab.unroute(path)


async def test_a_refusal_stays_in_the_dialog(tab, cluster):
    create(cluster, "there")
    await tab.goto(address(cluster, "/console/topics"))
    await button(tab, "Create topic").click()
    await tab.get_by_label("Name").fill("there")
    await button(tab, "Create").click()
    await expect(tab.get_by_role("dialog").get_by_role("alert")).to_contain_text("exists")


async def test_a_topic_whose_name_looks_like_a_path_works(tab, cluster):
    create(cluster, "...v3.clusters.-")
    await tab.goto(address(cluster, "/console/topics"))
    await tab.get_by_role("link", name="...v3.clusters.-").click()
    await expect(figure(tab, "Partitions")).to_have_text("1")
    await expect(tab.get_by_role("heading", level=1)).to_have_text("Topics / ...v3.clusters.-")


@pytest.mark.long
async def test_a_topic_named_like_all_topics_shows_only_its_own_settings(tab, cluster):
    create(cluster, "-")
    create(cluster, "beside")
    await tab.goto(address(cluster, "/console/topics?topic=-&show=settings"))
    await tab.get_by_placeholder("Search settings").fill("segment.jitter.ms")
    await expect(tab.get_by_role("table", name="No effect settings").locator("tr")).to_have_count(1)


@pytest.mark.long
async def test_a_queue_shows_its_jobs_by_state(tab, cluster):
    create(cluster, "mails")
    write(cluster, "mails", 5)
    wanted = {"topics": ["mails"], "max_records": 2, "lock_ms": 600_000, "timeout": 20_000}
    ask(cluster, "POST", "/share-groups/senders/records:acquire", wanted)
    await tab.goto(address(cluster, "/console/groups?group=senders"))
    await expect(tab.locator(".tiles").last).to_contain_text("Waiting3Running2Delayed0Scheduled0Dead letters0")
    await expect(tab.locator(".tiles").last).to_contain_text(re.compile(r"Longest run\d"))
    await expect(tab.get_by_role("table", name="Workers")).to_contain_text("HTTP2")
    (job,) = ask(cluster, "POST", "/share-groups/senders/records:acquire", {"topics": ["mails"]})["records"]
    ask(
        cluster, "POST", "/share-groups/senders/records:acknowledge", {"reject": [job["receipt"]], "reason": "<b>x</b>"}
    )
    await expect(tab.get_by_role("grid", name="Dead letters")).to_contain_text("<b>x</b>")
    await button(tab, "Retry all").click()
    await button(tab.get_by_role("dialog"), "Retry").click()
    await expect(tab.locator(".tiles").last).to_contain_text("Waiting3Running2Delayed0Scheduled0Dead letters0")
    ask(cluster, "PUT", "/groups/senders/configs/share.paused", {"value": "true"})
    await expect(tab.get_by_role("heading", level=1)).to_contain_text("paused")
    await tab.goto(address(cluster, "/console/"))
    await expect(tab.get_by_role("grid", name="Queues")).to_contain_text("senderspaused")
    ask(cluster, "DELETE", "/groups/senders/configs/share.paused")


async def test_a_delayed_a_hanging_and_a_dead_job_are_found_from_the_overview(tab, cluster):
    create(cluster, "invoices")
    for text in "hangs", "later", "<b>dead</b>":
        record = {"key": {"type": "STRING", "data": "alice"}, "value": {"type": "STRING", "data": text}}
        ask(cluster, "POST", "/topics/invoices/records", record)
    wanted = {"topics": ["invoices"], "max_records": 3, "lock_ms": 600_000, "timeout": 20_000}
    _, later, dead = ask(cluster, "POST", "/share-groups/printers/records:acquire", wanted)["records"]
    verdicts = {"release": [later["receipt"]], "reject": [dead["receipt"]], "delay_ms": 600_000, "reason": "no paper"}
    ask(cluster, "POST", "/share-groups/printers/records:acknowledge", verdicts)
    await until(lambda: ask(cluster, "GET", "/share-groups/printers")["dead_count"])

    await tab.goto(address(cluster, "/console/"))
    row = tab.get_by_role("grid", name="Queues").get_by_role("row").filter(has_text="printers")
    rate = re.compile(r"\d")
    await expect(row.locator("td")).to_have_text(
        ["printers", "running", "0", re.compile(r"\d m?s"), "0", rate, "1", "1"]
    )
    await row.get_by_role("link").click()
    jobs, letters = (
        tab.get_by_role("grid", name="Jobs", exact=True),
        tab.get_by_role("grid", name="Dead letters"),
    )
    await expect(jobs).to_contain_text(
        re.compile(r"0alicehangsrunning for .*1alicelaterdelayed retry in .* min1 of 5no paper")
    )
    await expect(letters).to_contain_text("invoices-0 at 2alice<b>dead</b>")
    await tab.get_by_label("Offset", exact=True).fill("2")
    await button(tab, "Find job").click()
    await expect(tab.get_by_role("dialog")).to_contain_text("dead 1 of 5 deliveries")
    await tab.keyboard.press("Escape")
    await button(letters, "Details").click()
    await button(tab, "Discard…").click()
    await confirm(tab.get_by_role("dialog").last, "Discard", "printers")
    await expect(tab.get_by_text("No dead letters.")).to_be_visible()
    await jobs.get_by_role("link", name="invoices-0 at 0").click()
    await expect(tab.locator(".record")).to_contain_text("hangs")
    await expect(tab.get_by_role("region", name="Queues")).to_contain_text("printersrunning for")
    await tab.goto(address(cluster, "/console/topics?topic=invoices&show=consumers"))
    await expect(tab.get_by_role("row").filter(has_text="printers")).to_contain_text("queue")


async def test_a_name_that_browsers_drop_from_a_path_reaches_no_other_group(tab, cluster):
    """`consumer-groups/./offsets` would be the group `offsets`."""
    await tab.goto(address(cluster, "/console/groups?group=."))
    await expect(tab.get_by_role("alert").first).to_contain_text("use the command line")


async def test_each_setting_has_its_meaning_and_its_default(tab, cluster):
    create(cluster, "kept")
    await tab.goto(address(cluster, "/console/topics?topic=kept&show=settings"))
    await expect(tab.locator("summary b")).to_have_text(["Common", "Other", "No effect"])
    await expect(tab.get_by_text("segment.jitter.ms")).to_be_hidden()
    await button(tab, "Change retention.ms").click()
    dialog = tab.get_by_role("dialog")
    await expect(dialog).to_contain_text("Default: 604800000 (7 d)")
    await dialog.get_by_label("Value").fill("a week")
    await button(dialog, "Save").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("retention.ms")
    await dialog.get_by_label("Value").fill("3600000")
    await expect(dialog).to_contain_text("3600000 (1 h)")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text("will keep less than before")
    await confirm(dialog, "Save", "kept")
    await expect(tab.get_by_role("table").first).to_contain_text("3600000 (1 h) set here")
    await button(tab, "Change retention.ms").click()
    await dialog.get_by_label("Use the default").check()
    await button(dialog, "Save").click()
    await expect(tab.get_by_role("table", name="Common settings")).to_contain_text("604800000 (7 d)")
    assert ask(cluster, "GET", "/topics/kept/configs/retention.ms")["is_default"]


@pytest.mark.long
async def test_one_changes_a_setting_of_all_nodes_on_the_page_of_one(tab, cluster):
    await tab.goto(address(cluster, "/console/nodes?node=2"))
    await expect(await row(tab, "Disks", "node-2")).to_contain_text("free")
    await tab.get_by_placeholder("Search settings").fill("node.id")
    await expect(tab.get_by_title("edit the node's configuration file").first).to_have_text("read-only")
    await tab.get_by_placeholder("Search settings").fill("log.retention.bytes")
    await button(tab, "Change log.retention.bytes").click()
    await tab.get_by_label("Value").fill("1099511627776")
    await button(tab, "Save").click()
    await confirm(tab.get_by_role("dialog"), "Save", "log.retention.bytes")
    await expect(tab.get_by_role("table", name="Changed settings")).to_contain_text("(1.1 TB) all nodes")
    await button(tab, "Change log.retention.bytes").click()
    await tab.get_by_label("Use the default").check()
    await button(tab, "Save").click()
    await expect(tab.get_by_role("dialog")).to_be_hidden()
    assert ask(cluster, "GET", "/broker-configs")["data"] == []


async def test_one_adds_partitions_and_trims_one(tab, cluster):
    create(cluster, "grown", 2)
    write(cluster, "grown", 10, partition=1)
    await tab.goto(address(cluster, "/console/topics?topic=grown&show=partitions"))
    await button(tab, "Trim partition 1").click()
    await tab.get_by_role("spinbutton").fill("4")
    await confirm(tab.get_by_role("dialog"), "Delete records", "grown")
    await expect(figure(tab, "Offsets")).to_have_text("6")
    await button(tab, "Add partitions").click()
    await tab.get_by_role("spinbutton").fill("5")
    await button(tab.get_by_role("dialog"), "Add partitions").click()
    await expect(figure(tab, "Partitions")).to_have_text("5")
    assert ask(cluster, "GET", "/topics/grown/partitions/1/offset")["earliest_offset"] == 4


@pytest.mark.long
async def test_ten_thousand_topics_scroll(tab, cluster):
    """Only the rows in view are in the page; the keyboard reaches the last one."""
    create(cluster, "one")
    (one,) = (t for t in ask(cluster, "GET", "/topics/-/summaries")["data"] if t["topic_name"] == "one")
    many = [{**one, "topic_name": f"topic-{number:05}"} for number in range(10_000)]
    await tab.route("**/topics/-/summaries", lambda route: route.fulfill(json={"data": many}))
    await tab.goto(address(cluster, "/console/topics"))
    table = tab.get_by_role("grid", name="Topics")
    await expect(table).to_have_attribute("aria-rowcount", "10001")
    await table.focus()
    await tab.keyboard.press("End")
    await expect(tab.get_by_role("link", name="topic-09999")).to_be_in_viewport()
    assert await table.locator("tbody tr").count() < 100
    await tab.keyboard.press("/")
    await tab.keyboard.type("topic-0777")
    await expect(tab.get_by_text("10 of 10,000")).to_be_visible()
    await expect(tab.get_by_role("link", name="topic-07770")).to_be_in_viewport()


# -- groups -----------------------------------------------------------------------------------------------------------


@pytest.mark.regression
async def test_one_sees_a_lag_and_resets_it_after_a_dry_run(tab, cluster):
    create(cluster, "read", 2)
    group = "team/a b"  # any text is a group's name
    for partition in (0, 1):
        write(cluster, "read", 10, partition)
    ask(
        cluster, "POST", f"/consumer-groups/{quote(group, safe='')}/offsets:reset", {"topics": ["read"], "to": "latest"}
    )
    write(cluster, "read", 7, partition=1)
    await tab.goto(address(cluster, "/console/groups"))
    await expect(await row(tab, "Consumer groups", group)).to_contain_text("7")
    await tab.get_by_role("link", name=group).click()
    await expect(figure(tab, "Lag")).to_have_text("7")
    write(cluster, "read", 20, partition=1)
    await expect(figure(tab, "Change/s")).to_contain_text("+")
    await button(tab, "Reset offsets").click()
    dialog = tab.get_by_role("dialog")
    await dialog.get_by_label("Read again from").select_option("earliest")
    await expect(dialog).to_contain_text("2 of 2 partitions would change")
    await dialog.get_by_label("Read again from").select_option("A shift by a number of records")
    await dialog.get_by_role("spinbutton").fill("-3")
    await expect(await row(dialog, "What would change", re.compile("read.*10.*7.*3"))).to_be_visible()
    assert committed(cluster, group) == {0: 10, 1: 10}, "nothing has changed yet"
    await confirm(dialog, "Reset offsets", group)
    await expect(tab.get_by_text("are reset in 2 partitions")).to_be_visible()
    assert committed(cluster, group) == {0: 7, 1: 7}
    await expect(figure(tab, "Lag")).to_have_text("33")


async def test_one_sees_who_reads_what(tab, cluster):
    create(cluster, "shared", 2)
    write(cluster, "shared", 3)
    with cluster[1].client(timeout_s=30) as client:
        for path, body in (("", {"name": "i"}), ("/instances/i/subscription", {"topics": ["shared"]})):
            assert client.request("POST", f"/consumers/readers{path}", json.dumps(body).encode()).status < 300
    await tab.goto(address(cluster, "/console/groups?group=readers"))
    await expect(tab.get_by_role("table", name="Members")).to_contain_text("shared 0, 1")
    await button(tab, "Reset offsets").click()
    await tab.get_by_role("dialog").locator("select").first.select_option("shared")
    await tab.get_by_label("Read again from").select_option("earliest")
    await expect(tab.get_by_role("dialog").locator(".preview")).to_contain_text("member")
    await expect(button(tab.get_by_role("dialog"), "Reset offsets")).to_be_disabled()


# -- access -----------------------------------------------------------------------------------------------------------


@pytest.mark.regression
async def test_one_creates_a_user_with_a_right_and_a_quota(tab, cluster):
    await tab.goto(address(cluster, "/console/access"))
    dialog = tab.get_by_role("dialog")
    await button(tab, "Create user").click()
    await dialog.get_by_label("Name").fill("zoë")
    await dialog.get_by_label("Password").fill("a long password")
    await button(dialog, "Create").click()
    await row(tab, "Users", "zoë")
    ask(cluster, "PUT", "/access-control", {"control": "off"})
    await button(tab, "Add ACL").click()
    await dialog.get_by_label("User").fill("zoë")
    await dialog.get_by_label("Operation").select_option("write")
    await dialog.get_by_label("Name").fill("*-bills")
    await button(dialog, "Add").click()
    await expect(dialog.get_by_text("could never apply")).to_be_visible()
    await dialog.get_by_label("Name").fill("bills-*")
    await button(dialog, "Add").click()
    right = await row(tab, "ACLs", "topic bills-*")
    (acl,) = ask(cluster, "GET", "/acls")["data"]
    assert tuple(acl[name] for name in ("principal", "operation", "resource_name", "pattern_type")) == (
        "User:zoë",
        "WRITE",
        "bills-",
        "PREFIXED",
    )
    await button(tab, "Set quota").click()
    await dialog.get_by_label("Name").fill("zoë")
    await dialog.get_by_label("Write").fill("0.5")
    await button(dialog, "Set").click()
    await row(tab, "Quotas", "write 0.5 MB/s")
    await button(tab, "Set quota").click()
    await dialog.get_by_label("Name").fill("a,b")
    await dialog.get_by_label("Write").fill("2")
    await dialog.get_by_label("Match literally").check()
    await button(dialog, "Set").click()
    await button(right, "Remove").click()
    await confirm(dialog, "Remove ACL", "zoë")
    await button(await row(tab, "Quotas", "user a,b"), "Remove").click()  # the other quota goes with its user
    await button(dialog, "Remove quota").click()
    await button(await row(tab, "Users", "zoë"), "Delete").click()
    await confirm(dialog, "Delete user", "zoë")
    await expect(tab.get_by_text("There are no users")).to_be_visible()
    assert [ask(cluster, "GET", path)["data"] for path in ("/acls", "/quotas")] == [[], []]


# -- the API ----------------------------------------------------------------------------------------------------------


async def test_one_tries_out_an_operation(tab, cluster):
    create(cluster, "tried")
    await tab.goto(address(cluster, "/docs"))
    await tab.get_by_placeholder("Search operations").fill("describe topic")
    await tab.get_by_text("Describe a topic.").click()
    operation = tab.locator("#getKafkaTopic")
    await operation.locator("input[name=topic]").fill("tried")
    await expect(operation).to_contain_text(f"curl -sS {address(cluster, C)}/topics/tried")
    await button(operation, "Send").click()
    await expect(operation).to_contain_text("200 OK")
    await expect(operation.get_by_label("Response")).to_contain_text('"topic_name": "tried"')
    await operation.locator("input[name=topic]").fill("none")
    await button(operation, "Send").click()
    await expect(operation.get_by_label("Response")).to_contain_text("40401")
    await tab.goto(address(cluster, "/console/docs?operation=produceRecord"))
    bodies = tab.locator("#produceRecord").get_by_role("table")
    await expect(bodies.locator("th")).to_have_text(["body", "writes"])
    await expect(bodies.locator("td code").first).to_have_text("application/json")


async def test_dialogs_count_what_a_deletion_or_a_shorter_retention_destroys(tab, cluster, request):
    create(cluster, "payouts")
    write(cluster, "payouts", 25)
    ask(cluster, "POST", "/topics/payouts/schedules", {"id": "later", "value": None, "delay_s": 3600})
    request.addfinalizer(lambda: ask(cluster, "DELETE", "/topics/payouts/schedules/later"))  # other tests expect none
    offsets = [{"topic_name": "payouts", "partition_id": 0, "offset": 20}]
    ask(cluster, "POST", "/share-groups/payers/offsets:reset", {"offsets": offsets})
    dialog = tab.get_by_role("dialog")
    await tab.goto(address(cluster, "/console/queues?queue=payers"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Delete queue").click()
    await expect(dialog).to_contain_text("has 5 unfinished jobs, and its topics still hold about 20 finished jobs")
    await tab.goto(address(cluster, "/console/topics?topic=payouts"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Delete topic").click()
    lost = "has up to 25 records. 1 scheduled record will never be delivered. Queue payers will lose 5 unfinished jobs."
    await expect(dialog).to_contain_text(lost)
    await button(dialog, "Cancel").click()
    await button(tab, "Delete records").click()
    await expect(dialog).to_contain_text("loses up to 25 records. Queue payers will lose 5")
    await button(dialog, "Cancel").click()
    await tab.get_by_role("link", name="Partitions").click()
    await button(tab, "Trim partition 0").click()
    await dialog.get_by_label("Delete all records before").fill("22")
    await expect(dialog).to_contain_text("Queue payers will lose 2 unfinished jobs.")
    await button(dialog, "Cancel").click()
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Change retention.ms").click()
    await dialog.get_by_label("Value").fill("30")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text("from 7 days to 30 ms.")
    await expect(dialog).to_contain_text("Retention will delete about 25 records. Queue payers")
    await button(dialog, "Save").click()
    await expect(button(dialog, "Save")).to_have_class("danger")
    assert ask(cluster, "GET", "/topics/payouts/configs/retention.ms")["is_default"]
    await confirm(dialog, "Save", "payouts")
    await expect(dialog).to_have_count(0)
    assert ask(cluster, "GET", "/topics/payouts/configs/retention.ms")["value"] == "30"


async def test_dialogs_say_what_retention_queue_deletes_and_who_else_reads_the_topic(tab, cluster):
    create(cluster, "parcels")
    write(cluster, "parcels", 25)
    for group, offset in (("packers", 20), ("auditors", 3)):
        offsets = [{"topic_name": "parcels", "partition_id": 0, "offset": offset}]
        ask(cluster, "POST", f"/share-groups/{group}/offsets:reset", {"offsets": offsets})
    dialog = tab.get_by_role("dialog")
    await tab.goto(address(cluster, "/console/topics?topic=parcels"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Change retention.queue").click()
    await dialog.get_by_label("Value").fill("pakers")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text("There is no queue pakers")
    await dialog.get_by_label("to confirm").fill("parcels")  # which must not count for the next value
    await dialog.get_by_label("Value").fill("packers")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text("Queue packers has no dead-letter queue")
    await expect(dialog).to_contain_text("About 20 records will go")
    await expect(dialog).to_contain_text("before them: auditors.")
    await confirm(dialog, "Save", "parcels")
    await expect(dialog).to_have_count(0)
    await tab.goto(address(cluster, "/console/queues?queue=packers"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Reset offsets").click()
    await dialog.get_by_label("Read again from").select_option("latest")
    await expect(dialog).to_contain_text("records will go, even if a mirror or a backup has not copied them")


async def test_dialogs_mention_a_protection_first_and_settings_take_units(tab, cluster):
    create(cluster, "ledger")
    ask(cluster, "PUT", "/topics/ledger/configs/deletion.protection", {"value": "true"})
    dialog = tab.get_by_role("dialog")
    await tab.goto(address(cluster, "/console/topics?topic=ledger"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Delete topic").click()
    await expect(dialog).to_contain_text("ledger is protected from deletion")
    await expect(button(dialog, "Delete topic")).to_be_disabled()
    await button(dialog, "Cancel").click()
    write(cluster, "ledger", 1)
    await button(tab, "Delete records").click()
    await expect(dialog).to_contain_text("deletion.protection of topic ledger does not protect its records")
    await button(dialog, "Cancel").click()
    for name, typed, stored in (("retention.ms", "30d12h", "2635200000"), ("segment.bytes", "1.5MiB", "1572864")):
        await button(tab, f"Change {name}").click()
        await dialog.get_by_label("Value").fill(typed)
        await expect(dialog).to_contain_text(stored)
        await button(dialog, "Save").click()
        await expect(dialog).to_have_count(0)
        assert ask(cluster, "GET", f"/topics/ledger/configs/{name}")["value"] == stored
    await button(tab, "Change retention.ms").click()
    await dialog.get_by_label("Value").fill("6M")
    await button(dialog, "Save").click()
    await expect(dialog).to_contain_text(re.compile("can't be '6M'.*30d"))


async def test_the_dialog_that_deletes_a_queue_counts_its_dead_letters(tab, cluster):
    create(cluster, "refunds")
    write(cluster, "refunds", 1)
    path = "/share-groups/refunders"
    (job,) = ask(cluster, "POST", f"{path}/records:acquire", {"topics": ["refunds"], "timeout": 30_000})["records"]
    ask(cluster, "POST", f"{path}/records:acknowledge", {"reject": [job["receipt"]]})
    await until(lambda: ask(cluster, "GET", path)["dead_count"])
    await tab.goto(address(cluster, "/console/queues?queue=refunders"))
    await tab.get_by_role("link", name="Settings").click()
    await button(tab, "Delete queue").click()
    await expect(tab.get_by_role("dialog")).to_contain_text("has 1 dead letter, which can't be retried or resent")
