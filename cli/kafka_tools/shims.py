"""`kraft shims`: Kafka's command names, for scripts and tutorials that use them.

The command writes a small script per name into a folder. It does so on demand, because each script contains the path of
the Python interpreter. The folder is not on PATH by default, because it would hide the tools of a real Kafka. A shim
translates its options into a `kraft` command and runs it, so the output and the exit code are those of that command.
"""

import importlib
import os
import shlex
import sys
from pathlib import Path
from typing import Final

import click

from cli.terminal.failure import ExitCode, Failure, NoRecordFailure
from cli.terminal.invocation import CONTEXT_SETTINGS, Invocation, current
from cli.terminal.strict_parsing import StrictCommand

SHIMS: Final = {
    "kafka-topics": "cli.kafka_tools.topics:kafka_topics",
    "kafka-console-producer": "cli.kafka_tools.console:kafka_console_producer",
    "kafka-console-consumer": "cli.kafka_tools.console:kafka_console_consumer",
    "kafka-consumer-groups": "cli.kafka_tools.groups:kafka_consumer_groups",
    "kafka-groups": "cli.kafka_tools.groups:kafka_groups",
    "kafka-configs": "cli.kafka_tools.configs:kafka_configs",
    "kafka-broker-api-versions": "cli.kafka_tools.health_checks:kafka_broker_api_versions",
    "kafka-cluster": "cli.kafka_tools.health_checks:kafka_cluster",
    "kafka-metadata-quorum": "cli.kafka_tools.health_checks:kafka_metadata_quorum",
    "kafka-storage": "cli.kafka_tools.storage:kafka_storage",
    "kafka-acls": "cli.kafka_tools.acls:kafka_acls",
    "kafka-server-start": "cli.kafka_tools.server:kafka_server_start",
    "kafka-server-stop": "cli.kafka_tools.server:kafka_server_stop",
    "zookeeper-server-start": "cli.kafka_tools.server:zookeeper_server_start",
    "zookeeper-server-stop": "cli.kafka_tools.server:zookeeper_server_start",
}
_SCRIPT: Final = """\
#!/bin/sh
# Written by `kraft shims`.
exec {python} -P -m kraft_bundle shims {name} "$@"
"""


@click.command(
    cls=StrictCommand,
    context_settings=CONTEXT_SETTINGS | {"ignore_unknown_options": True, "allow_interspersed_args": False},
)
@click.argument("name", required=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[ARGUMENTS...]")
def shims(*, name: str | None, arguments: tuple[str, ...]) -> None:
    """Print the folder with Kraft's versions of Kafka's tools, such as kafka-topics and kafka-topics.sh.

    \b
      export PATH="$(kraft shims):$PATH"
      kafka-topics --create --topic test --bootstrap-server localhost:9092
      kafka-console-producer --topic test --bootstrap-server localhost:9092
      kafka-console-consumer --topic test --bootstrap-server localhost:9092

    These scripts translate the options of Kafka's tools into kraft's own commands. With NAME, this command runs that
    tool directly.
    """  # noqa: D301 - click's mark for "keep these lines"
    if name is None:
        click.echo(write_shims())
        return
    if current().typed - {"assume_yes", "quiet"}:
        raise click.UsageError(f"A shim takes only the options of Kafka's tool, after {name}.")
    known = name.removesuffix(".sh")
    if known not in SHIMS:
        raise Failure(f"there is no shim {name}, only {', '.join(SHIMS)}", ExitCode.USAGE)
    run_shim(click.get_current_context().find_root().command, known, list(arguments))


def run_shim(root: click.Command, name: str, arguments: list[str]) -> None:
    """Run the Kafka tool `name`: translate its arguments into a `kraft` command, and let `root` run that command.

    A shim that has done all the work itself returns None instead of a command.
    """
    module, _, attribute = SHIMS[name].partition(":")
    shim: click.Command = getattr(importlib.import_module(module), attribute)  # noqa: TID251 - see scripts/named_imports.py
    with shim.make_context(name, arguments, obj=Invocation(only_warns=True)) as context:
        translated: list[str] | None = shim.invoke(context)
    if translated is None:
        return
    with root.make_context("kraft", translated, obj=Invocation(only_warns=True)) as context:
        try:
            root.invoke(context)
        except NoRecordFailure as ended:  # Kafka's console consumer exits with 0 after --timeout-ms
            click.echo(f"kraft: {ended.message}", err=True)


def write_shims() -> Path:
    """Write the scripts that are missing or outdated; returns their folder."""
    folder = _folder()
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for name in SHIMS:
            for path in (folder / name, folder / f"{name}.sh"):
                _write_script(path, _SCRIPT.format(python=shlex.quote(sys.executable), name=name))
    except OSError as error:
        raise Failure(f"{folder} can't be written: {error.strerror}", ExitCode.DENIED) from None
    return folder


def _folder() -> Path:
    """Return the shims' folder: in the virtual environment if that is writable, else in the user's data folder."""
    if sys.prefix != sys.base_prefix and os.access(sys.prefix, os.W_OK):
        return Path(sys.prefix, "share", "kraft", "shims")
    data = os.environ.get("XDG_DATA_HOME") or Path.home() / ".local" / "share"
    return Path(data, "kraft", "shims")


def _write_script(path: Path, text: str) -> None:
    """Replace the script atomically, since a shell may be running it."""
    if path.exists() and path.read_text(encoding="utf-8") == text and os.access(path, os.X_OK):
        return
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    temporary.write_text(text, encoding="utf-8")
    temporary.chmod(0o755)
    temporary.replace(path)
