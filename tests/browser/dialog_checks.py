"""What a user does to any dialog on a bad day, and what must hold then."""

import asyncio
import re

from playwright.async_api import expect

from tests.browser.controls import button
from tests.waiting import until

TABS_MAX = 40
READING_POSTS = re.compile("changes:preview|:check-copy|:consume")


class Changes:
    """Stands between a tab and its node. It notes each request that would change something, and can fail or hold it."""

    def __init__(self):
        self.sent = []
        self.fails = False
        self.may_pass = asyncio.Event()
        self.may_pass.set()

    async def watch(self, tab):
        await tab.route(re.compile(r"/v3/|/subjects/|/config/"), self._intercept)
        return self

    async def _intercept(self, route):
        request = route.request
        is_dry_run = '"dry_run":true' in (request.post_data or "")
        if request.method == "GET" or is_dry_run or READING_POSTS.search(request.url):
            await route.continue_()
            return
        self.sent.append((request.method, request.url, request.post_data))
        if self.fails:
            await route.fulfill(status=500, json={"error_code": 50001, "message": "not today"})
            return
        await self.may_pass.wait()
        await route.continue_()


async def tab_to(tab, control):
    """Move the focus to a control with the Tab key alone."""
    await expect(control).to_be_enabled()
    for _ in range(TABS_MAX):
        if await control.evaluate("(control) => control === document.activeElement"):
            return
        await tab.keyboard.press("Tab")
    await expect(control).to_be_focused()


async def fill_by_keyboard(tab, dialog, typed):
    for label, text in typed.items():
        named = dialog.get_by_label(re.compile(f"^{label}"))
        await tab_to(tab, named.and_(dialog.locator(":is(input, select, textarea):visible")).first)
        await tab.keyboard.press("Control+a")
        await tab.keyboard.type(text)


async def check_bad_day(tab, reach, *, typed, action, outcome, name_to_type):
    """`reach()` returns the button that opens the dialog, after it has opened any dialog that has this button."""
    changes = await Changes().watch(tab)
    dialogs = tab.get_by_role("dialog")
    dialog = dialogs.last
    confirmation = button(dialog, action)
    dismissal = dialog.get_by_role("button", name=re.compile("^(Cancel|Close|Keep it)$"))
    answers = typed | ({"Type ": name_to_type} if name_to_type else {})

    # A double click opens one dialog, which an Enter does not confirm if it can't be undone. Back closes it.
    await tab.evaluate("history.pushState(null, '', location.href)")
    opener = await reach()
    await expect(opener).to_be_visible()
    count_before = await dialogs.count()
    await opener.dblclick(delay=40)
    await expect(dialogs).to_have_count(count_before + 1)
    if name_to_type:
        await fill_by_keyboard(tab, dialog, typed | {"Type ": name_to_type[:-1]})
        await expect(confirmation).to_be_enabled()
        await tab.keyboard.press("Enter")
    await tab.go_back()
    await expect(dialogs).to_have_count(0)

    # The keyboard alone opens it, fills it in and cancels it.
    opener = await reach()
    await opener.press("Enter")
    await fill_by_keyboard(tab, dialog, answers)
    await tab_to(tab, dismissal)
    await tab.keyboard.press("Enter")
    await expect(dialogs).to_have_count(count_before)
    assert changes.sent == []

    # A failure stays in the dialog, which keeps what was typed.
    await opener.press("Enter")
    await fill_by_keyboard(tab, dialog, answers)
    await tab_to(tab, confirmation)
    changes.fails = True
    await tab.keyboard.press("Enter")
    await expect(dialog.get_by_role("alert")).to_contain_text("not today")
    await expect(confirmation).to_be_focused()
    (failed,) = changes.sent

    # A slow request is sent once, can't be cancelled, and ends with a message.
    changes.fails = False
    changes.may_pass.clear()
    await confirmation.dblclick()
    await until(lambda: len(changes.sent) > 1)
    await expect(dismissal).to_be_disabled()
    for key in ("Escape", "Escape", "Enter"):
        await tab.keyboard.press(key)
    await expect(dialog).to_contain_text("Waiting for the cluster")
    assert changes.sent == [failed, failed]
    changes.may_pass.set()
    await expect(tab.locator("#notices .good")).to_contain_text(outcome)
    await expect(dialogs).to_have_count(0)
    assert changes.sent.count(failed) == 2
    await tab.unroute_all(behavior="ignoreErrors")
