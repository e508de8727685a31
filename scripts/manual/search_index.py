"""Rewrites the site's search index, so that guides rank above the reference, and no page for contributors is found.

The generator's search has no weights for pages. It ranks a match in a section's title first, then one in its navigation
path, and then one in its text. Among equals, the match that is earlier in its section wins. So a section of the
reference gets its heading moved into its path, and a section of a generated page into its text. There is no rank below
that, so a page for contributors would outrank a guide that has the word later in its text. Such pages are left out.
"""

import json
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final, TypeAlias

from scripts.manual.references import WRITERS

GUIDES: Final = ("start/", "guides/", "operate/", "project/SECURITY/", "project/examples/")
GENERATED_PAGES: Final = {f"reference/{name.removesuffix('.md')}/" for name in WRITERS}
CHANGELOG: Final = "project/CHANGELOG/"
FRONT_PAGES: Final = {"", "guides/", "operate/", "reference/", "project/", CHANGELOG}

Section: TypeAlias = dict[str, Any]


def rank(index_file: Path, *, left_out: Collection[str]) -> None:
    """Rewrite the index in place. The search will not find the pages whose addresses are in `left_out`."""
    index = json.loads(index_file.read_text(encoding="utf-8"))
    guides: list[Section] = []
    reference: list[Section] = []
    others: list[Section] = []
    page_title = ""
    for section in index["items"]:
        page, _, anchor = section["location"].partition("#")
        if not anchor:
            page_title = section["title"]
        if page in left_out:
            continue
        if page in GENERATED_PAGES | FRONT_PAGES:
            others.append(
                {**section, "title": page_title, "path": [], "text": f"<p>{section['title']}</p> {section['text']}"}
            )
        elif page.startswith(GUIDES):
            guides.append(section)
        elif page.startswith("reference/"):
            reference.append(
                {**section, "title": "Reference", "path": [page_title, section["title"]]} if anchor else section
            )
    others.sort(key=lambda section: section["location"].startswith(CHANGELOG))
    index_file.write_text(json.dumps({**index, "items": guides + reference + others}), encoding="utf-8")


def add_fallback(site: Path) -> None:
    """Let the built site repeat a search that finds nothing with fewer words."""
    (worker,) = site.glob("assets/javascripts/workers/search*.js")
    scripts = (file.read_text(encoding="utf-8") for file in (worker, Path(__file__).with_name("search_fallback.js")))
    worker.write_text("\n".join(scripts), encoding="utf-8")
