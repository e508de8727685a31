"""Each import contract of pyproject.toml reports a violation, in a tree of empty packages.

`scripts/check` checks the real packages.
"""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parent.parent
SETTINGS = tomllib.loads((PROJECT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["importlinter"]

VIOLATIONS = [
    ("bundle-on-top", {"cli/__init__.py": "import kraft_bundle"}),
    ("client-alone", {"kraft_log/__init__.py": "import wire"}),
    ("layers", {"wire/__init__.py": "import broker"}),
    ("layers", {"runtime/__init__.py": "import kraft"}),
    ("layers", {"runtime/__init__.py": "import wire"}),
    ("layers", {"metadata/__init__.py": "import kraft"}),
    ("layers", {"kraft/__init__.py": "import metadata"}),
    ("layers", {"logstore/__init__.py": "import kraft"}),
    ("layers", {"broker/__init__.py": "import api"}),
    ("layers", {"api/__init__.py": "import cli"}),
    ("layers", {"cli/__init__.py": "import api"}),
    ("no-circles", {"broker/groups/one.py": "import broker.purgatory", "broker/purgatory.py": "import broker.groups"}),
    ("pure-packages", {"wire/__init__.py": "import time"}),
    ("pure-packages", {"metadata/__init__.py": "from random import Random"}),
    ("pure-packages", {"metadata/__init__.py": "import os.path"}),
    ("pure-schemas", {"schemas/__init__.py": "import tempfile"}),
    ("schema-formats", {"api/__init__.py": "import fastavro"}),
    ("pure-cores", {"broker/purgatory.py": "import asyncio"}),
    ("pure-cores", {"broker/replication/leader.py": "import time"}),
    ("log-is-driven", {"logstore/__init__.py": "import threading"}),
    ("log-is-driven", {"logstore/__init__.py": "from time import monotonic"}),
    ("disk-port", {"logstore/__init__.py": "import os"}),
    ("log-interface", {"broker/__init__.py": "from logstore.log import damage"}),
    ("group-interface", {"api/http.py": "import broker.groups.classic"}),
    (
        "no-circles",
        {
            "logstore/above.py": "import logstore.below",
            "logstore/below.py": "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import logstore.above",
        },
    ),
    ("http-in-api", {"broker/__init__.py": "import aiohttp"}),
    ("raft-library", {"broker/__init__.py": "from pysyncobj import SyncObj"}),
    ("no-pickle", {"kraft/__init__.py": "def late():\n    import pickle"}),
    ("light-client", {"cli/__init__.py": "def late():\n    from aiohttp import ClientSession"}),
    ("light-client", {"cli/__init__.py": "import broker", "broker/__init__.py": "import aiohttp"}),
]


def module_file(tree: Path, module: str) -> Path:
    parts = module.split(".")
    return tree.joinpath(*parts, "__init__.py") if len(parts) == 1 else tree.joinpath(*parts).with_suffix(".py")


def create_empty_packages(tree: Path) -> None:
    """Create every module that a contract names, empty except for the ignored imports."""
    named = [
        module
        for contract in SETTINGS["contracts"]
        for module in [*contract.get("source_modules", []), *contract.get("forbidden_modules", [])]
        if module.partition(".")[0] in SETTINGS["root_packages"]
    ]
    ignored = [line.split(" -> ") for contract in SETTINGS["contracts"] for line in contract.get("ignored_imports", [])]
    named += [module for pair in ignored for module in pair if module.partition(".")[0] in SETTINGS["root_packages"]]
    for module in [*SETTINGS["root_packages"], *named]:
        file = module_file(tree, module)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        for folder in file.relative_to(tree).parents[:-1]:
            (tree / folder / "__init__.py").touch()
    for importer, imported in ignored:
        with module_file(tree, importer).open("a", encoding="utf-8") as file:
            file.write(f"import {imported}\n")
    (tree / "pyproject.toml").write_text((PROJECT / "pyproject.toml").read_text(encoding="utf-8"), encoding="utf-8")


def lint_imports(tree: Path) -> tuple[int, str]:
    command = [sys.executable, "-c", "from importlinter.cli import lint_imports_command as run; run()", "--no-cache"]
    wide = os.environ | {"COLUMNS": "200"}  # keeps a contract's name and its result on one line
    ended = subprocess.run(command, cwd=tree, env=wide, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stdout + ended.stderr


@pytest.mark.ci
def test_empty_packages_keep_every_contract(tmp_path):
    create_empty_packages(tmp_path)
    code, output = lint_imports(tmp_path)
    assert code == 0, output


@pytest.mark.long
@pytest.mark.parametrize(("contract", "lines"), VIOLATIONS)
def test_a_broken_contract_is_reported(tmp_path, contract, lines):
    create_empty_packages(tmp_path)
    for file, line in lines.items():
        (tmp_path / file).write_text(line + "\n", encoding="utf-8")
    name = next(entry["name"] for entry in SETTINGS["contracts"] if entry["id"] == contract)
    code, output = lint_imports(tmp_path)
    assert code == 1, output
    assert f"{name} BROKEN" in output


def test_every_contract_has_a_violation():
    assert {contract for contract, _ in VIOLATIONS} == {entry["id"] for entry in SETTINGS["contracts"]}
