"""The buttons and figures of the console's pages, and requests to the cluster that they show."""

import json


def ask(cluster, method, path, body=None):
    with cluster[1].client(timeout_s=30) as client:
        answer = client.request(method, f"/v3/clusters/-{path}", None if body is None else json.dumps(body).encode())
    assert answer.status < 300, (path, answer.body)
    return answer.json() if answer.body else None


def button(parent, name):
    return parent.get_by_role("button", name=name, exact=True)


def figure(tab, name):
    """The value under this name in a page's figures."""
    return tab.locator(".tiles > div").filter(has=tab.get_by_text(name, exact=True)).locator("dd")


async def confirm(dialog, action, name):
    """Type the name that a dialog asks for, and press its button."""
    await dialog.get_by_label("to confirm").fill(name)
    await button(dialog, action).click()
