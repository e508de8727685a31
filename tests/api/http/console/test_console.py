"""The console's files, and what its pages may do at other nodes of their cluster."""

import json
import re
from urllib.parse import urljoin

import pytest

from api.http.console.console_files import ASSETS
from api.http.console.manual_pages import FRAME
from tests.api.http.conftest import quick

TOPICS = "/v3/clusters/-/topics"


def files(*endings):
    return [path for path in sorted(ASSETS.iterdir()) if path.suffix in endings]


def test_the_console_has_only_files_of_known_kinds():
    assert sorted(ASSETS.iterdir()) == files(".html", ".css", ".js", ".svg")


def test_no_text_becomes_markup_or_code():
    """Records hold anything: elements are made by `elements.js`, and text stays text."""
    forbidden = re.compile(
        r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|DOMParser|\beval\b|new Function|srcdoc"
    )
    assert [path.name for path in files(".js") if forbidden.search(path.read_text())] == []
    page = (ASSETS / "index.html").read_text()
    assert not re.search(r"<script>|<style|\son\w+=|\sstyle=", page)


def test_no_script_forgets_the_path_of_a_proxy():
    absolute = re.compile(r'["`]/console|location\.origin')
    assert [path.name for path in files(".js") if absolute.search(path.read_text())] == [], "use addresses.js"


def test_every_file_is_named_by_another_one_and_exists():
    page = (ASSETS / "index.html").read_text() + FRAME.replace("{root}", "/")
    named = set(re.findall(r'"/console/([a-z_.]+)"', page))
    named = {name if "." in name else f"{name}.js" for name in named}
    for path in files(".js"):
        named |= set(re.findall(r'(?:from|import\() ?"\.\.?/([a-z_.]+)"', path.read_text()))
    assert named == {"operations.js", *(path.name for path in files(".css", ".js", ".svg"))}


async def test_pages_use_operations_that_exist(api):
    """The node makes their table from its routes."""
    table = (await api("GET", "/console/operations.js")).body.decode()
    known = json.loads(table.removeprefix("export const OPERATIONS = ").partition(";\n")[0])
    assert known["getKafkaTopic"] == ["GET", "topics/{topic}"]
    names = {
        name for path in files(".js") for name in re.findall(r'(?:call|stream|addressOf)\(\s*"(\w+)"', path.read_text())
    }
    assert len(names) > 10
    assert names - known.keys() == set()


def files_named_in(page, address):
    """As a browser resolves them."""
    return [
        urljoin(address, name) for name in re.findall(r'(?:href|src)="([^"]+\.(?:css|js|svg))"', page.body.decode())
    ]


PATHS = {
    "/console": 200,
    "/console/": 200,
    "/console/topics?topic=orders": 200,
    "/console/topics/orders": 404,
    "/console/topics/a.b/c.js": 404,
    "/console/table": 404,
    "/console/%3Cb%3E": 404,
}


@pytest.mark.parametrize(("path", "status"), PATHS.items())
async def test_every_page_address_gives_the_page(api, path, status):
    """Also one that the console does not know: the page says so, with links."""
    answer = await api("GET", path)
    assert (answer.status, answer.headers["Content-Type"]) == (status, "text/html; charset=utf-8")
    below_a_proxy = files_named_in(answer, f"/proxy{path}")
    assert "/proxy/console/operations.js" in below_a_proxy
    assert all(name.startswith("/proxy/console/") for name in below_a_proxy)
    assert b"%3Cb%3E" not in answer.body
    assert b"<b>" not in answer.body
    policy = answer.headers["Content-Security-Policy"]
    assert "default-src 'self'" in policy
    assert "unsafe" not in policy


@pytest.mark.parametrize("path", ["/console", "/console/topics?topic=orders", "/console/docs"])
async def test_the_page_names_all_modules_at_once_and_browsers_keep_them(api, path):
    """None waits until another one has been read, and the next visit takes one request."""
    named = files_named_in(await api("GET", path), path)
    modules = {name.rpartition("/")[2] for name in named if name.endswith(".js")} - {"theme.js", "operations.js"}
    texts = "".join((ASSETS / module).read_text() for module in modules)
    imported = set(re.findall(r'from "\./([a-z_]+.js)"', texts))
    assert imported - modules == set()
    assert ("topic=" in path) == ("record_view.js" in modules)
    for name in set(named) - {"/console/operations.js"}:
        answer = await api("GET", name)
        assert answer.status == 200
        assert "immutable" in answer.headers["Cache-Control"]
        other = await api("GET", re.sub("/console/./", "/console/0123456789abcdef/", re.sub("[0-9a-f]{16}", "_", name)))
        assert (other.status, other.headers["Cache-Control"]) == (200, "no-cache"), "a page of another release"


