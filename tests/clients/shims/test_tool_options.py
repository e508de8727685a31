"""Each option and subcommand in the help of Kafka's tools exists in the shim, or the manual lists it as missing."""

import pkgutil
import re
import subprocess
from pathlib import Path

import click
import pytest

from cli.kafka_tools.shims import SHIMS
from tests.clients.installation import MissingError, environment_of, java_tools, kafka_servers
from tests.clients.shims.tool_classes import CLASSES

pytestmark = pytest.mark.long
GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "kafka-commands.md"
SHELL_SCRIPTS = {"kafka-server-stop": {"--node-id", "--process-role"}}
"""The options of the tools that have no class and no help."""


def real_words(tool, *subcommand):
    """Return the long options and the subcommands in the help of Kafka's tool."""
    if tool in SHELL_SCRIPTS:
        return set(SHELL_SCRIPTS[tool])
    try:
        java = kafka_servers() if CLASSES[tool].startswith("kafka.") else java_tools()
    except MissingError as error:
        pytest.skip(str(error))
    command = [*java, CLASSES[tool], *subcommand, "--help"]
    ended = subprocess.run(
        command, capture_output=True, text=True, env=environment_of("java"), check=False, timeout=120
    )
    text = ended.stdout + ended.stderr
    options = re.findall(r"^(?:\* |  )?(?:-\w, )?(--\w[\w.-]*)", text, flags=re.MULTILINE)
    assert options, text
    choices = re.findall(r"^  \{([a-z,-]+)\}", text, flags=re.MULTILINE)
    return set(options).union(*(choice.split(",") for choice in choices))


def shim_words(command):
    """Return the options and the subcommands of a shim. Those that it parses itself are in its description."""
    words = set(re.findall(r"--\w[\w-]*", command.help))
    for parameter in command.params:
        words.update(parameter.opts if isinstance(parameter, click.Option) else getattr(parameter.type, "choices", ()))
    for name, subcommand in getattr(command, "commands", {}).items():
        words |= {name} | shim_words(subcommand)
    return words


@pytest.mark.parametrize("tool", [name for name in SHIMS if not name.startswith("zookeeper")])
def test_the_manual_lists_exactly_what_a_shim_lacks(tool):
    own = shim_words(pkgutil.resolve_name(SHIMS[tool]))
    real = real_words(tool)
    for subcommand in [word for word in real & own if not word.startswith("-")]:
        real |= real_words(tool, subcommand)
    section = GUIDE.read_text(encoding="utf-8").partition("## Missing options")[2]
    row = section.partition(f"| `{tool}` |")[2].partition("\n")[0]
    assert set(re.findall(r"`(.+?)`", row)) == real - own - {"--help", "--version"}
