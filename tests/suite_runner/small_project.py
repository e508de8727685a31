"""A project of a few tests, which pytest runs in a process of its own with the plugins of Kraft's tests."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]


class SmallProject:
    def __init__(self, folder: Path, *plugins: str) -> None:
        self.folder = folder
        self._plugins = [f"-p{plugin}" for plugin in plugins]
        self.write("pytest.ini", "[pytest]\nmarkers =\n  long\n  ci\n  regression\n  suite\n  series")

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(textwrap.dedent(text), encoding="utf-8")

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        return subprocess.Popen(
            [sys.executable, "-m", "pytest", *self._plugins, "-q", "--basetemp=temporary", *arguments],
            cwd=self.folder,
            env=environment | {"PYTHONPATH": str(PROJECT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, *arguments: str) -> tuple[int, str]:
        """Return pytest's exit code and output."""
        with self.start(*arguments) as process:
            output, _ = process.communicate()
        return process.returncode, output
