"""The compatibility page covers every client and feature, and only what is tested."""

from pathlib import Path

import pytest

from tests.clients.compatibility_table import BEGIN, END, Outcome, Results, read_page, read_results, render, write_page
from tests.clients.features import CLIENTS, FEATURES

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "kafka-compatibility.md"
FOLDER = Path(__file__).parent


def test_the_compatibility_page_has_every_client_and_every_feature():
    cells = read_page(PAGE.read_text(encoding="utf-8"))
    assert set(cells) == {(client, row) for client in CLIENTS for row in FEATURES.values()}


def test_the_compatibility_page_comes_from_a_whole_run():
    cells = read_page(PAGE.read_text(encoding="utf-8"))
    assert {cell for cell, verdict in cells.items() if not verdict.startswith(("yes", "no", "- ("))} == set()


def test_every_feature_has_a_test():
    tests = "".join(path.read_text(encoding="utf-8") for path in FOLDER.glob("test_*.py"))
    for key in FEATURES:
        first, _, rest = key.partition(" ")
        assert f'feature("{key}")' in tests or f'feature("{first} {{' in tests, (key, rest)


def test_a_written_page_is_read_as_it_was_meant(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(f"# Before\n{BEGIN}\nold\n{END}\nAfter\n")
    outcomes = {
        ("kcat", "topics"): Outcome("cannot", "has no administration"),
        ("java", "topics"): Outcome("yes", ""),
        ("java", "acks 1"): Outcome("no", ""),
    }
    for _ in range(2):
        write_page(page, Results({"java": "4.3.0"}, outcomes))
    cells = read_page(page.read_text())
    assert cells["kcat", FEATURES["topics"]] == "- (1)"
    assert cells["java", FEATURES["topics"]] == "yes"
    assert cells["java", FEATURES["acks 1"]] == "no"
    assert cells["aiokafka", FEATURES["topics"]] == "not run"
    assert page.read_text().startswith("# Before\n")
    assert page.read_text().endswith("After\n")
    assert "1. kcat: has no administration" in render(Results({}, outcomes))


def test_a_feature_that_was_not_run_keeps_its_earlier_result(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(f"{BEGIN}\n{END}\n")
    earlier = {("kcat", "topics"): Outcome("cannot", "has: nothing"), ("java", "topics"): Outcome("no", "")}
    earlier["kcat", "seek"] = Outcome("yes", "only forward")
    write_page(page, Results({"java": "4.3.0", "kcat": "1.7.1"}, earlier))
    write_page(page, Results({"java": "4.4.0"}, {("java", "topics"): Outcome("yes", "")}))
    now = read_results(page.read_text())
    assert {client: one for client, one in now.versions.items() if one} == {"java": "4.4.0", "kcat": "1.7.1"}
    assert now.outcomes["kcat", "topics"] == Outcome("cannot", "has: nothing")
    assert now.outcomes["kcat", "seek"] == Outcome("yes", "only forward")
    assert now.outcomes["java", "topics"] == Outcome("yes", "")


def test_a_page_without_its_markers_is_not_taken_for_the_compatibility_page():
    with pytest.raises(ValueError, match="markers"):
        read_page("| a | b |")
