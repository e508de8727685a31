"""The dialog of a setting shows the node's sentences, for the settings of topics, queues and nodes."""

from contextlib import closing

import pytest
from playwright.async_api import expect

from tests.api.http.previews.examples import QUEUE, SETTINGS, preparations
from tests.browser.controls import ask, button
from tests.browser.messages_page import address
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")

NEED_OTHER_CLUSTER = {"controller.quorum.wanted.voters", "log.dir.shared.percent"}
"""Their examples have no effect on one node with the default values."""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("consequences"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


async def test_a_settings_dialog_asks_with_the_nodes_sentences_and_sends_nothing_before_the_answer(tab, node):
    for request in preparations():
        ask(node, *request)
    dialog = tab.get_by_role("dialog")
    for setting in SETTINGS:
        if setting.name == "min.insync.replicas" and setting.value != "1":
            continue  # with one replica, a higher minimum changes nothing
        if setting.kind == "topic":
            await tab.goto(f"{address(node)}/topics?topic={setting.owner}&show=settings")
        elif setting.owner == QUEUE:
            await tab.goto(f"{address(node)}/queues?queue={QUEUE}&show=settings")
        elif setting.kind == "broker" and setting.name not in NEED_OTHER_CLUSTER:
            await tab.goto(f"{address(node)}/nodes?node=1")
        else:
            continue
        await tab.get_by_label("Search settings").fill(setting.name)
        await button(tab, f"Change {setting.name}").click()
        value = dialog.get_by_label("Value")
        if setting.value is None:
            await dialog.get_by_label("Use the default").check()
        elif await value.evaluate("control => control.tagName") == "SELECT":
            await value.select_option(setting.value)
        else:
            await value.fill(setting.value)
        found = ask(node, "POST", "/changes:preview", {"changes": [setting.change()]})["consequences"]
        assert found, setting
        await button(dialog, "Save").click()
        await expect(dialog.locator(".consequences p")).to_have_text([each["sentence"] for each in found])
        await button(dialog, "Cancel").click()
