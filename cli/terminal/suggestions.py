"""Chooses the hint for an unknown command or option: a synonym, or else a corrected typo, or else a list of all.

Invariant: what destroys something is suggested only for its own typo or synonym.
"""

import difflib
from collections.abc import Collection, Sequence
from typing import Final

import click

from cli.terminal.synonyms import ANYWHERE, DESTRUCTIVE, SYNONYMS

_SIMILARITY_MIN: Final = 0.8
_ABBREVIATION_LENGTH_MIN: Final = 3
_ARGUMENT_OPTIONS: Final = frozenset({"--topic", "--topics", "-t", "--group", "-g", "--name"})
"""The options with which other tools name what Kraft's commands take as an argument."""


def command_hint(context: click.Context, words: Sequence[str]) -> str:
    """Return the hint for `words`, of which the first is no command of the context's group."""
    word = words[0].lower()
    is_root = context.parent is None
    if is_root and (meant := _noun_and_verb(context, words)):
        return _as_hint(meant)
    if meant := _commands_for(context, word):
        return _as_hint(meant)
    if is_root and not _names_other_noun(context, words) and (meant := _commands_in(context, "topic", word)):
        return f"The noun comes first, as in: {meant[0]}"
    return f"The commands are {', '.join(_command_names(context))}."


def option_hint(context: click.Context, typed: str) -> str:
    """Return the hint for an option that the context's command does not have."""
    parameters = context.command.get_params(context)
    options = [option for option in parameters if isinstance(option, click.Option) and not option.hidden]
    names = [name for option in options for name in option.opts + option.secondary_opts if name.startswith("--")]
    if meant := _own_synonyms(context, typed) or _common_synonyms(typed, names) or _corrections(typed, names):
        return _as_hint(meant)
    if commands := _command_names(context):
        # Kafka's tools have options where Kraft has commands, as in `kafka-topics --list`.
        if meant := _commands_for(context, typed.lstrip("-")):
            return _as_hint(meant)
        if not getattr(context.command, "invoke_without_command", False):
            return f"Name a command first: {', '.join(commands)}."
    if typed in _ARGUMENT_OPTIONS and any(isinstance(parameter, click.Argument) for parameter in parameters):
        usage = " ".join(context.command.collect_usage_pieces(context))
        return f"This command takes names as arguments: {_path(context)} {usage}"
    return f"The options are {', '.join(names)}."


def _names_other_noun(root: click.Context, words: Sequence[str]) -> bool:
    """Whether the word after the verb is one of Kraft's nouns, as in `delete job`, and so no topic's name."""
    return len(words) > 1 and bool(_commands_for(root, words[1].lower()))


def _own_synonyms(context: click.Context, word: str) -> list[str]:
    """Return what the table suggests for this word after the context's command in particular."""
    return _look_up(_path(context), word)


def _common_synonyms(word: str, names: Collection[str]) -> list[str]:
    return [meant for meant in _look_up(ANYWHERE, word) if meant.split()[0] in names]


def _look_up(command: str, word: str) -> list[str]:
    spellings = {word, word.removesuffix("s")}
    return [meant for meant, words in SYNONYMS.get(command, {}).items() if spellings.intersection(words.split())]


def _commands_for(context: click.Context, word: str) -> list[str]:
    """Return the suggestions for a word in the place of a command of the context's group."""
    names = _command_names(context)
    if word in names:
        return [word]
    common = _common_synonyms(word, names)
    own = [meant for meant in _own_synonyms(context, word) if meant.removeprefix(f"{_path(context)} ") not in common]
    return common + own or _corrections(word, names)


def _noun_and_verb(root: click.Context, words: Sequence[str]) -> list[str]:
    """Return the whole commands for guesses such as `topics ls`, `create topic` and `list-topics`."""
    pairs = [words[0].lower().split("-", 1), [word.lower().lstrip("-") for word in words[:2]]]
    for first, second in (pair for pair in pairs if len(pair) == 2):
        if meant := _own_synonyms(root, f"{first}-{second}"):
            return meant
        if meant := _commands_in(root, first, second) or _commands_in(root, second, first):
            return meant
    return []


def _commands_in(root: click.Context, noun: str, verb: str) -> list[str]:
    """Return the suggestions for `verb` in the group that `noun` stands for, as whole commands or sentences."""
    assert isinstance(root.command, click.Group)
    for name in (noun.removesuffix("s"), *_commands_for(root, noun)):
        group = root.command.get_command(root, name)
        if isinstance(group, click.Group):
            context = click.Context(group, root, name)
            whole = {command: f"kraft {name} {command}" for command in _command_names(context)}
            return [whole.get(meant, meant) for meant in _commands_for(context, verb)]
    return []


def _corrections(word: str, names: Collection[str]) -> list[str]:
    """Return the names of which `word` may be a typo or an abbreviation."""
    letters = word.lstrip("-")
    if len(letters) < _ABBREVIATION_LENGTH_MIN:
        return []
    if typos := [name for name in names if _is_single_typo(word, name)]:
        return typos
    harmless = {name.lstrip("-"): name for name in names if name not in DESTRUCTIVE}
    completions = [name for name in harmless if name.startswith(letters)]
    similar = completions or difflib.get_close_matches(letters, harmless, n=1, cutoff=_SIMILARITY_MIN)
    return [harmless[name] for name in similar]


def _is_single_typo(word: str, name: str) -> bool:
    """Whether `word` is `name` with one letter added, left out or replaced, or with two neighbours swapped."""
    while word and word[0] == name[:1]:
        word = word[1:]
        name = name[1:]
    is_swap = word[:2] == name[:2][::-1] and word[2:] == name[2:]
    return is_swap or word[1:] in (name, name[1:]) or word == name[1:]


def _as_hint(suggestions: Sequence[str]) -> str:
    sentences = [text for text in suggestions if text[0].isupper()]
    return sentences[0] if sentences else f"Did you mean {' or '.join(suggestions)}?"


def _command_names(context: click.Context) -> list[str]:
    return context.command.list_commands(context) if isinstance(context.command, click.Group) else []


def _path(context: click.Context) -> str:
    """Return the command's key in the table, such as `kraft topic create`, whatever the program's file is called."""
    return "kraft" if context.parent is None else f"{_path(context.parent)} {context.info_name}"
