"""The release check runs only what is left, and says what has passed at which commit."""

import json
import sys

import pytest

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
