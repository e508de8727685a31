"""What holds for every table of the console: it keeps its rows, the keyboard's place and its names."""

import re
from contextlib import closing

import pytest
from playwright.async_api import expect

from api.http.console.console_files import ASSETS
from tests.browser.controls import ask
from tests.browser.messages_page import address, create, text, write
from tests.faults.harness.cluster import Cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="session")

NAME = "invoices-of-the-customers-in-the-north"
TABLES = [
    ("Busiest topics", "overview"),
    ("Consumer lag", "overview"),
    ("Partitions with problems", "overview"),
    ("Topics", "topics"),
    ("Partitions", f"topics?topic={NAME}&show=partitions"),
    ("Consumers", f"topics?topic={NAME}&show=consumers"),
    ("Consumer groups", "groups"),
    ("Lag by partition", "groups?group=readers"),
    ("Queues", "queues"),
    ("Jobs", "queues?queue=workers"),
    ("Jobs by partition", "queues?queue=workers"),
    ("Dead letters", "queues?queue=workers"),
    ("Topics with schedules", "schedules"),
    ("Pending schedules", f"schedules?topic={NAME}"),
    ("Subjects", "schemas"),
    ("Transactional ids", "transactions"),
    ("Partitions", f"transactions?id={NAME}"),
    ("Nodes", "nodes"),
    ("Disks", "nodes?node=1"),
    ("Denied", "access"),
    ("Users", "access"),
    ("ACLs", "access"),
    ("Quotas", "access"),
]
"""The label and the page of each table that is refreshed."""
NOT_REFRESHED = ["Records", "What would change"]
"""Live adds records (test_paging.py), and a preview is made anew."""
CARDS = ["Jobs", "Dead letters"]
PARTITION = {"topic_name": NAME, "partition_id": 0}
TRANSACTION = {"transactional_id": NAME, "state": "Ongoing", "open_ms": 5, "timeout_ms": 9, "producer_id": 1}
MOCKED = {
    "health": {"under_replicated_partitions": [PARTITION]},
    "rates": {"data": [{"topic_name": NAME, "records_in_per_s": 1, "bytes_in_per_s": 1, "bytes_out_per_s": 1}]},
    "transactions": {"data": [TRANSACTION], "total_count": 1},
    f"transactions/{NAME}": {**TRANSACTION, "partitions": [{**PARTITION, "leader_id": 1}]},
    "access-control": {
        "refusals": [
            {"principal": "User:bob", "host": "::1", "operation": "READ", "resource_type": "TOPIC", "name": NAME}
        ]
    },
}
"""What is added to responses, for the rows that a healthy and idle node does not have."""
REFRESH = "document.dispatchEvent(new Event('visibilitychange'))"
TEN_FRAMES = "async () => { for (let frame = 0; frame < 10; frame++) await new Promise(requestAnimationFrame); }"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("tables"), 1, ["offsets.topic.num.partitions=1"])) as made:
        create(made, NAME)
        write(made, NAME, *[{"value": text("x")}] * 3)
        ask(made, "POST", "/consumer-groups/readers/offsets:commit", {"offsets": [{**PARTITION, "offset": 1}]})
        ask(made, "PUT", "/groups/workers/configs/errors.deadletterqueue.topic.name", {"value": "dlq.workers"})
        wanted = {"topics": [NAME], "max_records": 3, "lock_ms": 3_600_000, "timeout": 20_000}
        jobs = ask(made, "POST", "/share-groups/workers/records:acquire", wanted)["records"]
        ask(made, "POST", "/share-groups/workers/records:acknowledge", {"reject": [jobs[0]["receipt"]]})
        ask(made, "POST", f"/topics/{NAME}/schedules", {"id": NAME, "delay_s": 3600})
        with made[1].client() as client:
            assert client.request("POST", f"/subjects/{NAME}/versions", rb'{"schema": "\"int\""}').status == 200
        ask(made, "PUT", "/access-control", {"control": "report"})
        acl = {"resource_type": "TOPIC", "resource_name": NAME, "pattern_type": "LITERAL", "host": "*"}
        ask(made, "POST", "/acls", acl | {"principal": "User:bob", "operation": "READ", "permission": "ALLOW"})
        ask(made, "POST", "/users", {"user_name": NAME, "password": "a long password"})
        made.kraft("quota", "set", NAME, "--write", "1MB/s")
        yield made


class Responses:
    """Passes on the node's responses. After each refresh, every row in them differs from the one before."""

    def __init__(self):
        self.version = 0
        self.fails = False
        self.pending_count = 0
        self.served_count = 0

    async def on_request(self, route):
        self.pending_count += 1
        try:
            await self._serve(route)
        finally:
            self.pending_count -= 1
            self.served_count += 1

    async def _serve(self, route):
        if self.fails:
            return await route.fulfill(status=500, json={"error_code": 500, "message": "mocked"})
        if "/subjects" in route.request.url:
            return await route.continue_()  # the rows are names, which can't change
        path = route.request.url.partition("?")[0].partition("/clusters/-/")[2].removeprefix("topics/-/")
        response = await route.fetch()
        body = await response.json() | MOCKED.get(path, {})
        for name, rows in body.items():
            if isinstance(rows, list) and all(isinstance(row, dict) for row in rows):
                body[name] = [row | {"changed": self.version} for row in rows]
        return await route.fulfill(status=200 if path in MOCKED else response.status, json=body)


