"""`kraft node`: replaces this process by one node, so that systemd or a container supervises the node itself."""

import os
from dataclasses import replace
from pathlib import Path

import click

from cli.local import node_process
from cli.local.data_directory import LocalNode, read_cluster
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.setting_units import parse_setting

META_PROPERTIES = "meta.properties"
COMMANDS = {
    "certificate": (
        "cli.membership.node_certificate:certificate",
        "Write the file with which a node joins a secure cluster.",
    )
}


# Without the shared options, since --format has another meaning here.
@click.group(
    cls=LazyGroup,
    lazy=COMMANDS,
    has_shared_options=False,
    invoke_without_command=True,
    subcommand_metavar="[COMMAND]",
)
@click.pass_context
@click.option(
    *("-c", "--config", "config_file"),
    type=click.Path(dir_okay=False),
    metavar="FILE",
    help="The node's configuration file: server.properties or node.toml.  "
    "[default: run as node 1 with the default ports]",
)
@click.option(
    *("--set", "settings"),
    type=parse_setting,
    metavar="KEY=VALUE",
    multiple=True,
    help="Override a setting. May be repeated.",
)
@click.option("--format", "format_directory", is_flag=True, help="Format an empty data directory first.")
@click.option(
    *("--join", "servers"),
    metavar="HOST:PORT[,...]",
    help="Join a running cluster. Give its HTTP listeners, or for a secure cluster the file that kraft node "
    "certificate has written.",
)
@click.option("--insecure-listeners", is_flag=True, help="Let other machines connect without authentication or TLS.")
def node(
    context: click.Context,
    *,
    config_file: str | None,
    settings: tuple[str, ...],
    format_directory: bool,
    servers: str | None,
    insecure_listeners: bool,
) -> None:
    """Run one node in the foreground until SIGTERM or Ctrl-C.

    With --join, the node asks the cluster for its id, voters, defaults and access settings, and saves them in FILE. A
    new FILE also gets a node.id (unless --set has one), and listeners on the address from which this machine reaches
    the cluster. The node formats an empty data directory, and refuses a directory of another cluster. Later starts need
    no --join.

    \b
    A setting comes from the first of these sources that has it:
      --set key=value
      the environment: KAFKA_NUM_PARTITIONS for num.partitions
      the file: Kafka's properties, or TOML
      the default
    """  # noqa: D301 - click's mark for "keep these lines"
    if context.invoked_subcommand is not None:
        if any(context.params.values()):
            raise click.UsageError(f"The options of {context.invoked_subcommand} come after it.")
        return
    arguments: list[str] = []
    if servers is not None:
        invocation = replace(context.find_root().obj or Invocation(), bootstrap_servers=servers)
        if (left := _join(invocation, config_file, settings, insecure=insecure_listeners)) is None:
            return
        settings = left
        format_directory = True
    if config_file is not None:
        path = Path(config_file).absolute()
        if not path.exists():
            raise Failure(f"{config_file}: no such configuration file", ExitCode.NOT_FOUND)
        arguments += ["-c", str(path)]
        _write_pid(path)
    for setting in settings:
        arguments += ["--set", setting]
    if format_directory:
        arguments.append("--format-directory")
    if insecure_listeners:
        arguments.append("--insecure-listeners")
    program = node_process.node_command(arguments)
    os.execv(program[0], program)  # noqa: S606 - no shell is the point


def _join(
    invocation: Invocation, config_file: str | None, settings: tuple[str, ...], *, insecure: bool
) -> tuple[str, ...] | None:
    """Write the node's configuration for `--join`, and return the `--set` settings that the node must still be given.

    Return None if no node must be started, because the join file has only renewed the certificate of an existing node.
    """
    if config_file is None:
        raise click.UsageError("--join writes to the node's configuration file: name it with -c.")
    path = Path(config_file).absolute()
    is_new = not path.exists()
    if (file := Path(str(invocation.bootstrap_servers))).is_file():
        from cli.membership.node_file import unpack_node_file  # noqa: PLC0415 - slow to import

        must_restart = unpack_node_file(file, path, settings)
        if not is_new and (path.parent / META_PROPERTIES).exists():
            text = "the cluster has new addresses: restart the node" if must_restart else "a running node uses it soon"
            click.echo(f"kraft node: renewed the certificate of {path}; {text}", err=True)
            return None
        return settings
    from cli.membership.join import prepare  # noqa: PLC0415 - slow to import

    allowed = ["insecure.listeners=true"] if insecure else []
    for line in prepare(path, invocation, [*settings, *allowed]):
        click.echo(f"kraft node: {line}", err=True)
    return () if is_new else settings


def _write_pid(config_file: Path) -> None:
    """Write the pid file of a local cluster's node, for `kraft status` and `kraft down`."""
    cluster = read_cluster(config_file.parent.parent)
    if cluster is None:
        return
    for candidate in cluster.nodes:
        if candidate.config_file.resolve() == config_file.resolve():
            _refuse_running(candidate)
            # The node will replace this process through `execv`, so it keeps this pid.
            node_process.write_pid(candidate, os.getpid())


def _refuse_running(candidate: LocalNode) -> None:
    if (pid := node_process.running_pid(candidate)) is not None and pid != os.getpid():
        raise Failure(f"node {candidate.node_id} is already running (pid {pid})", ExitCode.CONFLICT)
