"""Finds the modules of Django's installed applications that declare tasks, by reading their source without running it.

A worker imports these modules at its start, because a record must never cause an import. `enqueue` asks the same
question about a task's module, so that it can warn of a task that no worker will know.
"""

import ast
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import Path
from typing import Final

from django.apps import apps

_DECORATORS: Final = frozenset({"django.tasks.task", "django.tasks.base.task"})
_LEFT_OUT: Final = re.compile(r"tests?|tests?_.*|.*_tests?|conftest|__main__|__pycache__|locale|node_modules")
_IMPORTS_TASKS: Final = re.compile(rb"django\.tasks|from django import [^\n]*\btasks\b")
_DECORATED: Final = re.compile(rb"^@", re.MULTILINE)
_Function = ast.FunctionDef | ast.AsyncFunctionDef


@cache
def application_modules() -> dict[str, Path]:
    """Return the source file of each module in the installed applications, by the module's name. Tests are left out."""
    files = {}
    for application in apps.get_app_configs():
        if file := getattr(application.module, "__file__", None):  # an application may be a single module
            files[application.name] = Path(file)
        for root in getattr(application.module, "__path__", ()):
            for folder, folders, names in os.walk(root):
                folders[:] = sorted(filter(_may_be_imported, folders))
                package = ".".join([application.name, *Path(folder).relative_to(root).parts])
                for stem in sorted(name.removesuffix(".py") for name in names if name.endswith(".py")):
                    if _may_be_imported(stem):
                        files[f"{package}.{stem}".removesuffix(".__init__")] = Path(folder, f"{stem}.py")
    return files


def declares_tasks(module_name: str) -> bool:
    """Return whether this module of an application uses Django's `task`, or a decorator that wraps it.

    The `task` of Celery or another library does not count, because that library may be missing.
    """
    source = _source_of(module_name)
    if not (_IMPORTS_TASKS.search(source) or _DECORATED.search(source)):
        return False
    if (tree := _parse(source)) is None:
        return bool(_IMPORTS_TASKS.search(source))  # the import then reports the error
    nodes = list(ast.walk(tree))
    origins = _origins(tree, module_name)
    if _DECORATORS & _paths_of(nodes, origins, module_name):
        return True
    decorators = (decorator for node in nodes if isinstance(node, _Function) for decorator in node.decorator_list)
    return _leads_to_task(_paths_of(decorators, origins, module_name))


def _leads_to_task(paths: set[str]) -> bool:
    """Return whether one of these dotted paths is Django's `task`, under another name or inside a wrapper."""
    seen = set[str]()
    while paths and not paths & _DECORATORS:
        seen |= paths
        following = set[str]()
        for path in paths:
            parent, _, name = path.rpartition(".")
            following |= _references(parent).get(name, set()) if parent in application_modules() else {parent}
        paths = following - seen
    return bool(paths)


@cache
def _references(module_name: str) -> dict[str, set[str]]:
    """Return the dotted paths that each name of a module is imported from, or that its definition uses.

    Definitions count only in a module that imports `django.tasks`, or else the search would read most of a project.
    """
    if (tree := _parse(source := _source_of(module_name))) is None:
        return {}
    origins = _origins(tree, module_name)
    references = _origins(tree, module_name)
    if not _IMPORTS_TASKS.search(source):
        return references
    for node in ast.walk(tree):
        if isinstance(node, _Function | ast.ClassDef):  # without its decorators, because a task is no wrapper
            used = (part for statement in node.body for part in ast.walk(statement))
            references[node.name] |= _paths_of(used, origins, module_name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            for target in targets:
                if isinstance(target, ast.Name):
                    references[target.id] |= _paths_of(ast.walk(node), origins, module_name)
    return references


def _paths_of(nodes: Iterable[ast.AST], origins: dict[str, set[str]], module_name: str) -> set[str]:
    """Return the dotted paths that these expressions may stand for. A call stands for its function."""
    paths = set[str]()
    for node in nodes:
        start = node
        attributes = ""
        while isinstance(start, ast.Attribute | ast.Call):
            if isinstance(start, ast.Attribute):
                attributes = f".{start.attr}{attributes}"
            start = start.value if isinstance(start, ast.Attribute) else start.func
        if isinstance(start, ast.Name):
            paths.update(origin + attributes for origin in origins.get(start.id, [f"{module_name}.{start.id}"]))
    return paths


def _may_be_imported(name: str) -> bool:
    return name.isidentifier() and not _LEFT_OUT.fullmatch(name)


def _source_of(module_name: str) -> bytes:
    try:
        return application_modules()[module_name].read_bytes()
    except (KeyError, OSError):
        return b""


def _parse(source: bytes) -> ast.Module | None:
    try:
        return ast.parse(source)
    except (SyntaxError, ValueError, RecursionError, MemoryError):  # the last two are for deeply nested expressions
        return None


def _origins(tree: ast.Module, module_name: str) -> defaultdict[str, set[str]]:
    """Return the dotted paths of each imported name. A name has several if its import has a fallback."""
    is_package = application_modules()[module_name].stem == "__init__"
    origins = defaultdict[str, set[str]](set)
    for name, path in _imported_names(tree, module_name if is_package else module_name.rpartition(".")[0]):
        origins[name].add(path)
    return origins


def _imported_names(tree: ast.Module, package: str) -> Iterator[tuple[str, str]]:
    """Yield each name that the module imports, with the dotted path of what the name stands for."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                top = alias.name.partition(".")[0]
                yield (alias.asname, alias.name) if alias.asname else (top, top)
        elif isinstance(node, ast.ImportFrom) and node.level <= package.count(".") + bool(package):
            origin = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                if alias.name != "*":
                    yield alias.asname or alias.name, f"{origin}.{alias.name}"
                elif f"{origin}.task" in _DECORATORS:
                    yield "task", f"{origin}.task"
