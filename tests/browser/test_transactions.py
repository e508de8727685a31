"""An operator finds transactions in the console, and aborts an ongoing one and an orphan."""

import pytest
from playwright.async_api import expect

from tests.api.http.harness.open_transactions import UNKNOWN_PRODUCER, Transactions, hang_at_once
from tests.api.http.harness.real_groups import group_cluster
from tests.broker.nodes import LONG_TIMEOUTS
from tests.browser.controls import button, confirm
from tests.browser.dialog_checks import check_bad_day

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]
NAME = "billing/<b>{1}</b>?%2F\x1b\u202e"
SHOWN_NAME = "billing/<b>{1}</b>?%2F\u20391b\u203a\u2039202e\u203a"


async def abort(tab, name):
    await tab.get_by_role("button", name="Abort…").click()
    await confirm(tab.get_by_role("dialog"), "Abort", name)
    await expect(tab.get_by_role("dialog")).to_have_count(0)


@pytest.mark.regression
async def test_transactions_are_found_and_aborted(tab, tmp_path, monkeypatch):
    hang_at_once(monkeypatch)
    async with group_cluster(tmp_path, settings=LONG_TIMEOUTS) as api:
        await api.ready("orders", 1, replicas=3)
        transactions = await Transactions(api.cluster).start()
        await transactions.commit("shipping", await transactions.begin("shipping", "orders"))
        await transactions.begin(NAME, "orders")
        await transactions.write(UNKNOWN_PRODUCER, "orders")
        await transactions.check()

        await tab.goto(api.cluster.url("/console/transactions"))
        await expect(tab.get_by_role("row", name="shipping")).to_contain_text("CompleteCommit")
        await expect(tab.get_by_text("producer 4242 hangs")).to_be_visible()
        await abort(tab, "orders")
        await expect(tab.get_by_text("producer 4242 hangs")).to_have_count(0)
        await tab.get_by_role("button", name="Open", exact=True).click()
        await expect(tab.get_by_role("row", name="shipping")).to_have_count(0)
        await tab.get_by_role("link", name=SHOWN_NAME).click()
        await expect(tab.get_by_role("row", name="orders-0")).to_be_visible()
        assert "\u202e" not in await tab.content()
        await abort(tab, SHOWN_NAME)
        await expect(tab.get_by_text("CompleteAbort")).to_be_visible()
        assert transactions.replica("orders").last_stable_offset == 6


async def test_an_abort_is_sent_once_and_spares_the_next_transaction(tab, tmp_path):
    async with group_cluster(tmp_path, settings=LONG_TIMEOUTS) as api:
        await api.ready("orders", 1, replicas=3)
        transactions = await Transactions(api.cluster).start()
        producer = await transactions.begin("billing", "orders")
        await tab.goto(api.cluster.url("/console/transactions?id=billing"))
        await button(tab, "Abort…").click()
        await transactions.commit("billing", producer)
        await transactions.begin("billing", "orders")
        await confirm(tab.get_by_role("dialog"), "Abort", "billing")
        await expect(tab.get_by_role("dialog").get_by_role("alert")).to_contain_text("transaction")
        assert (await api("GET", "/v3/clusters/-/transactions/billing")).body["state"] == "Ongoing"

        async def reach():
            await expect(button(tab, "Abort…")).to_be_enabled()
            return button(tab, "Abort…")

        await tab.reload()
        await check_bad_day(tab, reach, typed={}, action="Abort", outcome="is aborted", name_to_type="billing")
