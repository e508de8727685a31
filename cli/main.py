"""The root command, and the exit code for each way in which a command can end.

Invariant: click is the only library that this module imports, so that `kraft --help` is fast.
"""

import os
import sys

import click

from cli.terminal.failure import ExitCode, Failure
from cli.terminal.installation import KEY, Installation, installation
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import open_missing, outlet
from kraft_log.core.release import VERSION

COMMANDS = {
    "up": ("cli.up:up", "Start a cluster on this machine, or restart stopped nodes."),
    "status": ("cli.diagnosis.status:status", "Show cluster health, nodes and leaders."),
    "top": ("cli.monitor.top:top", "Watch traffic, lag and health of the cluster."),
    "open": ("cli.open:open_console", "Open the console in a browser."),
    "down": ("cli.down:down", "Stop the nodes; their data stays on disk."),
    "purge": ("cli.purge:purge", "Delete a stopped cluster with all its data."),
    "init": ("cli.machines.init:init", "Write the files that install a cluster on several machines."),
    "doctor": ("cli.diagnosis.doctor:doctor", "Find what is wrong with nodes, machines and network."),
    "node": ("cli.membership.node:node", "Run one node in the foreground."),
    "topic": ("cli.topic:topic", "Create, list, describe, configure and delete topics."),
    "produce": ("cli.produce:produce", "Write lines from stdin to a topic."),
    "consume": ("cli.consume:consume", "Print the records of topics."),
    "work": ("cli.jobs.work:work", "Run a command or a function for each job of a queue."),
    "schedule": ("cli.schedule:schedule", "Create, list, show and cancel records for later."),
    "schema": ("cli.schemas.commands:schema", "Register, check and list schemas."),
    "group": ("cli.group:group", "List, describe, configure, seek and delete groups."),
    "transaction": ("cli.transaction:transaction", "List, describe and abort transactions."),
    "backup": ("cli.copying.backup:backup", "Copy a running cluster to a folder or to S3."),
    "restore": ("cli.copying.restore:restore", "Restore a backup, or some of its topics."),
    "mirror": ("cli.mirroring.commands:mirror", "Copy a running Kafka cluster, and keep every offset."),
    "partition": ("cli.partitions.commands:partition", "List and move partitions, and transfer their leaders."),
    "broker": ("cli.broker:broker", "List, drain and remove brokers."),
    "quorum": ("cli.quorum:quorum", "Show, change and recover the metadata quorum."),
    "user": ("cli.access.user:user", "Create, list and delete the users who may log in."),
    "acl": ("cli.access.acl:acl_group", "Grant, revoke and check the rights of users."),
    "quota": ("cli.access.quota:quota", "Limit the traffic of users, applications and addresses."),
    "client-config": ("cli.client_config:client_config", "Print the settings that an application needs to connect."),
    "cluster": ("cli.cluster:cluster", "Complete an upgrade, or confirm that data directories moved."),
    "log": ("cli.log:log", "Inspect partition files on disk."),
    "shims": ("cli.kafka_tools.shims:shims", "Provide stand-ins for Kafka's tools, such as kafka-topics."),
}
EPILOG = """\b
A first cluster:
  kraft up -n 3
  kraft topic create events -p 6
  echo hello | kraft produce events
  kraft consume events --from-beginning -n 1

Exit codes: 1 failure, 2 usage, 3 not found, 4 exists already, 5 unavailable, 6 denied, 130 interrupted."""


def _print_version(context: click.Context, _: click.Parameter, is_wanted: bool) -> None:  # noqa: FBT001 - click's
    """Print the version, and whether nodes run compiled modules."""
    if not is_wanted or context.resilient_parsing:
        return
    click.echo(f"kraft {VERSION} ({installation().compiled_state()})")
    context.exit()


@click.group(
    name="kraft",
    cls=LazyGroup,
    lazy=COMMANDS,
    epilog=EPILOG,
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_print_version,
    help="Show the version and exit.",
)
def root() -> None:
    """A message log that needs no other service: topics, partitions and a Raft quorum for their metadata."""


def main(installed: Installation) -> None:
    """Run the command line and leave the process with its exit code."""
    if "_KRAFT_COMPLETE" in os.environ:
        root.main(prog_name="kraft")  # a shell asks for completions; click answers and exits
    sys.exit(run(sys.argv[1:], installed))


def run(arguments: list[str], installed: Installation | None = None) -> int:
    """Run one command and return its exit code."""
    open_missing()
    with outlet("stderr", is_needed=False), outlet("stdout", is_needed=True):
        try:
            # Run the group by hand, because click's `root.main` would treat a closed pipe as a failure.
            with click.Context(root, info_name="kraft", **root.context_settings) as context:
                context.meta[KEY] = installed
                root.parse_args(context, list(arguments))
                root.invoke(context)
            sys.stdout.flush()
        except click.exceptions.Exit as done:  # --help
            return done.exit_code
        except (Failure, click.ClickException, click.Abort, KeyboardInterrupt, OSError) as error:
            return _report_error(error)
        return ExitCode.OK


def _report_error(error: BaseException) -> ExitCode:
    code, message = ExitCode.FAILURE, ""
    match error:
        case Failure():
            code, message = error.exit_code, error.message
        case click.UsageError():
            error.show()
            code = ExitCode.USAGE
        case click.ClickException():
            message = error.format_message()
        case BrokenPipeError():  # the reader has left, as in `kraft ... | head`
            code = ExitCode.OK
        case PermissionError():
            code, message = ExitCode.DENIED, _os_error_text(error)
        case OSError():
            message = _os_error_text(error)
        case _:
            code = ExitCode.INTERRUPTED
    if message:
        click.echo(f"kraft: {message}", err=True)
    return code


def _os_error_text(error: OSError) -> str:
    where = f"{error.filename}: " if error.filename else ""
    return where + (error.strerror or str(error) or type(error).__name__)
