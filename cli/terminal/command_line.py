"""The running command as a line for the shell, for messages that print a command to run next."""

import contextlib
import os
import shlex
from collections.abc import Sequence
from pathlib import Path

import click


def typed_arguments() -> Sequence[str]:
    """Return the words that follow `kraft` in the running command."""
    arguments: Sequence[str] = click.get_current_context().meta["kraft.arguments"]
    return arguments


def shell_line(arguments: Sequence[str]) -> str:
    return " ".join(map(_quoted, ["kraft", *arguments]))


def input_file(descriptor: int | None) -> str | None:
    """Return the quoted name of the file that the descriptor reads, or None for a pipe or a terminal."""
    with contextlib.suppress(OSError):  # only Linux names the file
        if descriptor is not None and (source := Path(f"/proc/self/fd/{descriptor}").readlink()).is_file():
            return _quoted(str(source))
    return None


def _quoted(word: str) -> str:
    if word.isprintable():
        return shlex.quote(word)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in os.fsencode(word)) + "'"
