"""What holds for every dialog that makes a change."""

from collections import Counter
from contextlib import closing

import pytest
from playwright.async_api import expect

from api.http.console.console_files import ASSETS
from tests.browser.controls import button
from tests.browser.dialog_checks import check_bad_day, fill_by_keyboard
from tests.browser.dialogs import DIALOGS, ELSEWHERE, WITHOUT_CHANGE, visit, with_name
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with closing(Cluster(tmp_path_factory.mktemp("dialogs"), 1, ["offsets.topic.num.partitions=1"])) as made:
        yield made


@pytest.mark.ci
@pytest.mark.long
async def test_the_list_has_every_dialog():
    found = Counter({path.name: path.read_text().count("openForm(") for path in ASSETS.glob("*.js")})
    del found["dialog.js"]
    listed = Counter(case.source for case in DIALOGS.values() if case.source)
    assert +found == listed + Counter(WITHOUT_CHANGE) + Counter(ELSEWHERE)
    assert [path.name for path in ASSETS.glob("*.js") if "showModal" in path.read_text()] == ["dialog.js"]


@pytest.mark.parametrize("name", DIALOGS)
async def test_a_dialog_sends_one_request_and_only_when_confirmed(tab, node, name):
    case = DIALOGS[name]
    await check_bad_day(
        tab,
        await visit(tab, node, case, name),
        typed=with_name(case.typed, name),
        action=case.action,
        outcome=case.outcome.replace("NAME", name),
        name_to_type=case.name_to_type and name,
    )


@pytest.mark.parametrize("kind", [kind for kind, case in DIALOGS.items() if case.meddle])
async def test_a_dialog_notices_a_change_by_someone_else(tab, node, kind):
    case = DIALOGS[kind]
    name = f"other-{kind}"
    reach = await visit(tab, node, case, name)
    await (await reach()).click()
    dialog = tab.get_by_role("dialog").last
    await fill_by_keyboard(tab, dialog, with_name(case.typed | ({"Type ": name} if case.name_to_type else {}), name))
    await expect(button(dialog, case.action)).to_be_enabled()
    case.meddle(node, name)
    await button(dialog, case.action).click()
    await expect(dialog.get_by_role("alert").filter(has_text=case.then.replace("NAME", name))).to_be_visible()
    await expect(tab.locator("#notices .good")).to_have_count(0)
