"""The release check runs only what is left, and says what has passed at which commit."""

import json
import sys

import pytest

from kraft_bundle.compiled_modules import FOLDER, LIST_FILE, digest, python_version
from tests import release_check

SCRIPT = """#!/bin/sh
echo "$0 $*" >> calls
if [ "$3" = faults ]; then cp faults.jsonl build/tests/; exit $(cat faults.code); fi
"""


@pytest.fixture
def check(tmp_path, monkeypatch, capsys):
    """Return a function that runs the check on stand-ins of the scripts. It returns the exit code, calls and output."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "scripts").mkdir()
    for name in ("build", "check", "faults", "test"):
        (tmp_path / "scripts" / name).write_text(SCRIPT)
        (tmp_path / "scripts" / name).chmod(0o755)

    def check(*arguments, faults=(("test_a", "passed", "c1"),)):
        lines = [json.dumps({"test": test, "outcome": outcome, "commit": commit}) for test, outcome, commit in faults]
        (tmp_path / "faults.jsonl").write_text("\n".join(lines))
        (tmp_path / "faults.code").write_text(str(int(faults[-1][1] == "failed")))
        (tmp_path / "calls").write_text("")
        monkeypatch.setattr(sys, "argv", ["release-check", *arguments])
        code = release_check.main()
        calls = [line.strip() for line in (tmp_path / "calls").read_text().splitlines()]
        return code, calls, capsys.readouterr().out

    return check


def test_a_failed_suite_is_resumed_and_the_other_steps_are_not_repeated(check):
    first_results = [("test_a", "passed", "c1"), ("test_b", "failed", "c1")]
    code, calls, output = check(faults=first_results)
    assert (code, len(calls)) == (1, 15)
    assert calls[-1] == "scripts/faults --minutes 15 --everything"
    assert "| faults | failed | c1 | 1 | 1 | 0 | 0 |" in output
    assert output.endswith("Left: faults.\n")
    assert check("--status")[:2] == (1, [])

    code, calls, output = check(faults=[*first_results, ("test_b", "passed", "c2")])
    assert (code, calls) == (0, ["scripts/build", "scripts/test --strict --suite faults --resume"])
    assert "| faults | passed | c1, c2 | 2 | 0 | 0 | 0 |" in output
    assert check()[:2] == (0, [])


def test_a_step_that_is_forgotten_begins_anew(check):
    assert check("faults")[0] == 0
    assert check("--again", "faults")[1] == ["scripts/build", "scripts/test --strict --suite faults"]


def test_nodes_are_compiled_again_only_after_a_change_of_their_sources(check, tmp_path):
    (source := tmp_path / "node.py").write_text("old")
    (tmp_path / FOLDER).mkdir(parents=True)
    built = {"python": python_version(), "sources": [source.name], "digest": digest(str(tmp_path), [source.name])}
    (tmp_path / FOLDER / LIST_FILE).write_text(json.dumps(built))
    assert check("check")[1] == ["scripts/check"]
    source.write_text("new")
    assert check("--again", "check")[1] == ["scripts/build", "scripts/check"]
