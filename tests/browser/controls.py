"""The buttons and figures of the console's pages, and requests to the cluster that they show."""

import asyncio
import json
import os
import subprocess
from pathlib import Path

from tests.faults.harness.cluster import KRAFT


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


async def pasted(shown, folder, typed=None, **variables):
    """Run the command that a page shows in a shell, and return its output. curl reads a password from `typed`."""
    command = await shown.text_content()
    environment = os.environ | {"PATH": f"{Path(KRAFT).parent}:{os.environ['PATH']}"} | variables
    options = {"cwd": folder, "input": typed, "text": True, "capture_output": True, "start_new_session": True}
    done = await asyncio.to_thread(subprocess.run, ["bash", "-c", command], timeout=60, env=environment, **options)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout
