"""When a node runs compiled modules. Modules in Python stand in for machine code here, so that nothing is compiled."""

import importlib
import json
import os
import shutil
import subprocess
import sys
from abc import ABCMeta
from pathlib import Path

import pytest

from kraft_bundle import compiled_modules
from scripts.compilation import MODULES

PROJECT = Path(__file__).resolve().parent.parent.parent
SOURCES = ["parts/__init__.py", "parts/first.py", "parts/second.py"]
HEAP_TYPE = 1 << 9
"""A flag of CPython for classes that are not built in."""
START = """
import sys
from kraft_bundle import compiled_modules
if "early" in sys.argv:
    import parts.second
compiled_modules.use(sys.path[0])
import parts.first, parts.second
print(parts.first.KIND, parts.second.KIND, compiled_modules.in_use(), sep="; ")
"""


@pytest.fixture
def packages(tmp_path: Path) -> Path:
    """A folder with a package and its `compiled` modules."""
    compiled = tmp_path / compiled_modules.FOLDER
    for folder, kind in ((tmp_path, "source"), (compiled, "machine code")):
        (folder / "parts").mkdir(parents=True)
        for file in SOURCES:
            (folder / file).write_text(f"KIND = {kind!r}\n")
    (compiled / "library.py").write_text("")
    write_list(tmp_path, digest=compiled_modules.digest(str(tmp_path), SOURCES))
    (tmp_path / "start.py").write_text(START)
    return tmp_path


def write_list(packages: Path, **changed: object) -> None:
    modules = {"library": "library.py", "parts.first": "parts/first.py", "parts.second": "parts/second.py"}
    found = {"python": compiled_modules.python_version(), "library": "library", "modules": modules, "sources": SOURCES}
    (packages / compiled_modules.FOLDER / compiled_modules.LIST_FILE).write_text(json.dumps(found | changed))


def start(packages: Path, *arguments: str, wanted: str | None = None) -> str:
    environment = {name: value for name, value in os.environ.items() if name != compiled_modules.VARIABLE}
    environment |= {} if wanted is None else {compiled_modules.VARIABLE: wanted}
    command = [sys.executable, "start.py", *arguments]
    return subprocess.run(
        command, cwd=packages, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    ).stdout.strip()


@pytest.mark.ci
def test_a_node_runs_all_compiled_modules(packages):
    assert start(packages) == "machine code; machine code; compiled"
    assert start(packages, wanted="yes") == "machine code; machine code; compiled"


def test_an_operator_can_choose_the_sources(packages):
    assert start(packages, wanted="no") == "source; source; not compiled: KRAFT_COMPILED=no"


def test_after_a_change_of_any_source_all_run(packages):
    (packages / "parts/second.py").write_text("KIND = 'edited'\n")
    assert start(packages) == "source; edited; not compiled: the sources have changed since"
    (packages / "parts/second.py").unlink()
    assert compiled_modules.usable(str(packages)) == "not compiled: the sources have changed since"


def test_another_python_runs_the_sources(packages):
    write_list(packages, python="cpython-399-x86_64-linux-gnu", digest="")
    reason = f"they were built for cpython-399-x86_64-linux-gnu, this is {compiled_modules.python_version()}"
    assert start(packages) == f"source; source; not compiled: {reason}"


def test_a_library_that_cannot_be_loaded_leaves_the_sources(packages):
    (packages / compiled_modules.FOLDER / "library.py").write_text("raise ImportError('no such symbol')\n")
    assert start(packages) == "source; source; not compiled: they can't be loaded: no such symbol"


def test_compiled_modules_are_never_mixed_with_sources(packages):
    assert start(packages, "early") == "source; source; not compiled: parts.second was imported before them"


def test_a_node_that_must_be_compiled_refuses_to_start_otherwise(packages):
    shutil.rmtree(packages / compiled_modules.FOLDER)
    assert (
        start(packages, wanted="yes")
        == "kraft node: KRAFT_COMPILED=yes, but the modules are not compiled: scripts/build was not run"
    )


def test_a_process_that_imports_the_packages_itself_runs_the_sources():
    """So tests that replace a part of the product, and the simulator, see their replacement called."""
    assert compiled_modules.in_use() == "not compiled: this process was not started as a node"
    assert not [finder for finder in sys.meta_path if type(finder).__module__ == compiled_modules.__name__]


@pytest.mark.parametrize("module", MODULES)
def test_a_compiled_class_shares_no_memory_with_the_fields_of_its_bases(module):
    """mypyc places its fields after those of the built-in base: a class between them that has any crashes the node."""
    for cls in vars(importlib.import_module(module)).values():
        if type(cls) in (type, ABCMeta) and cls.__module__ == module:
            for base in cls.__mro__:
                if base.__module__ not in MODULES:
                    built_in = next(one for one in base.__mro__ if not one.__flags__ & HEAP_TYPE)
                    assert base.__basicsize__ == built_in.__basicsize__, f"{base} needs `__slots__ = ()`, for {cls}"


def test_the_compiled_modules_of_a_package_end_in_different_names():
    """They are imported through one library, which has a function for each of these names."""
    names = [(module.partition(".")[0], module.rpartition(".")[2]) for module in MODULES]
    assert [name for name in names if names.count(name) > 1] == []
