"""A node serves the manual, so that every condition leads to its runbook."""

import json
import re
from urllib.parse import urljoin

import pytest

from api.http.console.manual_pages import render, sections_of
from broker.health.conditions import Condition


def article(markdown):
    return render("operate/page.md", markdown).partition("<article>\n")[2].partition("</article>")[0].strip()


@pytest.mark.ci
async def test_each_runbook_opens_without_a_login_and_has_its_heading(api):
    api.cluster.apply_acls("alice")
    for condition in Condition:
        path, _, anchor = condition.recipe.replace("docs/", "/console/manual/").partition("#")
        page = await api("GET", path)
        assert (page.status, page.headers["Content-Type"]) == (200, "text/html; charset=utf-8"), path
        assert "default-src 'self'" in page.headers["Content-Security-Policy"]
        assert not anchor or f' id="{anchor}">' in page.body.decode(), condition


@pytest.mark.sampled(1)
@pytest.mark.parametrize("page", ["README.md", "start/concepts.md", "operate/monitoring.md"])
async def test_the_links_and_images_of_a_page_work_below_the_path_of_a_proxy(api, page):
    html = (await api("GET", f"/console/manual/{page}")).body.decode()
    links = {urljoin(f"/proxy/console/manual/{page}", one) for one in re.findall(r'(?:href|src)="([^"#:]+)["#]', html)}
    assert len(links) > 5
    assert [link for link in links if not link.startswith("/proxy/console")] == []
    for link in links:
        if not link.endswith(".md"):  # rendering all pages takes seconds
            assert (await api("GET", link.removeprefix("/proxy"))).status == 200, link


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "name",
    ["none.md", "none", "..%2FREADME.md", "%2Fetc%2Fhostname", "a%00.md", "x" * 999],
    ids=lambda name: name[:20],
)
async def test_the_manual_serves_no_other_files(api, name):
    assert (await api("GET", f"/console/manual/{name}")).status == 404
    for_browser = await api("GET", f"/console/manual/{name}", headers={"Accept": "text/html,*/*;q=0.8"})
    assert (for_browser.status, for_browser.headers["Content-Type"]) == (404, "text/html; charset=utf-8")
    assert b"There is no such page" in for_browser.body


@pytest.mark.parametrize(
    ("markdown", "html"),
    [
        ("<script>x()</script>", "&lt;script&gt;x()&lt;/script&gt;"),
        ("a <b onclick=x>{b}", "<p>a &lt;b onclick=x&gt;{b}</p>"),
        ("<!-- for\ntests -->\ntext", "<p>text</p>"),
        ("```\n<!-- code -->\n```", "<pre><code>&lt;!-- code --&gt;\n</code></pre>"),
        ("## A `kill -9`, and after", '<h2 id="a-kill--9-and-after">A <code>kill -9</code>, and after</h2>'),
        ("[a](../guides/queues.md#b)", '<p><a href="../guides/queues.md#b">a</a></p>'),
        ("[a](../../examples/celery_tasks.py)", '<p><a href="../project/examples/celery_tasks.py">a</a></p>'),
        ("[a](../../README.md#b)", '<p><a href="../project/README.md#b">a</a></p>'),
        ("[*a*](../../tests/suites.py) b", "<p><em>a</em> (tests/suites.py in Kraft's source) b</p>"),
        ("[a](../../CHANGELOG.md#b)", '<p><a href="../CHANGELOG.md#b">a</a></p>'),
        ("[a](javascript:x)", "<p>[a](javascript:x)</p>"),
    ],
)
def test_markup_stays_text_and_a_link_leads_to_its_file_or_names_it(markdown, html):
    assert article(markdown) == html


@pytest.mark.ci
async def test_an_example_and_the_pages_beside_the_manual_are_served_with_working_links(api):
    for page in "README.md", "SECURITY.md", "examples/README.md", "scripts/bench/results/nodes.md":
        address = f"/console/manual/project/{page}"
        html = (await api("GET", address)).body.decode().partition("<article>")[2]
        links = {urljoin(address, link) for link in re.findall(r'(?:href|src)="([^"#:]+)["#]', html)}
        assert links, page
        for link in sorted(links)[:: max(1, len(links) // 5)]:
            assert (await api("GET", link)).status == 200, (page, link)
    example = await api("GET", "/console/manual/project/examples/celery_tasks.py")
    assert (example.status, example.headers["Content-Type"]) == (200, "text/plain; charset=utf-8")
    assert (await api("GET", "/console/manual/project/tests/suites.py")).status == 404


async def test_the_changelog_is_served_and_links_to_the_pages(api):
    html = (await api("GET", "/console/manual/CHANGELOG.md")).body.decode()
    assert '<h3 id="to-upgrade">' in html
    assert '<a href="operate/upgrade.md">' in html
    assert 'href="docs/' not in html


def test_a_table_has_no_inline_styles():
    table = article("| a |\n|--:|\n| 1 |")
    assert "<td>1</td>" in table
    assert "style" not in table


@pytest.mark.parametrize(("path", "index"), [("", ""), ("/", ""), ("/guides", "guides/"), ("/guides/", "guides/")])
async def test_a_folder_leads_to_its_index_below_the_path_of_a_proxy(api, path, index):
    async with api.cluster.client.get(api.cluster.url(f"/console/manual{path}"), allow_redirects=False) as answer:
        target = urljoin(f"/proxy/console/manual{path}", answer.headers["Location"])
    assert target == f"/proxy/console/manual/{index}README.md"


def test_sections_leave_comments_in_code_as_text_and_number_repeated_anchors():
    markdown = "# A `b`\n\n```sh\n# comment\n```\n\n## Limits\n<!-- x -->\n[`a.b`](c.md) **d**\n\n### Limits\n"
    assert sections_of(markdown) == [
        {"heading": "A b", "anchor": "a-b", "text": "# comment"},
        {"heading": "Limits", "anchor": "limits", "text": "a.b d"},
        {"heading": "Limits", "anchor": "limits-1", "text": ""},
    ]
    assert '<h3 id="limits-1">' in article(markdown)


@pytest.mark.regression
async def test_the_search_has_every_heading_of_every_page_without_a_login(api):
    api.cluster.apply_acls("alice")
    pages = json.loads((await api("GET", "/console/manual/sections.json")).body)
    assert len(pages) > 100
    for name, headings in pages.items():
        html = (await api("GET", f"/console/manual/{name}")).body.decode()
        assert [heading["anchor"] for heading in headings] == re.findall(r'<h\d id="([^"]*)"', html), name


async def test_the_redirect_of_docs_keeps_its_query(api):
    async with api.cluster.client.get(api.cluster.url("/docs?operation=a%26b"), allow_redirects=False) as answer:
        assert answer.headers["Location"] == "console/docs?operation=a%26b"
