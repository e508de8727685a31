"""A run that is killed keeps its results, and the next run continues from them."""

import json
import signal

import pytest

from tests import results
from tests.suite_runner.small_project import SmallProject

pytestmark = pytest.mark.ci

TESTS = """
    import os, pathlib, signal
    import pytest

    IS_FIXED = pathlib.Path("fixed").exists()

    @pytest.fixture
    def resource():
        yield
        assert IS_FIXED, "broken teardown"

    def test_good(): assert not IS_FIXED, "ran again"
    def test_bad(): assert IS_FIXED, "broken test"
    def test_bad_teardown(resource): pass
    def test_killed(): IS_FIXED or os.kill(os.getpid(), signal.SIGKILL)
    def test_last(): pass
"""


@pytest.mark.parametrize("workers", [(), ("-pxdist.plugin", "-n2")], ids=["alone", "xdist"])
def test_a_killed_run_is_resumed_with_the_tests_that_have_not_passed(tmp_path, workers):
    project, file = SmallProject(tmp_path, "tests.results"), tmp_path / "results.jsonl"
    project.write("test_it.py", TESTS)
    assert project.run(f"--results={file}")[0] == -signal.SIGKILL
    recorded = list(results.read(file).values())
    assert [result["outcome"] for result in recorded] == ["passed", "failed", "failed"]
    assert "broken test" in recorded[1]["details"]
    assert "broken teardown" in recorded[2]["details"]

    earlier = file.read_text().replace(recorded[0]["commit"], "the first commit")
    file.write_text(earlier + '{"test": "test_it.py::test_last", "outcome": "pas')
    project.write("fixed", "")
    code, output = project.run(f"--results={file}", *workers)
    assert code == 0, output
    assert "on the first commit: 1 passed\n" in output
    assert [result["outcome"] for result in results.read(file).values()] == ["passed"] * 5
    assert project.run(f"--results={file}", *workers)[0] == 0, "nothing is left to run"


def test_a_resumed_run_does_not_repeat_an_expected_failure(tmp_path):
    project = SmallProject(tmp_path, "tests.results")
    file = tmp_path / "results.jsonl"
    project.write("test_it.py", "import pytest\ndef test_known(): pytest.xfail('a known difference')")
    for _ in range(2):
        code, output = project.run(f"--results={file}")
        assert code == 0, output
    assert [json.loads(line)["outcome"] for line in file.read_text().splitlines()] == ["xfailed"]
