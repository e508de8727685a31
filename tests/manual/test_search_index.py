"""The site's search index has the pages for users, and none for contributors."""

import json

from scripts.manual.search_index import rank


def test_the_index_begins_with_the_guides_and_has_no_page_for_contributors(tmp_path):
    pages = [
        "internals/invariants/",
        "project/CONTRIBUTING/",
        "reference/metrics/",
        "reference/limits/",
        "guides/queues/",
    ]
    sections = [{"location": page, "title": "Backoff", "path": [], "text": "backoff"} for page in pages]
    index = tmp_path / "search.json"
    index.write_text(json.dumps({"items": sections}))

    rank(index, left_out=())

    found = [section["location"] for section in json.loads(index.read_text())["items"]]
    assert found == ["guides/queues/", "reference/limits/", "reference/metrics/"]
