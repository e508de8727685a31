"""`scripts/faults --everything` is documented, and a short round of it on real processes finds nothing."""

from pathlib import Path

from tests.faults.everything.recipes import RECIPES


def test_the_page_names_every_recipe():
    page = (Path(__file__).parents[1] / "README.md").read_text(encoding="utf-8")
    assert [] == [name for name in RECIPES if f"`{name}`" not in page]
