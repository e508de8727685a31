"""Finds the modules of Django's installed applications that declare tasks, by reading their source without running it.

A worker imports these modules at its start, because a record must never cause an import. `enqueue` asks the same
question about a task's module, so that it can warn of a task that no worker will know.
"""

import ast
import os
import re
from collections.abc import Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from typing import Final

from django.apps import apps

_DECORATORS: Final = frozenset({"django.tasks.task", "django.tasks.base.task"})
_LEFT_OUT: Final = re.compile(r"tests?|tests?_.*|.*_tests?|conftest|__main__|__pycache__|locale|node_modules")
_IMPORTS_TASKS: Final = re.compile(rb"django\.tasks|from django import [^\n]*\btasks\b")
_DECORATED: Final = re.compile(rb"^@", re.MULTILINE)


@cache
def application_modules() -> dict[str, Path]:
    """Return the source file of each module in the installed applications, by the module's name. Tests are left out."""
    files = {}
    for application in apps.get_app_configs():
        for root in getattr(application.module, "__path__", ()):
            for folder, folders, names in os.walk(root):
                folders[:] = sorted(filter(_may_be_imported, folders))
                package = ".".join([application.name, *Path(folder).relative_to(root).parts])
                for stem in sorted(name.removesuffix(".py") for name in names if name.endswith(".py")):
                    if _may_be_imported(stem):
                        files[f"{package}.{stem}".removesuffix(".__init__")] = Path(folder, f"{stem}.py")
    return files


def declares_tasks(module_name: str) -> bool:
    """Return whether this module of an application uses Django's `task`, or a decorator that may wrap it.

    A decorator may wrap `task` if it comes from a module of an application that imports `django.tasks`. The `task` of
    Celery or another library does not count, because that library may be missing.
    """
    source = _source_of(module_name)
    if not (_IMPORTS_TASKS.search(source) or _DECORATED.search(source)):
        return False
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError):
        return bool(_IMPORTS_TASKS.search(source))  # the import then reports the error
    is_package = application_modules()[module_name].stem == "__init__"
    origins = dict(_imported_names(tree, module_name if is_package else module_name.rpartition(".")[0]))

    def origin_of(node: ast.expr) -> str:
        if isinstance(node, ast.Attribute):
            return f"{origin_of(node.value)}.{node.attr}"
        if isinstance(node, ast.Call):
            return origin_of(node.func)
        return origins.get(node.id, "") if isinstance(node, ast.Name) else ""

    for node in ast.walk(tree):
        if isinstance(node, ast.Name | ast.Attribute) and origin_of(node) in _DECORATORS:
            return True
        for decorator in node.decorator_list if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else ():
            if _IMPORTS_TASKS.search(_source_of(origin_of(decorator).rpartition(".")[0])):
                return True
    return False


def _may_be_imported(name: str) -> bool:
    return name.isidentifier() and not _LEFT_OUT.fullmatch(name)


def _source_of(module_name: str) -> bytes:
    try:
        return application_modules()[module_name].read_bytes()
    except (KeyError, OSError):
        return b""


def _imported_names(tree: ast.Module, package: str) -> Iterator[tuple[str, str]]:
    """Yield each name that the module imports, with the dotted path of what the name stands for."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.partition(".")[0]
                yield (alias.asname, alias.name) if alias.asname else (top, top)
        elif isinstance(node, ast.ImportFrom) and node.level <= package.count(".") + 1:
            origin = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                if alias.name != "*":
                    yield alias.asname or alias.name, f"{origin}.{alias.name}"
                elif f"{origin}.task" in _DECORATORS:
                    yield "task", f"{origin}.task"
