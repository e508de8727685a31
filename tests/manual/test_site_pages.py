"""The site shows a page as GitHub does, or its build fails."""

import pytest
from markdown import markdown

from scripts.manual import dialect, site

LISTS = "Steps:\n1. One\n   - inner\n2. Two\n\n   ```sh\n   kraft up\n   ```\n3. Three\n"


def built(text):
    return f"<article>{markdown(text, extensions=['pymdownx.superfences', 'sane_lists', 'tables'])}</article>"


def test_lists_that_the_generator_would_misread_are_converted_or_reported():
    assert "0 <ul> on the site, but 1 on GitHub" in dialect.differences(LISTS, built(LISTS))
    assert dialect.differences(LISTS, built(dialect.converted(LISTS))) == []


def test_a_bar_in_the_code_of_a_table_has_no_backslash():
    assert "<code>int | None</code>" in built(dialect.converted("| type |\n|---|\n| `int \\| None` |\n"))


@pytest.mark.parametrize(
    ("target", "problem"),
    [
        ("gone.md", "links to gone.md"),
        pytest.param("README.md#gone", "the generator has found", marks=pytest.mark.ci),
    ],
)
def test_a_broken_link_fails_the_build(tmp_path, monkeypatch, target, problem):
    for name, path in {"PROJECT": tmp_path, "DOCS": tmp_path, "INDEX": tmp_path / "README.md"}.items():
        monkeypatch.setattr(site, name, path)
    site.INDEX.write_text(f"# Index\n\nSee [this]({target}).\n")
    with pytest.raises(site.SiteError, match=problem):
        site.build(tmp_path / "site")
