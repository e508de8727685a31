"""Shows mypy and the import contracts the modules that Kraft imports by a name in a string.

The tables of commands, of Kafka's tools and of Kafka's APIs name their code in strings, so that a process loads only
what it uses. No checker follows a string. `python -m scripts.named_imports FOLDER` therefore copies the sources into
FOLDER, and appends to the module of each table a real import of every entry, with the type that the entry must have.
`scripts/check` runs both checkers on that copy. An error beyond the last line of a file is about that file's table.
"""

import shutil
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import click

from api.kafka import registry
from cli.kafka_tools import shims
from cli.main import root
from cli.terminal.lazy_group import LazyGroup

PROJECT = Path(__file__).resolve().parent.parent


class NamedImport(NamedTuple):
    importer: str
    target: str
    """The dotted path of a module, followed by the name of its attribute."""
    annotation: str
    """The type that the target must have, as the importer spells it."""


def commands_of(group: LazyGroup) -> Iterator[NamedImport]:
    for name, (location, _) in group.lazy.items():
        yield NamedImport(group.callback.__module__, location.replace(":", "."), "click.Command")
        if isinstance(command := group.get_command(click.Context(group), name), LazyGroup):
            yield from commands_of(command)


def named_imports() -> Iterator[NamedImport]:
    yield from commands_of(root)
    for location in shims.SHIMS.values():
        yield NamedImport(shims.__name__, location.replace(":", "."), "click.Command")
    for path in registry.HANDLERS.values():
        yield NamedImport(registry.__name__, f"api.kafka.{path}", "ServedApi")


def write_copy(folder: Path) -> None:
    settings = Path(shutil.copy(PROJECT / "pyproject.toml", folder))
    for name in tomllib.loads(settings.read_text())["tool"]["mypy"]["files"]:
        shutil.copytree(PROJECT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for number, (importer, target, annotation) in enumerate(named_imports()):
        module, _, attribute = target.rpartition(".")
        with folder.joinpath(*importer.split(".")).with_suffix(".py").open("a") as source:
            source.write(f"def _named_import_{number}() -> {annotation}:\n")
            if module != importer:
                source.write(f"    from {module} import {attribute}\n")
            source.write(f"    return {attribute}\n")


if __name__ == "__main__":
    write_copy(Path(sys.argv[1]))
