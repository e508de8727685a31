"""Every option reads a duration in the same way, and nothing takes the unit `M` for minutes without saying so."""

import re

import click
import pytest

from broker.configuration.config import load_config
from cli.diagnosis.node_file import file_findings
from cli.main import root
from cli.terminal.durations import Duration
from cli.terminal.setting_units import parse_setting

DURATION_WORDS = re.compile(
    r"_(s|ms)(_max|_min)?\b|\b(SECONDS|MS|MINUTES|HOURS|DAYS|DURATION|AGE)\b"
    r"|\b(timeout|interval|delay|wait|every|age|period|grace|ttl|time-limit|duration)\b|(?i:\b(how|this) long\b)"
)


def options_of(command, path="kraft"):
    yield from ((f"{path} {one.opts[-1]}", one) for one in command.params if isinstance(one, click.Option))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from options_of(command.get_command(context, name), f"{path} {name}")


def sounds_like_a_duration(option):
    long = re.search(r"(?i)\b(how|this) long\b", option.help or "")
    words = " ".join([option.name, *option.opts, option.metavar or "", long[0] if long else ""])
    return not option.is_flag and DURATION_WORDS.search(words) is not None


@pytest.mark.ci
def test_every_option_for_a_duration_has_the_type_duration():
    found = {name: option for name, option in options_of(root) if sounds_like_a_duration(option)}
    del found["kraft backup --keep"]  # its plain number counts checkpoints
    assert {"kraft work --time-limit", "kraft top --interval", "kraft produce --delay"} <= found.keys()
    assert [name for name, option in found.items() if not isinstance(option.type, Duration)] == []
    for option in found.values():
        assert [option.type(text) for text in ("90", "1m30s", "5m")] == [90, 90, 300]


@pytest.mark.parametrize(("text", "seconds"), [("0.5", 0.5), ("1e3", 1000), ("1h30m", 5400), ("50MS", 0.05)])
def test_a_duration_is_a_number_of_seconds_or_has_units(text, seconds):
    assert Duration()(text) == seconds


@pytest.mark.parametrize("text", ["", "0", "0s", "-1", "-1s", "nan", "inf", "1y", "1m1h", "1h30", "9999w"])
def test_a_duration_must_be_well_formed_positive_and_finite(text):
    with pytest.raises(click.BadParameter):
        Duration()(text)


def test_a_duration_has_the_limits_of_its_option():
    assert (Duration(seconds_min=0)("0"), Duration(seconds_max=3600)("1h")) == (0, 3600)
    with pytest.raises(click.BadParameter, match="at most 3,600 seconds"):
        Duration(seconds_max=3600)("1h1s")


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "command",
    [
        "topic create a -c retention.ms=6M",
        "topic config a -c retention.ms=1w6M",
        "group config g -c share.retry.delays.ms=1s,6M",
        "topic trim a -o @-6M",
        "consume a -o @-6M30s",
        "topic list --timeout 6M",
        "status --watch 6M",
    ],
)
def test_commands_refuse_the_unit_that_may_mean_months(kraft, command):
    ended = kraft(*command.split())
    assert ended.code == 2, ended.err
    assert "m for minutes or d for days" in ended.err, ended.err


def test_sizes_and_milliseconds_keep_their_capital_letters():
    assert parse_setting("retention.ms=6MS") == "retention.ms=6"
    assert parse_setting("retention.bytes=6M") == "retention.bytes=6000000"


def test_a_node_whose_file_has_the_unit_starts_with_a_warning(tmp_path):
    file = tmp_path / "server.properties"
    file.write_text(f"node.directory={tmp_path}\nlog.retention.ms=6M\n")
    config, _ = load_config(file, {}, [])
    assert config.stated["log.retention.ms"] == "360000"
    finding = next(file_findings(file, config, starts_from_here=False))
    assert finding.problem.startswith("log.retention.ms=6M")
    assert finding.advice == "write m for minutes or d for days"
