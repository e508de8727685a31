"""Every address of a released manual still leads to its page and its section."""

import json
import re
from html import unescape
from pathlib import Path
from urllib.parse import parse_qs, urljoin, urlsplit

import pytest

from api.http.console.manual_pages import headings_of
from api.http.console.moved_pages import MOVED, successor_of

PROJECT = Path(__file__).resolve().parents[4]
LINES = (PROJECT / "tests/released/manual_addresses.txt").read_text().splitlines()
RELEASED = [line for line in LINES if line and not line.startswith("#")]
PROXY = "/team/kafka"
MANUAL = f"{PROXY}/console/manual/"


def exists(address):
    page, _, anchor = address.partition("#")
    file = PROJECT / page if page == "CHANGELOG.md" else PROJECT / "docs" / page
    if not file.exists():
        return False
    return not anchor or anchor in [heading["anchor"] for heading in headings_of(file.read_text())]


def test_each_move_leads_from_an_address_that_has_gone_to_one_that_exists():
    assert [old for old in MOVED if exists(old)] == []
    assert [new for new in MOVED.values() if not exists(new)] == []


def test_each_released_address_exists_or_has_moved():
    def is_kept(address):
        page, mark, anchor = address.partition("#")
        return address in MOVED or exists((successor_of(page) or page) + mark + anchor)

    assert len(RELEASED) > 200
    assert [address for address in RELEASED if not is_kept(address)] == [], "add a row to moved_pages.py"


async def open_in_browser(api, address):
    """Follow redirects and moves as a browser behind a proxy does. Return the last page's HTML, and its anchor."""
    for _ in range(3):
        url = urlsplit(address)
        assert url.path.startswith(MANUAL)
        response = await api("GET", url.path.removeprefix(PROXY))
        fragment = f"#{url.fragment}" if url.fragment else ""
        if response.status == 302:
            address = urljoin(address, response.headers["Location"]) + fragment
            continue
        assert response.status == 200, address
        html = response.body.decode()
        moves = json.loads(unescape(re.search(r'data-moves="([^"]*)"', html)[1]))
        (former_page,) = parse_qs(url.query).get("from", [""])
        if former_page + fragment not in moves:
            return html, url.fragment
        address = urljoin(address, moves[former_page + fragment])
    pytest.fail(f"{address} redirects in a circle")


@pytest.mark.ci
async def test_a_node_leads_each_released_address_to_a_section_without_a_login(api):
    api.cluster.apply_acls("alice")
    for address in RELEASED:
        html, anchor = await open_in_browser(api, MANUAL + address)
        assert not anchor or f' id="{anchor}">' in html, address


async def test_a_page_that_has_gone_redirects_to_a_relative_address(api):
    response = await api("GET", "/console/manual/reference/repair.md")
    assert (response.status, response.headers["Location"]) == (302, "../operate/damage.md?from=reference/repair.md")
