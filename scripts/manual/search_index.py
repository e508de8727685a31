"""Rewrites the site's search index, so that the pages written for users rank above all others.

The generator's search has no weights for pages. It ranks a match in a section's heading first, then one in the
navigation path, and then one in the text; among equals, the earlier section of the index wins. So the other pages get
their headings moved into their text, and go to the end of the index.
"""

import json
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final

from scripts.manual.references import WRITERS

USER_PAGES: Final = ("start/", "guides/", "operate/", "project/SECURITY/", "project/examples/", "reference/")
"""The beginnings of the addresses of pages for users, in the order of their rank."""
GENERATED_PAGES: Final = {f"reference/{name.removesuffix('.md')}/" for name in WRITERS}


def rank(index_file: Path, *, left_out: Collection[str]) -> None:
    """Rewrite the index in place. The search will not find the pages whose addresses are in `left_out`."""
    index = json.loads(index_file.read_text(encoding="utf-8"))
    ranked: list[tuple[int, dict[str, Any]]] = []
    page_title = ""
    for section in index["items"]:
        page, _, anchor = section["location"].partition("#")
        if not anchor and section["level"] == 1:
            page_title = section["title"]
        if page in left_out:
            continue
        if page in GENERATED_PAGES:
            ranked.append((len(USER_PAGES), _demoted(section, page_title)))
        elif page.startswith(USER_PAGES):
            ranked.append((next(place for place, start in enumerate(USER_PAGES) if page.startswith(start)), section))
        else:
            title = page_title if page in {"", "project/", "project/CHANGELOG/"} else "For contributors"
            ranked.append((len(USER_PAGES) + 1, _demoted(section, title)))
    index["items"] = [section for _, section in sorted(ranked, key=lambda pair: pair[0])]
    index_file.write_text(json.dumps(index), encoding="utf-8")


def _demoted(section: dict[str, Any], title: str) -> dict[str, Any]:
    return {**section, "title": title, "path": [], "text": f"<p>{section['title']}</p> {section['text']}"}
