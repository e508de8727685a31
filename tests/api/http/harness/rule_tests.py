"""Runs the shipped alert rules on given series, with `promtool test rules`."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

RULES = Path(__file__).resolve().parents[4] / "docs" / "operate" / "monitoring" / "alerts.yml"


def run_promtool(folder, story, checks):
    if (promtool := shutil.which("promtool")) is None:
        pytest.skip("needs Prometheus' `promtool` on the PATH, which .ci/install installs")
    test = {"interval": "30s", "input_series": story.input_series(), "promql_expr_test": list(checks)}
    file = folder / "story.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "30s", "tests": [test]}))
    ended = subprocess.run([promtool, "test", "rules", file], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
