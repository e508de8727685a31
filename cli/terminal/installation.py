"""What the command line needs of the installed application, which starts it and which it does not import."""

from collections.abc import Callable
from typing import Final, NamedTuple, TypeAlias

import click

ForkNode: TypeAlias = Callable[..., int]
"""Runs a node in a fork of this process, and returns its pid."""
KEY: Final = "kraft.installation"


class Installation(NamedTuple):
    compiled_state: Callable[[], str]
    """Says whether a node that starts now runs compiled modules, or why not."""
    prepare_forks: Callable[[], ForkNode]
    """Imports all modules of a node; call it before any of them is imported."""


def installation() -> Installation:
    """Return the installation that started the current command."""
    found: Installation = click.get_current_context().meta[KEY]
    return found
