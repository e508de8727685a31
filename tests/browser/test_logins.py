"""Logging in with a token, logging out with the browser's history, and users who may see only a part of a page."""

import json
import time
from contextlib import closing

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from playwright.async_api import expect

from tests.browser.conftest import CHROMIUM, QUIET
from tests.browser.controls import ask, button, pasted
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
    allow(node, "bob", "DESCRIBE")
    await tab.get_by_role("link", name="Access").click()
    await expect(tab.get_by_role("alert")).to_contain_text("needs DESCRIBE_CONFIGS")
    await expect(tab.get_by_role("grid", name="Users").get_by_text("alice")).to_be_visible()
    await expect(tab.get_by_role("grid", name="ACLs").get_by_text("bob")).to_be_visible()
    await tab.get_by_role("link", name="Overview").click()
    await expect(tab.get_by_text("The cluster is healthy")).to_be_visible()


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
