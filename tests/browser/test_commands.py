"""The commands that pages offer work when they are pasted, also with TLS, a password or a token."""

import json
import shutil
from contextlib import closing

import pytest
from playwright.async_api import expect

from kraft_log import Client
from tests.browser.controls import button, pasted
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")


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
