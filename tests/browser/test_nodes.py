"""An open page when its node goes away, and on a cluster where users log in."""

import base64
import json
from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.browser.messages_page import address, create, rows, text, write
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_page_goes_on_when_its_node_is_killed_and_another_says_what_helps(tab, open_tab, cluster):
    create(cluster, "events")
    write(cluster, "events", {"key": text("before"), "value": None})
    cluster.wait_well("events", 1)
    state = await open_tab()
    await state.goto(f"http://127.0.0.1:{cluster[1].port}/console/nodes")
    await expect(state.get_by_role("link", name="Healthy")).to_be_visible()
    await expect(state.get_by_role("grid", name="Nodes").locator("tbody tr")).to_have_count(3)
    await expect(state.get_by_role("img", name="Requests per second: node 1")).to_be_visible()
    await tab.goto(address(cluster, "events", "&live=1", node=3))
    await expect(rows(tab)).to_have_count(1)
    await expect(tab.get_by_text("Following")).to_be_visible()

    cluster[3].kill()
    away = tab.get_by_text(f"127.0.0.1:{cluster[3].port} does not respond. Switched to")
    await expect(away).to_be_visible()
    write(cluster, "events", {"key": text("after"), "value": None})
    await expect(rows(tab).first).to_contain_text("after")
    await expect(rows(tab)).to_have_count(2)
    await tab.get_by_role("button", name="Produce", exact=True).click()
    await tab.get_by_role("textbox", name="Key").fill("written")
    await tab.get_by_role("dialog").get_by_role("button", name="Produce").click()
    await expect(rows(tab).first).to_contain_text("written")
    await expect(tab.get_by_role("link", name="Node 3 is offline")).to_be_visible()
    await expect(state.get_by_text("The cluster is unhealthy:")).to_be_visible()
    await expect(state.get_by_role("listitem").filter(has_text="start").first).to_contain_text("3")
    nodes, troubles = (state.get_by_role("grid", name=name) for name in ("Nodes", "Partitions with problems"))
    await expect(nodes.locator("tr").filter(has_text="offline")).to_contain_text("3")
    await expect(troubles.locator("tr").filter(has_text="events").first).to_contain_text("under-replicated")

    cluster[3].start()
    await expect(away).to_be_hidden()
    await expect(state.get_by_role("link", name="Healthy")).to_be_visible()


@pytest.mark.long
async def test_a_page_that_lacks_the_files_of_another_one_gets_them_from_a_node_that_runs(tab, cluster):
    await tab.route("**/none", lambda route: route.abort())  # with a route, the browser has no files from other tabs
    await tab.goto(address(cluster, node=3))
    await expect(tab.get_by_text("Cluster id")).to_be_visible()
    cluster[3].kill()
    try:
        await expect(tab.get_by_text("Switched to")).to_be_visible()
        await expect(tab.locator("dd", has_text="http://")).not_to_contain_text(f":{cluster[3].port}")
        await tab.get_by_role("link", name="Groups", exact=True).click()
        await expect(tab.get_by_role("heading", level=1)).to_have_text("Groups")
        assert f":{cluster[3].port}/" not in tab.url
    finally:
        cluster[3].start()
        await expect(tab.get_by_role("link", name="Healthy")).to_be_visible(timeout=60_000)


async def test_notices_are_shown_as_text_beside_the_state_of_the_cluster(tab, cluster):
    text = "node 2 has <b>records</b> set aside"

    async def with_a_notice(route):
        condition = {"name": "records_set_aside", "severity": "notice", "message": text, "recipe": "docs/../../x.md"}
        more = {"notices": [text], "conditions": [condition], "keeping": ["<i>moves"]}
        await route.fulfill(json=await (await route.fetch()).json() | more)

    await tab.route("**/-/health*", with_a_notice)
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console")
    await expect(tab.locator(".verdict .warning")).to_contain_text(text)
    await expect(tab.locator(".verdict .condition")).to_have_text("records_set_aside (notice)")
    await expect(tab.locator(".verdict li")).to_have_text("<i>moves")
    await expect(tab.get_by_role("link", name="1 notice")).to_be_visible()
    await tab.unroute_all(behavior="wait")


@pytest.mark.parametrize("page", ["overview", "nodes"])
async def test_notices_show_commands_as_code_and_fold_beyond_the_first_two(tab, cluster, page):
    notices = ["for 'a`b`c`', run `kraft topic create <b>x</b>`.", "second", "third", "fourth"]

    async def with_notices(route):
        await route.fulfill(json=await (await route.fetch()).json() | {"notices": notices})

    await tab.route("**/-/health*", with_notices)
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/{page}")
    shown = tab.locator(".verdict .warning:visible")
    await expect(shown).to_have_text(["for 'a`b`c`', run kraft topic create <b>x</b>.", "second"])
    await expect(shown.locator("code")).to_have_text("kraft topic create <b>x</b>")
    await tab.get_by_text("2 more notices").click()
    notices.append("fifth")
    await expect(tab.get_by_text("3 more notices")).to_be_focused(timeout=15_000)
    await expect(shown).to_have_count(5)
    await tab.unroute_all(behavior="wait")


