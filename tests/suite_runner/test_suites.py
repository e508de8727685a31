"""Each test belongs to exactly one suite, strict mode allows no skip, and series of seeds are checked as a whole."""

import re
import subprocess
import sys
from collections import Counter

import pytest
import yaml

from tests.suite_runner.small_project import PROJECT, SmallProject
from tests.suites import NAMED_SUITES, REGRESSION_SUITES

MARKED = """
    import pytest
    def test_fast(): pass
    @pytest.mark.long
    def test_long(): pass
    @pytest.mark.ci
    def test_ci(): pass
    @pytest.mark.long
    @pytest.mark.suite("mutants")
    @pytest.mark.parametrize("case", ["named", pytest.param("regression", marks=pytest.mark.regression)])
    def test_marked(case): pass
"""


def sizes_in(output: str) -> Counter[str]:
    return Counter({suite: int(size) for suite, size in re.findall(r"(?m)^suite (\w+): (\d+) tests$", output)})


@pytest.mark.regression
def test_each_test_of_the_project_is_in_one_suite_and_no_suite_is_empty():
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q"]
    output = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=True).stdout
    sizes = sizes_in(output)
    assert sizes.keys() == {*REGRESSION_SUITES, *NAMED_SUITES}
    assert sizes.total() == len(re.findall(r"(?m)^tests/\S+\.py::", output))


def test_each_suite_is_in_the_nightly_workflow_and_in_the_manual():
    workflow = yaml.safe_load((PROJECT / ".github/workflows/nightly.yml").read_text(encoding="utf-8"))
    assert workflow["jobs"]["suite"]["strategy"]["matrix"]["suite"] == ["long", *NAMED_SUITES]
    page = (PROJECT / "docs/internals/reliability.md").read_text(encoding="utf-8")
    assert [suite for suite in NAMED_SUITES if f"\n| `{suite}` |" not in page] == []


@pytest.mark.ci
def test_marks_and_folders_choose_the_suite_and_a_wrong_mark_is_refused(tmp_path):
    project = SmallProject(tmp_path, "tests.suites")
    project.write("tests/faults/test_one.py", MARKED)
    project.write("tests/a_new_folder/test_another.py", MARKED)
    frequent = Counter(fast=2, ci=2, regression=2)
    assert sizes_in(project.run("--collect-only")[1]) == frequent + Counter(mutants=2, faults=1, features=1)
    sample = Counter(mutants=1, faults=1, features=1)
    assert sizes_in(project.run("--collect-only", "--suite=long")[1]) == frequent + sample
    assert sizes_in(project.run("--collect-only", "-m", "not long")[1]) == Counter(fast=2), "ci implies long"
    project.write("tests/faults/test_one.py", MARKED.replace("mutants", "mistyped"))
    assert "names the suite mistyped" in project.run()[1]


@pytest.mark.ci
def test_the_fast_suite_has_every_case_without_a_long_mark(tmp_path):
    project = SmallProject(tmp_path, "tests.suites")
    mixed = """
        import pytest
        @pytest.mark.parametrize("case", ["fast", pytest.param("long", marks=pytest.mark.long)])
        def test_mixed(case): pass
    """
    project.write("test_marked.py", MARKED)
    project.write("test_mixed.py", mixed)
    project.write("test_long_file.py", "import pytest\npytestmark = pytest.mark.ci\ndef test_unmarked(): pass")
    _, output = project.run("--suite=fast", "-rp")
    assert re.findall(r"(?m)^PASSED \S+::(\S+)", output) == ["test_fast", "test_mixed[fast]"]
    assert "1 deselected" in project.run("--suite=fast", "test_marked.py::test_long")[1]


@pytest.mark.ci
def test_the_sample_follows_the_seed_and_a_resumed_run_draws_no_further_tests(tmp_path, monkeypatch):
    project = SmallProject(tmp_path, "tests.suites", "tests.results")
    tests = """
        import pytest
        @pytest.mark.long
        @pytest.mark.parametrize("case", range(300))
        def test_long(case): pass
    """
    project.write("tests/faults/test_many.py", tests)

    def passed(seed: int, *options: str) -> set[str]:
        monkeypatch.setenv("KRAFT_TEST_SEED", str(seed))
        return set(re.findall(r"(?m)^PASSED (\S+)", project.run("-rp", *options)[1]))

    sample = passed(1, "--suite=sample")
    assert 5 <= len(sample) <= 15
    assert passed(2, "--suite=sample") != sample
    first = min(sample)
    assert passed(1, "--suite=long", "--results=results", f"--deselect={first}") == sample - {first}
    assert passed(1, "--suite=long", "--results=results") == {first}


@pytest.mark.ci
def test_strict_mode_fails_the_skips_that_an_installation_would_avoid(tmp_path):
    project = SmallProject(tmp_path, "tests.strict")
    tests = """
        import pytest
        from tests.programs import skip_without
        def test_program(): skip_without("no-such-program")
        @pytest.mark.skipif(True, reason="needs root")
        def test_permission(): pass
        def test_feature(): pytest.skip("not applicable: to this version")
    """
    project.write("test_it.py", tests)
    assert "3 skipped" in project.run()[1]
    code, output = project.run("--strict-skips")
    assert code == 1
    assert "1 failed, 1 skipped, 1 error" in output
    assert "needs the program no-such-program" in output


@pytest.mark.ci
def test_a_series_is_checked_over_all_its_seeds_also_after_a_resume(tmp_path):
    project = SmallProject(tmp_path, "tests.results", "tests.simulation.harness.series", "xdist.plugin")
    tests = """
        import pytest
        from tests.simulation.harness.series import many
        SERIES = many(range(3), occur={"rare", "never"}, means={"writes": 2, "reads": 2}, medians={"writes": 2})
        @pytest.mark.parametrize("seed", SERIES)
        def test_run(seed, record_counts): record_counts({"reads": 1, **({} if seed else {"rare": 1, "writes": 6})})
    """
    project.write("test_it.py", tests)
    assert project.run("--results=results", "-k", "not 2")[0] == 0, "a part of a series is not checked"
    code, output = project.run("--results=results", "-n1")
    assert code == 1
    assert re.findall(r"from seed 0: (.*)", output) == [
        "no run had 'never'",
        "the mean of 'reads' is 1, expected at least 2",
        "the median of 'writes' is 0, expected at least 2",
    ]
    project.write("test_it.py", tests.replace("many(range(3), ", "many(range(3))  # "))
    code, output = project.run("--results=results")
    assert code == 0, "the seeds of the failed series run again"
    assert "3 passed in" in output, "the seeds of the failed series run again"
