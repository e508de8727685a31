"""A node whose installation is replaced while it runs refuses the requests for missing files, and continues."""

import shutil

import pytest

from api.http.console import console_files, manual_pages
from api.http.openapi import served_documents


@pytest.fixture
def assets(tmp_path, monkeypatch):
    copy = shutil.copytree(console_files.ASSETS, tmp_path / "assets")
    for module in (console_files, served_documents):
        monkeypatch.setattr(module, "ASSETS", copy)
    return copy


async def statuses(api):
    return [(await api("GET", path)).status for path in ("/console", "/console/main.js", "/console/operations.js")]


@pytest.mark.long
async def test_console_is_refused_while_its_files_are_missing_and_whole_after_their_return(api, assets):
    away = assets.rename(assets.with_name("away"))
    assert await statuses(api) == [503, 503, 503]
    assert "being upgraded" in (await api("GET", "/console")).body["message"]
    assets.mkdir()
    assert await statuses(api) == [503, 404, 200]
    shutil.copy2(away / "index.html", assets)
    assert await statuses(api) == [503, 404, 200]
    shutil.copytree(away, assets, dirs_exist_ok=True)  # with their old times, as an installer's links have
    assert await statuses(api) == [200, 200, 200]
    assert b"getKafkaTopic" in (await api("GET", "/console/operations.js")).body


async def test_page_of_the_manual_that_has_vanished_is_refused(api, tmp_path, monkeypatch):
    monkeypatch.setattr(manual_pages, "_files", lambda: {"gone.md": tmp_path / "gone.md"})
    assert (await api("GET", "/console/manual/gone.md")).status == 503