async def test_files_are_sent_once_and_compressed(api):
    path = "/console/main.js"
    plain = await api("GET", path, headers={"Accept-Encoding": "identity"})
    assert (plain.status, plain.body) == (200, (ASSETS / "main.js").read_bytes())
    assert (await api("GET", path, headers={"If-None-Match": plain.headers["ETag"]})).status == 304
    zipped = await api("GET", path, headers={"Accept-Encoding": "gzip"})
    assert (zipped.headers["Content-Encoding"], zipped.body) == ("gzip", plain.body)


@pytest.mark.parametrize("name", ["none.js", "console_files.py", "index.html", "%2E%2E%2Fconsole_files.py", "a%00.js"])
async def test_the_console_serves_no_other_files(api, name):
    assert (await api("GET", f"/console/{name}")).status == 404


# -- a page whose node went away --------------------------------------------------------------------------------------


def page_of(api, node):
    return api.cluster.url("", node=node).rstrip("/")


async def test_a_page_goes_on_at_another_node_of_its_cluster(two_nodes):
    page = page_of(two_nodes, 1)
    for origin in (page, page.replace("127.0.0.1", "localhost")):
        asking = {"Origin": origin, "Access-Control-Request-Method": "POST"}
        asked = await two_nodes("OPTIONS", TOPICS, node=2, headers=asking)
        assert (asked.status, asked.headers["Access-Control-Allow-Origin"]) == (204, origin)
        headers = {"Origin": origin, "Sec-Fetch-Site": "cross-site", "X-Requested-With": "XMLHttpRequest"}
        for status in (201, 400):  # a refusal too: the page shows its reason
            answer = await two_nodes("POST", TOPICS, node=2, json={"topic_name": origin[7:10]}, headers=headers)
            assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (status, origin)
            assert "Access-Control-Allow-Credentials" not in answer.headers


async def test_a_page_of_the_cluster_gets_nothing_by_the_logins_of_the_browser(two_nodes):
    """A form, or a script that does not ask first, is sent with the password or certificate that the browser has."""
    headers = {"Origin": page_of(two_nodes, 1), "Sec-Fetch-Site": "same-site", "Content-Type": "text/plain"}
    answer = await two_nodes("POST", TOPICS, node=2, data=b'{"topic_name": "t"}', headers=headers)
    assert (answer.status, *{"Access-Control-Allow-Credentials"} - set(answer.headers)) == (
        403,
        "Access-Control-Allow-Credentials",
    )


async def test_only_the_exact_address_of_a_node_counts(two_nodes):
    page = page_of(two_nodes, 1)
    port = page.rpartition(":")[2]
    others = [f"https://127.0.0.1:{port}", f"{page}0", "http://127.0.0.1", f"http://localhost.evil.example:{port}",
              f"http://evil.example:{port}", f"http://127.0.0.1:{port}@evil.example", "null", "", page[7:]]  # fmt: skip
    for other in others:
        headers = {"Origin": other, "X-Requested-With": "XMLHttpRequest"}
        answer = await two_nodes("POST", TOPICS, node=2, json={"topic_name": "t"}, headers=headers)
        assert (answer.status, answer.headers.get("Access-Control-Allow-Origin")) == (403, None), other


@pytest.mark.parametrize("settings", [quick(scheme="https")], ids=[""])
async def test_where_nodes_use_tls_a_page_without_it_is_foreign(two_nodes):
    headers = {"Origin": page_of(two_nodes, 1), "X-Requested-With": "XMLHttpRequest"}
    answer = await two_nodes("POST", TOPICS, node=2, json={}, headers=headers)
    assert answer.status == 403


async def test_the_browser_does_not_ask_for_a_password_itself(api):
    """It does at a `Basic` challenge; the page has a form of its own."""
    api.cluster.apply_acls("alice")
    asked = await api("GET", "/v3/clusters", headers={"X-Requested-With": "XMLHttpRequest"})
    assert asked.status == 401
    assert asked.headers["WWW-Authenticate"].startswith('xBasic realm="kraft"')
    assert (await api("GET", "/v3/clusters")).headers["WWW-Authenticate"].startswith('Basic realm="kraft"')
    assert (await api("GET", "/console")).status == 200
