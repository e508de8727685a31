"""Builds and installs wheels, and runs commands in a clean environment."""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent.parent
PACKAGES = {"api", "archive", "broker", "cli", "kraft", "logstore", "metadata", "runtime", "schemas", "wire"}
DEPENDENCIES = sysconfig.get_path("purelib")


def run(*command: str | Path, cwd: Path, exit_code: int = 0, **extra_environment: str) -> str:
    """Run it in a clean environment; the output, or a failure that shows it."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "PIP_", "KAFKA_"))}
    environment = kept | {"PIP_DISABLE_PIP_VERSION_CHECK": "1", "NO_COLOR": "1", "KRAFT_COMPILED": "no"}
    environment |= extra_environment
    ended = subprocess.run(
        command, cwd=cwd, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert ended.returncode == exit_code, f"{' '.join(map(str, command))}\n{ended.stdout}"
    return ended.stdout


def pip(*arguments: str | Path, cwd: Path, **extra_environment: str) -> str:
    return run(sys.executable, "-m", "pip", *arguments, cwd=cwd, **extra_environment)


def build_wheel(source: Path, into: Path, **extra_environment: str) -> Path:
    options = ["--no-deps", "--no-index", "--no-build-isolation", "--quiet"]
    pip("wheel", *options, "-w", into, source, cwd=into.parent, **extra_environment)
    (wheel,) = into.glob("*.whl")
    return wheel


def environment_with_dependencies(folder: Path, *more: Path) -> Path:
    """A virtual environment that sees the dependencies, but nothing of this checkout's own editable install."""
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder.parent)
    site_packages = next(folder.glob("lib/python3*/site-packages"))
    (site_packages / "dependencies.pth").write_text("".join(f"{path}\n" for path in (*more, DEPENDENCIES)))
    return folder


def install(environment: Path, *what: str | Path) -> None:
    python = environment / "bin/python"
    options = ["--no-deps", "--no-index", "--no-build-isolation", "--quiet"]
    pip("--python", python, "install", *options, *what, cwd=environment)


def copy_checkout(copy: Path) -> Path:
    copy.mkdir()
    for name in sorted(PACKAGES | {"docs", "examples", "kraft_bundle", "kraft_log", "scripts"}):
        shutil.copytree(PROJECT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "CHANGELOG.md", "LICENSE", "SECURITY.md", ".gitignore"):
        shutil.copy(PROJECT / name, copy / name)
    return copy
