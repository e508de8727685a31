"""No command or shim ignores an option that is repeated or empty. The cases come from the table of commands."""

import copy

import click
import pytest

from cli.terminal.strict_parsing import StrictCommand, name_of
from tests.cli.harness.command_table import all_commands
from tests.cli.harness.fake_cluster import FakeCluster

MAY_BE_EMPTY = {
    "produce": {"VALUE", "--key", "--null-marker"},
    "schedule create": {"VALUE", "--key"},
    "consume": {"--template"},
    "shims": {"ARGUMENTS"},
    "shims kafka-configs": {"ENTITY"},  # it checks these words itself
    "shims kafka-storage format": {"--cluster-id", "--initial-controllers", "--release-version", "--feature"},
    "shims zookeeper-server-start": {"FILE"},
    "shims zookeeper-server-stop": {"FILE"},
}
"""The values that are data or have no effect, and so select nothing. `--zookeeper` is one of them everywhere."""


@pytest.fixture(scope="module")
def commands():
    return all_commands()


def refusal(command, parameters, words):
    """Parse the words with only these parameters, which accept any text. Return the error's message, or None."""
    bare = [copy.copy(parameter) for parameter in parameters]
    for parameter in bare:
        parameter.callback = None
        parameter.type_cast_value = lambda _, value: value
    try:
        StrictCommand(command.name, params=bare, add_help_option=False).make_context("kraft", words)
    except click.UsageError as error:
        return error.message
    return None


@pytest.mark.ci
def test_every_command_has_the_strict_parser_and_declares_only_names_that_it_has(commands):
    for words, command in commands.items():
        assert isinstance(command, StrictCommand) or not command.params, words
        rules = [*getattr(command, "takes", {}).items(), *getattr(command, "needs", {}).items()]
        declared = {name for key, names in rules for name in (key, *names.split())}
        assert declared <= set(map(name_of, command.params)), words


@pytest.mark.ci
def test_every_option_joins_two_values_or_refuses_them(commands):
    for words, command in commands.items():
        for option in (parameter for parameter in command.params if isinstance(parameter, click.Option)):
            if option.secondary_opts:
                assert "can't be combined" in refusal(command, [option], [option.opts[0], option.secondary_opts[0]])
            elif not option.is_flag:
                message = refusal(command, [option], [option.opts[0], "a", option.opts[-1], "b"])
                assert message is None if option.multiple else "given twice" in message, (words, option.opts)


@pytest.mark.ci
def test_every_empty_value_is_refused_unless_it_is_data(commands):
    for words, command in commands.items():
        accepted = set()
        for parameter in command.params:
            line = [parameter.opts[0], ""] if isinstance(parameter, click.Option) else [""]
            if not getattr(parameter, "is_flag", False) and "is empty" not in str(refusal(command, [parameter], line)):
                accepted.add(name_of(parameter))
        assert accepted - {"--zookeeper"} == MAY_BE_EMPTY.get(words, set()), words


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("backup here --topics a --topics b", "--topics is given twice: give it once, such as 'a|b'."),
        ("--timeout 1 topic delete orders --timeout 2", "--timeout is given twice"),
        ("topic config orders -c retention.ms=1 -c retention.ms=2", "two values for retention.ms"),
        ("acl revoke alice -g billing -y", "--group needs OPERATION."),
        ("partition move orders --cancel --to 2", "--cancel can't be combined with --to."),
        ("produce orders --input ndjson --by-key -p 0", "--by-key can't be combined with -p."),
        ("-b 127.0.0.1:1 purge -y", "takes no --bootstrap-server"),
        ("-b 127.0.0.1:1 shims kafka-topics --list", "only the options of Kafka's tool"),
        ("shims kafka-topics --list --delete --topic orders", "--list can't be combined with --delete."),
        ("shims kafka-topics --delete --topic=", "--topic is empty"),
        ("shims kafka-consumer-groups --delete --group g --dry-run", "--delete can't be combined with --dry-run."),
        ("shims kafka-acls --remove --topic t --operation Read --force", "--operation needs --allow-principal"),
        ("shims kafka-configs --describe --topic a --topic b", "Give each --entity-type once"),
        ("shims kafka-storage format --add-scarm x", "No such option"),
    ],
)
def test_input_that_would_be_ignored_is_refused_before_any_request(kraft, cluster, line, message):
    ended = kraft(*line.split())
    assert (ended.code, cluster.requests) == (2, [])
    assert message in ended.err


def test_an_option_may_repeat_its_value(kraft):
    assert kraft("-q", "--timeout", "5", "topic", "create", "a", "-q", "--timeout", "5", "-p", "1", "-p", "1").code == 0


@pytest.mark.parametrize("words", ["topic create orders", "shims kafka-topics --create --topic orders"])
def test_a_typed_file_counts_only_for_the_cluster_that_the_variable_reaches(kraft, cluster, away, words):
    kafka = {"host": "localhost", "port": 1}
    broker = {"http": {"host": "127.0.0.1", "port": 2}, "listeners": {"PLAINTEXT": kafka}}
    cluster.rules.append(lambda _, path, *__: (200, {"data": [broker]}) if path.endswith("/brokers") else None)
    with FakeCluster() as staging:
        (away / "file").write_text(f"bootstrap.servers={staging.address}\n")
        ended = kraft(*words.split(), "--command-config", "file")
    assert (ended.code, list(cluster.topics)) == (2, [])
    assert "KRAFT_BOOTSTRAP_SERVER" in ended.err
    (away / "file").write_text("bootstrap.servers=127.0.0.1:1\n")
    assert kraft(*words.split(), "--command-config", "file").code == 0
    assert list(cluster.topics) == ["orders"]


@pytest.mark.parametrize("variable", ["KRAFT_USER", "KRAFT_TOKEN_FILE"])
def test_a_variable_does_not_replace_the_login_of_a_typed_file(kraft, cluster, away, monkeypatch, variable):
    (away / "file").write_text("sasl.username=alice\nsasl.password=secret\n")
    monkeypatch.setenv(variable, "bob")
    ended = kraft("topic", "list", "--command-config", "file")
    assert (ended.code, cluster.requests) == (2, [])
    assert f"logs in as alice, but {variable}" in ended.err
