"""The functions that the command line needs from the installed application, `kraft_bundle`.

The application starts the command line and passes these functions in, because `cli` must not import it.
"""

import os
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import click

ForkNode: TypeAlias = Callable[..., int]
"""A function that runs a node in a child of this process, which is a fork on Linux, and returns its pid."""
KEY: Final = "kraft.installation"


class Installation(NamedTuple):
    compiled_state: Callable[[], str]
    """Returns the text for `kraft --version`: whether a new node would run compiled modules, or why it would not."""
    prepare_forks: Callable[[], ForkNode]
    """Returns a `ForkNode`. Call it before anything imports a module of a node, because it may import them all."""


def installation() -> Installation:
    """Return the installation that started the current command."""
    found: Installation = click.get_current_context().meta[KEY]
    return found


def uncompiled_text() -> str | None:
    """Return "not compiled: " with the reason and the remedy, or None if new nodes are compiled."""
    installed: Installation | None = click.get_current_context().meta[KEY]  # None if a program has called `run`
    if installed is None or (state := installed.compiled_state()) == "compiled":
        return None
    script = Path(__file__).parents[2] / "scripts/build"  # only a checkout has it
    shortest = min(str(script), os.path.relpath(script), key=len)
    remedy = f"run {shlex.quote(shortest)}" if script.is_file() else "install Kraft again"
    if "KRAFT_COMPILED=no" in state:
        remedy = "unset that variable" + ("" if state.endswith("=no") else f", {remedy}")
    elif "to build them" in state:
        remedy = f"install gcc and Python's headers, {remedy}"
    return f"{state}. That takes up to 3 times the CPU time, so {remedy} and restart the nodes."
