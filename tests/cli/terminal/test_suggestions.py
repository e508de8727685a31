"""A word from another tool leads to Kraft's command or option, and no mere likeness leads to a destructive one."""

import itertools

import click

from cli.main import root
from cli.terminal.synonyms import ANYWHERE, DESTRUCTIVE, SYNONYMS

GUESSES = {
    "topic alter": "Did you mean config or add-partitions?",
    "topic rm a": "Did you mean delete?",
    "topic delte a": "Did you mean delete?",
    "topic desc a": "Did you mean describe?",
    "topic --list": "Did you mean list?",
    "topic --topic a --create": "Name a command first: create, list,",
    "group reset": "Did you mean seek?",
    "broker ls": "Did you mean list?",
    "stauts": "Did you mean status?",
    "send a b": "Did you mean produce?",
    "tail a": "Did you mean consume?",
    "-C -t a": "Did you mean consume?",
    "lag": "Did you mean kraft group describe GROUP?",
    "docs": "the manual",
    "create a": "The noun comes first, as in: kraft topic create",
    "create topic a": "Did you mean kraft topic create?",
    "list-topics": "Did you mean kraft topic list?",
    "topics --list": "Did you mean kraft topic list?",
    "get nodes": "Did you mean kraft broker list?",
    "queues ls": "Did you mean kraft group list?",
    "delete records": "Did you mean kraft topic trim",
    "xyzzy": "The commands are up, down,",
    "topic create a --retention 7d": "Did you mean -c retention.ms=DURATION?",
    "topic create a --replicas=3": "Did you mean --replication-factor?",
    "topic list -o json": "Did you mean --format json?",
    "topic config a retention.ms=30d": "-c KEY=VALUE",
    "consume a --last 2": "use -o -N",
    "consume a -e": "-o start:end",
    "consume a --json": "Did you mean --format ndjson?",
    "consume a --max-messages 1": "Did you mean --num?",
    "consume a --from-begining": "Did you mean --from-beginning?",
    "consume --topic a": "as arguments: kraft consume [OPTIONS] TOPIC...",
    "consume a --xyzzy": "The options are --offset,",
    "purge a": "kraft topic trim",
}


def test_guess_names_the_right_way_and_runs_nothing(kraft, cluster):
    for guess, hint in GUESSES.items():
        ended = kraft(*guess.split())
        assert ended.code == 2, guess
        assert hint in ended.err.splitlines()[-1], guess
    assert cluster.requests == []


def test_similar_word_does_not_lead_to_a_destructive_command(kraft):
    for guess in ("topic undelete", "topic select", "undelete topic", "broker move", "pur", "merge", "up --refresh"):
        hint = kraft(*guess.split()).err.splitlines()[-1].partition(". ")[2]
        assert hint.startswith(("The commands are ", "The options are ")), guess


def test_deleting_something_small_does_not_lead_to_losing_a_whole_topic(kraft):
    for guess in ("delete job", "delete offsets", "delete partition", "remove node", "clear queue"):
        assert "kraft topic" not in kraft(*guess.split()).err, guess
    assert "-o end" not in kraft("delete", "message").err


def test_missing_topic_names_the_command_that_creates_it(kraft):
    advised = kraft("topic", "describe", "orders").err.partition("or run kraft ")[2]
    assert kraft(*advised.split()).code == 0
    assert kraft("topic", "list", "-q").out == "orders\n"


def test_help_names_the_cheat_sheet(kraft):
    assert "/console/manual/start/cheat-sheet.md" in kraft("--help").out


def words_by_command(command, path):
    """Yield each command's path with the names of its options and subcommands."""
    context = click.Context(command)
    names = command.list_commands(context) if isinstance(command, click.Group) else []
    yield path, names + [name for parameter in command.params for name in parameter.opts]
    for name in names:
        yield from words_by_command(command.get_command(context, name), f"{path} {name}")


def test_table_suggests_only_commands_and_options_that_exist():
    known = dict(words_by_command(root, "kraft"))
    known[ANYWHERE] = [word for words in known.values() for word in words]
    assert DESTRUCTIVE.difference(known[ANYWHERE]) == set()
    for path, suggestions in SYNONYMS.items():
        assert path in known
        for text in suggestions:
            words = text.split()
            if words[0] == "kraft":
                command = " ".join(itertools.takewhile(lambda word: word[0].islower(), words))
                assert {word for word in words if word.startswith("-")} <= set(known[command]), text
            elif not text[0].isupper():
                assert words[0] in known[path], text
