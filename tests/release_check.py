"""Runs the steps of `scripts/release-check`, and remembers their outcomes in `build/tests/release.json`.

A suite that was begun continues with `scripts/test --resume`, so only its failed, skipped and missing tests run again.
"""

# ruff: noqa: T201 - this is a command

import argparse
import json
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from kraft_bundle import compiled_modules
from tests import results
from tests.suites import NAMED_SUITES

SUITES = ("long", *NAMED_SUITES)
STEPS = {
    "check": ["scripts/check"],
    **{suite: ["scripts/test", "--strict", "--suite", suite] for suite in SUITES},
    "campaign": ["scripts/faults", "--minutes", "15", "--everything"],
}
FOLDER = Path("build/tests")
STATE_FILE = FOLDER / "release.json"


def main() -> int:
    parser = argparse.ArgumentParser("scripts/release-check", description="Run the tests of a release that are left.")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"only these of: {', '.join(STEPS)}")
    parser.add_argument("--status", action="store_true", help="run nothing")
    parser.add_argument("--again", action="store_true", help="forget the results of the steps first")
    options = parser.parse_args()
    if unknown := [name for name in options.steps if name not in STEPS]:
        parser.error(f"there is no step {unknown[0]}: choose from {', '.join(STEPS)}")
    chosen = options.steps or list(STEPS)
    state = json.loads(STATE_FILE.read_text()) if STATE_FILE.exists() else {}
    if options.again:
        state = {name: entry for name, entry in state.items() if name not in chosen}
        save(state)
    due = [] if options.status else left_of(chosen, state)
    try:
        is_built = compiled_modules.usable(str(Path.cwd())) == "compiled"
        if due and not is_built and subprocess.run(["scripts/build"], check=False).returncode:
            return 1
        for name in due:
            run(name, state)
    except KeyboardInterrupt:
        print("\nRun the command again to continue.")
    print_table(state)
    return 1 if left_of(chosen, state) else 0


def left_of(names, state) -> list[str]:
    return [name for name in names if state.get(name, {}).get("outcome") != "passed"]


def results_file(suite: str) -> Path:
    return FOLDER / f"{suite}.jsonl"


def run(name: str, state) -> None:
    if name not in state:
        results_file(name).unlink(missing_ok=True)  # it may be from an earlier release
    resumption = ["--resume"] if results_file(name).exists() else []
    entry = state.setdefault(name, {"seconds": 0})
    entry |= {"outcome": "begun", "commit": results.current_commit(Path.cwd())}
    save(state)
    print(f"== {name}", flush=True)
    began_s = time.monotonic()
    try:
        has_failed = subprocess.run([*STEPS[name], *resumption], check=False).returncode
        entry["outcome"] = "failed" if has_failed else "passed"
    finally:
        entry["seconds"] += round(time.monotonic() - began_s)
        save(state)


def save(state) -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    draft = STATE_FILE.with_suffix(".new")
    draft.write_text(json.dumps(state, indent=2))
    draft.replace(STATE_FILE)


def print_table(state) -> None:
    print("\n| step | outcome | commits | passed | failed | skipped | minutes |\n|---|---|---|---|---|---|---|")
    for name in STEPS:
        if (entry := state.get(name)) is not None:
            tests = results.read(results_file(name)).values()
            commits = dict.fromkeys(test["commit"] for test in tests) or [entry["commit"]]
            counts = Counter(test["outcome"].replace("xfailed", "passed") for test in tests)
            figures = [f"{counts[outcome]:,}" if tests else "" for outcome in ("passed", "failed", "skipped")]
            cells = [name, entry["outcome"], ", ".join(commits), *figures, f"{entry['seconds'] / 60:.0f}"]
            print(f"| {' | '.join(cells)} |")
    print(f"\nLeft: {', '.join(left_of(STEPS, state)) or 'nothing'}.")


if __name__ == "__main__":
    sys.exit(main())