async def test_each_table_is_in_the_list():
    sources = "".join(path.read_text() for path in ASSETS.glob("*.js"))
    labels = re.findall(r'createTable\(\{\s*label: "([^"]+)"', sources)
    assert len(labels) == len(re.findall(r"(?<!function )createTable\(", sources))
    assert sorted(labels) == sorted([*(label for label, _ in TABLES), *NOT_REFRESHED])


async def refresh(tab, responses):
    """Make the page load all of its parts now, and wait until it has asked for nothing more for ten frames."""
    served_count = responses.served_count
    await tab.evaluate(REFRESH)
    await until(lambda: responses.served_count > served_count)
    while responses.served_count > served_count or responses.pending_count:
        served_count = responses.served_count
        await tab.evaluate(TEN_FRAMES)


@pytest.mark.parametrize(("label", "page"), TABLES)
async def test_a_table_keeps_its_row_and_focus_through_a_change_and_a_failure(tab, node, label, page):
    responses = Responses()
    await tab.route(re.compile(r"/v3/clusters/-/|/subjects"), responses.on_request)
    await tab.set_viewport_size({"width": 390, "height": 800})
    await tab.goto(f"{address(node)}/{page}")
    grid = tab.get_by_role("grid", name=label, exact=True)
    first = grid.locator("tr[aria-rowindex]").first
    await expect(first).to_be_visible()
    await expect(grid.locator("[aria-busy]")).to_have_count(0)
    is_cut = "(cell) => cell.scrollWidth > cell.clientWidth"
    cut = await grid.locator("th, td").evaluate_all(f"(cells) => cells.filter({is_cut}).map((cell) => cell.innerText)")
    assert label in CARDS or cut == []
    await grid.press("ArrowDown")
    row = await first.element_handle()
    controls = first.locator(":is(a, button):visible")
    focused = await (controls.last if await controls.count() else grid).element_handle()
    await focused.focus()

    responses.version += 1
    await refresh(tab, responses)
    assert await row.evaluate("(row) => row.isConnected && row.ariaSelected") == "true"
    assert await focused.evaluate("(node) => node === document.activeElement")

    responses.fails = True
    await refresh(tab, responses)
    is_pale = "(node) => node.closest('.is-stale') !== null || getComputedStyle(node.closest('.table')).opacity < 1"
    assert await grid.evaluate(is_pale)
    await tab.unroute_all(behavior="ignoreErrors")


SHOW_TABLE = """async () => {
  const main = document.querySelector("script[type=module]").src;
  const { createTable } = await import(new URL("table.js", main));
  const { element, show } = await import(new URL("elements.js", main));
  window.removed = [];
  window.rows = Array.from({ length: 300 }, (_, id) => ({ id, size: id }));
  const remove = (row) => {
    removed.push(row);
    table.setRows((rows = rows.filter(({ id }) => id !== row.id)));
  };
  const columns = [
    { title: "Name", cell: (row) => `row ${row.id}.` },
    { title: "Size", cell: (row) => String(row.size), order: (row) => row.size, isNumber: true },
    { title: "", cell: (row) => element("button", { onclick: () => remove(row) }, "Remove") },
  ];
  window.table = createTable({ label: "Rows", identity: ["id"], columns });
  table.setRows(rows);
  show(document.getElementById("page"), table.root);
}"""


@pytest.mark.parametrize("pause_ms", [0, 120, 200])
async def test_both_clicks_of_a_double_click_reach_the_same_row(tab, node, pause_ms):
    await tab.goto(f"{address(node)}/none")
    await tab.evaluate(SHOW_TABLE)
    await tab.get_by_role("button", name="Remove").nth(1).dblclick(delay=pause_ms)
    assert await tab.evaluate("removed.map((row) => row.id)") == [1, 1]
    await expect(tab.get_by_text("row 1.")).to_have_count(0)


async def test_sorting_scrolling_and_selected_text_survive_a_refresh_whose_data_a_button_then_uses(tab, node):
    await tab.goto(f"{address(node)}/none")
    await tab.evaluate(SHOW_TABLE)
    await tab.get_by_role("button", name="Size").click()
    await expect(tab.locator("tr[aria-rowindex]").first).to_contain_text("row 299.")
    await tab.evaluate("table.root.scrollTop = 3000")
    cell = tab.get_by_text("row 195.")
    await cell.select_text()
    place = await cell.bounding_box()
    await tab.evaluate("rows = [...rows, { id: 300, size: 300 }].map((row) => ({ ...row, size: row.size + 1000 }))")
    await tab.evaluate("table.setRows(rows)")
    await expect(tab.get_by_text("1195")).to_be_visible()
    assert await cell.bounding_box() == place
    assert await tab.evaluate("String(getSelection())") == "row 195."
    await tab.get_by_role("row", name="row 195.").get_by_role("button").click()
    assert await tab.evaluate("removed") == [{"id": 195, "size": 1195}]