async def test_the_link_to_a_runbook_keeps_the_focus_while_the_verdict_changes(tab, cluster):
    notices = ["first"]

    async def with_notices(route):
        conditions = [
            {"name": text, "severity": "notice", "message": text, "recipe": f"docs/operate/{text}.md"}
            for text in notices
        ]
        await route.fulfill(json=await (await route.fetch()).json() | {"notices": notices, "conditions": conditions})

    await tab.route("**/-/health*", with_notices)
    await tab.goto(address(cluster))
    link = tab.locator(".verdict a[href$='first.md']")
    await link.focus()
    notices.insert(0, "earlier")
    await expect(tab.get_by_role("link", name="Open the runbook")).to_have_count(2)
    await expect(link).to_be_focused()
    await tab.unroute_all(behavior="wait")


async def test_a_page_that_is_left_offers_no_button_while_the_next_one_loads(tab, cluster):
    await tab.route("**/access.js", lambda _: None)
    await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/topics")
    await expect(tab.get_by_role("button", name="Create topic")).to_be_visible()
    await tab.get_by_role("link", name="Access").click()
    await expect(tab.get_by_role("button", name="Create topic")).to_have_count(0)


async def test_an_address_without_a_page_says_so_and_leads_on(tab, cluster):
    for path in ("topics/orders", "constructor"):
        await tab.goto(f"http://127.0.0.1:{cluster[1].port}/console/{path}")
        await expect(tab.get_by_role("heading", name="There is no such page")).to_be_visible()
    await tab.locator("main").get_by_role("link", name="Groups").click()
    await expect(tab.get_by_role("heading", level=1)).to_have_text("Groups")


def close_to_others(made):
    for topic in ("open", "secret"):
        create(made, topic)
    write(made, "open", {"value": text("for alice")})
    write(made, "secret", {"value": text("not for alice")})
    with made[1].client() as client:
        for user in ("root", "alice"):
            body = {"user_name": user, "password": f"päss of {user}"}
            assert client.request("POST", "/v3/clusters/-/users", json.dumps(body).encode()).status == 201
        assert client.request("PUT", "/v3/clusters/-/access-control", b'{"control": "report"}').status == 200
        for user, kind, name, operation in (
            ("root", "CLUSTER", "kafka-cluster", "ALL"),
            ("root", "TOPIC", "*", "ALL"),
            ("alice", "TOPIC", "open", "READ"),
            ("alice", "TOPIC", "secret", "DESCRIBE"),
        ):
            acl = {"resource_type": kind, "resource_name": name, "pattern_type": "LITERAL", "host": "*"}
            acl |= {"principal": f"User:{user}", "operation": operation, "permission": "ALLOW"}
            assert client.request("POST", "/v3/clusters/-/acls", json.dumps(acl).encode()).status == 201
    made[1].headers["Authorization"] = f"Basic {base64.b64encode('root:päss of root'.encode()).decode()}"
    with made[1].client() as client:
        on = json.dumps({"control": "on"}).encode()
        assert client.request("PUT", "/v3/clusters/-/access-control", on).status == 200


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A node that applies ACLs; alice may read one of its two topics."""
    with closing(Cluster(tmp_path_factory.mktemp("closed"), 1)) as made:
        close_to_others(made)
        yield made


async def test_users_log_in_and_see_which_right_they_lack(tab, closed):
    await tab.goto(address(closed, "open"))
    await tab.get_by_label("User").fill("alice")
    await tab.get_by_label("Password").fill("wrong")
    await tab.keyboard.press("Enter")
    await expect(tab.get_by_text("wrong user name or password")).to_be_visible()
    await tab.get_by_label("Password").fill("päss of alice")
    await tab.keyboard.press("Enter")
    await expect(rows(tab).first).to_contain_text("for alice")
    await tab.reload()
    await expect(rows(tab).first).to_contain_text("for alice")
    await tab.get_by_role("link", name="Overview").click()
    await expect(tab.get_by_text("User:alice needs DESCRIBE on the cluster")).to_be_visible()
    await expect(tab.get_by_role("grid", name="Busiest topics")).to_contain_text("opic")
    await expect(tab.locator(".chart:visible, .health, [role=alert]")).to_have_count(0)
    await tab.get_by_role("link", name="All topics").click()
    await tab.get_by_role("link", name="secret").click()
    await expect(tab.get_by_role("alert")).to_contain_text("User:alice needs READ on topic 'secret'")
    await tab.get_by_role("button", name="Log out").click()
    await expect(tab.get_by_label("Password")).to_be_visible()


async def test_the_store_is_shown_beside_the_disks(tab, cluster):
    create(cluster, "archive", remote_storage_enable="true", local_retention_bytes="0")
    write(cluster, "archive", {"key": text("stored"), "value": text("x" * 3000)})
    cluster.kraft("backup")
    await tab.goto(address(cluster, "archive"))
    await expect(tab.locator(".tiles")).to_contain_text("On disk0 BRemote3.1 kBTo upload0 B", timeout=30_000)
    await tab.reload()
    await expect(rows(tab).first).to_contain_text("stored")
    await tab.goto(address(cluster))
    await expect(tab.locator(".tiles")).to_contain_text("Remote storage3.1 kBCheckpoint age")
    cluster.kraft("topic", "delete", "archive")
