"""The commands that pages offer work when they are pasted, also with TLS, a password or a token."""

import asyncio
import json
import re
import shutil
from contextlib import closing

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from playwright.async_api import expect

from kraft_log import Client
from tests.browser.controls import ask, button, pasted
from tests.browser.messages_page import address, create, text, write
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")

OPEN_ALL = "document.querySelectorAll('details[id]').forEach((one) => (one.open = true))"
FILL_PATHS = """for (const input of document.querySelectorAll(".trial input[pattern]")) {
    input.value = "a b";
    input.dispatchEvent(new Event("input", { bubbles: true }));
}"""
COMMANDS = """(all) => all.map((one) => [one.id, one.querySelector(".command").textContent,
    one.querySelector("textarea")?.value ?? null, one.querySelector(".trial .primary") !== null])"""
BINARY = b"\0\xff\r\n"


async def test_export_commands_work_on_a_secure_cluster_from_another_folder(browser, tmp_path):
    with closing(Cluster(tmp_path / "cluster", 1, secure=True)) as secure:
        password = next(tmp_path.rglob("admin-password")).read_text().strip()
        folder = tmp_path / "laptop"
        folder.mkdir()
        authority = shutil.copy(next(tmp_path.rglob("ca.pem")), folder / "our ca.pem")
        with Client(f"localhost:{secure[1].port}", user="admin", password=password, ca_file=authority) as client:
            client.create_topic("-orders", partitions=1)
            for value in ("paid", "open"):
                client.send("-orders", value)
        window = await browser.new_context(ignore_https_errors=True)
        tab = await window.new_page()
        await tab.goto(f"https://localhost:{secure[1].port}/console/topics?topic=-orders")
        await tab.get_by_label("User").fill("admin")
        await tab.get_by_label("Password").fill(password)
        await button(tab, "Log in").click()

        async def exported():
            await button(tab, "Export").click()
            await tab.get_by_label("CA file").fill("our ca.pem")
            command = tab.get_by_role("dialog").locator("pre")
            await expect(command).not_to_contain_text(password)
            await pasted(command, folder, f"{password}\n", KRAFT_PASSWORD=password)
            await tab.keyboard.press("Escape")
            lines = map(json.loads, (folder / "-orders.jsonl").read_text().splitlines())
            return [line["value"] for line in lines if "value" in line]

        assert await exported() == ["paid", "open"]
        await tab.get_by_role("searchbox", name="Search").fill("paid")
        await tab.keyboard.press("Enter")
        assert await exported() == [{"type": "STRING", "data": "paid"}]
        await window.close()


async def test_each_command_has_the_method_the_path_and_the_body_of_its_operation(tab, cluster, tmp_path):
    paths = cluster[1].ask("/openapi.json")["paths"]
    operations = {
        operation["operationId"]: (method.upper(), path, "requestBody" in operation)
        for path, methods in paths.items()
        for method, operation in methods.items()
        if "operationId" in operation
    }
    await tab.goto(f"{address(cluster)}/docs?operation=getKafkaTopic")
    await expect(tab.locator("#getKafkaTopic .command")).to_be_visible()
    await tab.evaluate(OPEN_ALL)
    await expect(tab.locator("details[id] .command")).to_have_count(len(operations))
    await tab.evaluate(FILL_PATHS)
    commands = await tab.locator("details[id]").evaluate_all(COMMANDS)
    (tmp_path / "body.bin").write_bytes(BINARY)
    received = []

    async def record(request):
        received.append((request.method, request.path, await request.read()))
        return web.Response()

    async with RawTestServer(record, host="127.0.0.1") as server:
        script = "\n".join(command for _, command, _, _ in commands).replace(f":{cluster[1].port}", f":{server.port}")
        shell = await asyncio.create_subprocess_exec("bash", "-ec", script, cwd=tmp_path)
        assert await shell.wait() == 0
    for (name, _, typed, can_send), request in zip(commands, received, strict=True):
        method, path, has_body = operations[name]
        filled = re.sub(r"\{\w+\}", "a b", path.replace("{cluster_id}", "-"))
        body = BINARY if has_body and typed is None else (typed or "").encode()
        assert request == (method, filled, body), name
        assert can_send == (not has_body or (typed is not None and method != "GET")), name


async def test_a_get_with_a_body_says_that_a_browser_cannot_send_it_and_its_command_works(tab, cluster, tmp_path):
    create(cluster, "asked")
    write(cluster, "asked", {"value": text("x")})
    home = address(cluster).removesuffix("/console")
    headers = {"Content-Type": "application/vnd.kafka.v2+json"}
    position = {"topic": "asked", "partition": 0}
    for path, body in ("", {"name": "i"}), ("/instances/i/offsets", {"offsets": [position | {"offset": 0}]}):
        assert (await tab.request.post(f"{home}/consumers/asking{path}", data=body, headers=headers)).ok
    name = cluster[1].ask("/openapi.json")["paths"]["/consumers/{group}/instances/{instance}/offsets"]["get"]
    await tab.goto(f"{home}/console/docs?operation={name['operationId']}")
    operation = tab.locator(f"#{name['operationId']}")
    await expect(operation).to_contain_text("A browser can't send a GET request with a body.")
    await operation.locator("input[name=group]").fill("asking")
    await operation.locator("input[name=instance]").fill("i")
    await operation.get_by_label("Body", exact=True).fill(json.dumps({"partitions": [position]}))
    (committed,) = json.loads(await pasted(operation.locator(".command"), tmp_path))["offsets"]
    assert (committed["topic"], committed["offset"]) == ("asked", 1)
    await tab.request.delete(f"{home}/consumers/asking/instances/i", headers=headers)
    ask(cluster, "DELETE", "/consumer-groups/asking")


async def test_no_command_is_shown_or_copied_while_a_part_of_its_path_is_empty(tab, cluster):
    paths = cluster[1].ask("/openapi.json")["paths"]
    named = {
        operation["operationId"]
        for path, methods in paths.items()
        for operation in methods.values()
        if "operationId" in operation and "{" in path.replace("{cluster_id}", "")
    }
    name = paths["/config/{subject}"]["delete"]["operationId"]
    await tab.goto(f"{address(cluster)}/docs?operation={name}")
    operation = tab.locator(f"#{name}")
    await expect(operation.locator(".command")).to_be_visible()
    await tab.evaluate(OPEN_ALL)
    await expect(tab.locator("details[id]:not(:has(.command))")).to_have_count(0)
    commands = await tab.locator("details[id]").evaluate_all(COMMANDS)
    assert {name for name, command, _, _ in commands if "curl" not in command} == named
    await tab.goto(f"{address(cluster)}/docs?operation={name}")
    for typed in ("", ".", ".."):
        await operation.locator("input[name=subject]").fill(typed)
        await button(operation, "Copy command").click()
        await expect(tab.get_by_text("Command not copied: enter a name for subject first")).to_be_visible()
        await button(tab, "Close").click()
    await operation.locator("input[name=subject]").fill("a")
    await expect(operation.locator(".command")).to_contain_text("/config/a")
