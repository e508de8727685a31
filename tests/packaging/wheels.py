"""Builds wheels, and runs commands in a clean environment."""

import os
import subprocess
import sys
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent.parent


def run(*command: str | Path, cwd: Path, **extra_environment: str) -> str:
    """Run it in a clean environment; the output, or a failure that shows it."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PIP_", "KAFKA_"))}
    environment = kept | {"PIP_DISABLE_PIP_VERSION_CHECK": "1", "NO_COLOR": "1", "KRAFT_COMPILED": "no"}
    environment |= extra_environment
    ended = subprocess.run(
        command, cwd=cwd, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert 0 == ended.returncode, f"{' '.join(map(str, command))}\n{ended.stdout}"
    return ended.stdout


def pip(*arguments: str | Path, cwd: Path, **extra_environment: str) -> str:
    return run(sys.executable, "-m", "pip", *arguments, cwd=cwd, **extra_environment)


def build_wheel(source: Path, into: Path, **extra_environment: str) -> Path:
    options = ["--no-deps", "--no-index", "--no-build-isolation", "--quiet"]
    pip("wheel", *options, "-w", into, source, cwd=into.parent, **extra_environment)
    (wheel,) = into.glob("*.whl")
    return wheel
