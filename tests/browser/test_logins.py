"""Logging in with a token, logging out with the browser's history, and users who may see only a part of a page."""

import json
import re
import time
from contextlib import closing

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from playwright.async_api import expect

from tests.browser.conftest import CHROMIUM, QUIET
from tests.browser.controls import ask, button, figure, pasted
from tests.browser.messages_page import address, create, text, write
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")

KEY = ec.generate_private_key(ec.SECP256R1())


def token(user):
    now_s = int(time.time())
    return jwt.encode({"sub": user, "iat": now_s, "exp": now_s + 3600}, KEY, "ES256", {"kid": "a"})


def allow(node, user, operation):
    acl = {"resource_type": "CLUSTER", "resource_name": "kafka-cluster", "pattern_type": "LITERAL", "host": "*"}
    ask(node, "POST", "/acls", acl | {"principal": f"User:{user}", "operation": operation, "permission": "ALLOW"})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node that accepts tokens, and applies ACLs."""
    directory = tmp_path_factory.mktemp("tokens")
    keys = [jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "a"}]
    (directory / "keys.json").write_text(json.dumps({"keys": keys}))
    settings = [
        f"sasl.oauthbearer.jwks.endpoint.url=file:{directory / 'keys.json'}",
        "sasl.oauthbearer.expected.issuer=*",
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    ]
    with closing(Cluster(directory / "cluster", 1, settings)) as made:
        made[1].headers["Authorization"] = f"Bearer {token('root')}"
        ask(made, "POST", "/users", {"user_name": "alice", "password": "password of alice"})
        ask(made, "PUT", "/access-control", {"control": "report"})
        allow(made, "root", "ALL")
        ask(made, "PUT", "/access-control", {"control": "on"})
        yield made


async def log_in(tab, user):
    await tab.get_by_label("Or a token").fill(token(user))
    await tab.keyboard.press("Enter")


async def test_a_page_that_is_restored_from_the_history_after_a_logout_is_not_logged_in(browser, node):
    caching = await browser.browser_type.launch(
        executable_path=CHROMIUM, args=QUIET, ignore_default_args=["--disable-back-forward-cache"]
    )
    try:
        tab = await caching.new_page()
        await tab.add_init_script("addEventListener('pageshow', (e) => e.persisted && (localStorage.restored = 1))")
        await tab.goto(f"{address(node)}/access")
        await log_in(tab, "root")
        await expect(tab.get_by_role("grid", name="Users")).to_contain_text("alice")
        await tab.get_by_role("link", name="Manual").click()
        await tab.get_by_role("link", name="Console", exact=True).first.click()
        await button(tab, "Log out").click()
        await expect(tab.get_by_label("Or a token")).to_be_visible()
        async with tab.expect_response(lambda response: response.status == 401):
            await tab.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
        await expect(tab.get_by_text("You are logged out.")).to_be_visible()
        async with tab.expect_response(f"{address(node)}/access"):
            await tab.evaluate("history.go(-2)")
        await expect(tab.get_by_text("Log in to see this page.")).to_be_visible()
        await expect(tab.get_by_text("alice")).to_have_count(0)
        assert await tab.evaluate("localStorage.restored") == "1"
    finally:
        await caching.close()


async def test_a_refused_request_hides_only_its_own_part_and_a_new_permission_needs_no_reload(tab, node):
    await tab.goto(f"{address(node)}/nodes")
    await log_in(tab, "bob")
    await expect(tab.get_by_role("grid", name="Nodes")).to_contain_text("node 1")
    await expect(tab.get_by_text("they need DESCRIBE on the cluster")).to_be_visible()
    await tab.get_by_role("link", name="node 1").click()
    await expect(figure(tab, "State")).to_have_text("online")
    await expect(tab.get_by_role("heading", name="Disks")).to_be_hidden()
    allow(node, "bob", "DESCRIBE")
    await tab.get_by_role("link", name="Access").click()
    await expect(tab.get_by_role("alert")).to_contain_text("needs DESCRIBE_CONFIGS")
    await expect(tab.get_by_role("grid", name="Users").get_by_text("alice")).to_be_visible()
    await expect(tab.get_by_role("grid", name="ACLs").get_by_text("bob")).to_be_visible()
    await expect(tab.get_by_text("Super users are not shown")).to_be_visible()
    await tab.get_by_role("link", name="Overview").click()
    await expect(tab.get_by_text("The cluster is healthy")).to_be_visible()


async def test_a_limited_user_is_told_that_lists_show_only_what_that_user_may_see(tab, node):
    note = tab.get_by_text("lists and their totals show only what you may see")
    await tab.goto(address(node))
    await log_in(tab, "carol")
    await expect(tab.get_by_text("No group has lag, as far as you may see")).to_be_visible()
    for page in ("topics", "groups", "queues", "schedules", "schemas", "transactions"):
        await tab.goto(f"{address(node)}/{page}")
        await expect(note).to_be_visible()
        if page != "topics":
            await expect(tab.get_by_role("main").get_by_text("as far as you may see")).to_be_visible()
    await expect(tab.get_by_text("Hanging transactions are not shown")).to_be_visible()
    await button(tab, "Log out").click()
    await expect(note).to_be_hidden()


async def test_the_commands_of_a_user_with_a_token_take_it_from_a_variable_or_a_file(tab, node, tmp_path):
    await tab.goto(f"{address(node)}/docs?operation=listKraftUsers")
    await log_in(tab, "root")
    command = tab.locator("#listKraftUsers .command")
    await expect(command).not_to_contain_text("eyJ")  # the beginning of each token
    listed = await pasted(command, tmp_path, token=token("root"))
    assert [user["user_name"] for user in json.loads(listed)["data"]] == ["alice"]
    with pytest.raises(AssertionError, match="token: set this variable to your token"):
        await pasted(command, tmp_path, token="")

    acl = {"resource_type": "TOPIC", "resource_name": "notes", "pattern_type": "LITERAL", "host": "*"}
    ask(node, "POST", "/acls", acl | {"principal": "User:root", "operation": "ALL", "permission": "ALLOW"})
    create(node, "notes")
    write(node, "notes", {"value": text("remember")})
    (tmp_path / "token.txt").write_text(token("root"))
    for search in ("", "&contains=member"):
        await tab.goto(address(node, "notes", search))
        await button(tab, "Export").click()
        await pasted(tab.get_by_role("dialog").locator("pre"), tmp_path, token=token("root"))
        assert "remember" in (tmp_path / "notes.jsonl").read_text()


@pytest.fixture(scope="module")
def open_node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("open"), 1, ["super.users=User:admin"])) as made:
        yield made


async def test_an_open_cluster_is_secured_from_its_page_and_a_new_password_keeps_the_login(tab, open_node):
    modes = tab.get_by_role("group", name="Access control")
    dialog = tab.get_by_role("dialog")
    await tab.goto(f"{address(open_node)}/access")
    await expect(tab.get_by_text("Super users, whom no ACL limits: admin")).to_be_visible()
    await button(tab, "Log in").click()
    await expect(dialog).to_contain_text("no users yet")
    await button(dialog, "Close").click()
    await button(tab, "Create user").click()
    await dialog.get_by_label("Password").fill("first")
    await dialog.get_by_label("Name").fill("..")
    await button(dialog, "Create").click()
    await expect(dialog.locator("input:invalid")).to_have_value("..")
    await dialog.get_by_label("Name").fill("admin")
    await button(dialog, "Create").click()
    await expect(tab.get_by_role("grid", name="Users")).to_contain_text("admin")

    await button(modes, "On").click()
    await button(dialog, "Change").click()
    await expect(dialog.get_by_role("alert")).to_contain_text("(Add ACL: “all” on “cluster”), and log in")
    await button(dialog, "Cancel").click()
    await button(tab, "Log in").click()
    await dialog.get_by_label("User").fill("admin")
    await dialog.get_by_label("Password").fill("wrong")
    await button(dialog, "Log in").click()
    await expect(dialog).to_contain_text("wrong user name or password")
    await dialog.get_by_label("Password").fill("first")
    await tab.route("**/v3/clusters/-", lambda route: route.abort(), times=1)
    await button(dialog, "Log in").click()
    await expect(dialog).to_contain_text("The connection to the node was lost.")
    await button(dialog, "Log in").click()
    await expect(dialog).to_have_count(0)
    await expect(button(tab, "Log in")).to_be_hidden()
    await button(modes, "On").click()
    await button(dialog, "Change").click()
    await expect(button(modes, "On")).to_have_attribute("aria-pressed", "true")

    await tab.get_by_role("grid", name="Users").get_by_role("button", name="password").click()
    await expect(dialog).to_contain_text("security/admin-password")
    await dialog.get_by_label("Password").fill("second")
    await button(dialog, "Set password").click()
    await expect(tab.get_by_text("admin has a new password.")).to_be_visible()
    await tab.reload()
    await expect(tab.get_by_role("grid", name="Users")).to_contain_text("admin")
    await button(modes, "Off").click()
    await button(dialog, "Change").click()
    await expect(button(modes, "Off")).to_have_attribute("aria-pressed", "true")


async def test_acls_take_each_operation_are_searched_and_keep_their_buttons_on_a_phone(tab, open_node):
    ask(open_node, "PUT", "/access-control", {"control": "off"})
    long_name = "billing-service-of-the-european-warehouse-"
    acl = {"resource_type": "TOPIC", "pattern_type": "LITERAL", "host": "*", "operation": "READ", "permission": "ALLOW"}
    acls = [acl | {"principal": f"User:{long_name}{n:03}", "resource_name": f"{long_name}{n:03}"} for n in range(300)]
    ask(open_node, "POST", "/acls:batch", {"data": acls})
    dialog = tab.get_by_role("dialog")
    await tab.set_viewport_size({"width": 390, "height": 800})
    await tab.goto(f"{address(open_node)}/access")
    await button(tab, "Add ACL").click()
    await dialog.get_by_label("User").fill("pauser")
    await dialog.get_by_role("combobox", name="On", exact=True).select_option("group")
    await dialog.get_by_label("Operation").select_option("alter configs")
    await dialog.get_by_label("Name").fill("mails")
    await button(dialog, "Add").click()
    listed = tab.get_by_role("grid", name="ACLs").locator("tbody tr:not(.space)")
    await tab.get_by_label("Search ACLs").fill("ALTER mails")
    await expect(listed).to_have_text([re.compile("pauser.*group mails.*alter configs")])
    await tab.get_by_label("Search ACLs").fill("nobody")
    await expect(tab.get_by_text("No ACL matches.")).to_be_visible()
    await tab.get_by_label("Search ACLs").fill("warehouse-217")
    await tab.reload()
    await expect(tab.get_by_text("1 of 301")).to_be_visible()
    await listed.scroll_into_view_if_needed()
    await expect(listed.get_by_title(f"{long_name}217", exact=True).get_by_text("ouse-217")).to_be_in_viewport(ratio=1)
    await expect(listed.locator("small").get_by_text("ouse-217")).to_be_in_viewport(ratio=1)
    await expect(button(listed, "Remove")).to_be_in_viewport(ratio=1)


async def test_the_login_page_adds_nothing_to_the_recent_denials(tab, node):
    def anonymous_denials():
        return [one for one in ask(node, "GET", "/access-control")["refusals"] if one["principal"] == "User:ANONYMOUS"]

    before = anonymous_denials()
    for page in ("overview", "topics", "access"):
        await tab.goto(f"{address(node)}/{page}")
        await expect(tab.get_by_text("Log in to see this page.")).to_be_visible()
    await log_in(tab, "root")
    await expect(tab.get_by_role("grid", name="Users")).to_contain_text("alice")
    await button(tab, "Log out").click()
    async with tab.expect_response(lambda response: response.status == 401):
        await tab.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    assert anonymous_denials() == before


async def test_the_dialog_warns_of_an_acl_for_anonymous_clients_and_notices_one_that_exists(tab, node):
    dialog = tab.get_by_role("dialog")

    async def add():
        await button(tab, "Add ACL").click()
        await dialog.get_by_label("User").fill("ANONYMOUS")
        await dialog.get_by_label("Name").first.fill("news")
        await button(dialog, "Add").click()

    await tab.goto(f"{address(node)}/access")
    await log_in(tab, "root")
    await add()
    await expect(dialog).to_contain_text("That lets in clients without a login: over HTTP.")
    await dialog.get_by_role("checkbox").last.check()
    await button(dialog, "Add").click()
    await expect(tab.get_by_text("Added the ACL")).to_be_visible()
    await add()
    await expect(tab.get_by_text("Nothing was added, because this ACL exists already")).to_be_visible()
