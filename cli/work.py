"""`kraft work`: run a command or a Python function for each record of a queue."""

import shutil

import click

from cli.client.completion import complete_groups, complete_topics
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.jobs.function_call import become_worker
from cli.jobs.worker import SLOTS_MAX, Worker
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import KraftCommand, command, current

_COMMAND: str = "kraft.work.command"


class _WorkCommand(KraftCommand):
    """A command that keeps the arguments after `--` apart, because click would take them for further topics."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        ctx.meta[_COMMAND] = args[end + 1 :]
        return super().parse_args(ctx, args[:end])

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "-g GROUP (--call MODULE:FUNCTION | -- COMMAND [ARGUMENT...])"]


@command(cls=_WorkCommand)
@click.argument("topics", metavar="TOPIC...", nargs=-1, required=True, shell_complete=complete_topics)
@click.option(
    *("-g", "--group", "group_id"),
    metavar="GROUP",
    required=True,
    shell_complete=complete_groups,
    help="The share group (queue) to work for. All workers of a group share its jobs.",
)
@click.option(
    *("-j", "--jobs", "slots"),
    type=click.IntRange(1, SLOTS_MAX),
    default=1,
    metavar="N",
    help="Run up to N jobs at a time.  [default: 1]",
)
@click.option(
    "--drain",
    is_flag=True,
    help="Exit when the group has finished all jobs of these topics, instead of waiting for more.",
)
@click.option("--call", "function", metavar="MODULE:FUNCTION", help="Call this Python function instead of a command.")
def work(*, topics: tuple[str, ...], group_id: str, slots: int, drain: bool, function: str | None) -> None:
    """Run a command or a function for each record of the topics. Each record goes to one worker of the group.

    \b
      kraft work mails -g senders -j 4 -- ./send-mail
      kraft work mails -g senders --drain -- ./send-mail
      kraft work mails -g senders -j 4 --call app.mail:send

    \b
    The command gets the record's value on its standard input, and
      KRAFT_TOPIC  KRAFT_PARTITION  KRAFT_OFFSET  KRAFT_DELIVERY_COUNT
      KRAFT_KEY      unset without a key, or if it is too long or has a NUL
      KRAFT_HEADERS  as JSON; unset if that is too long
      KRAFT_RUN_ID   marks the processes of this run of the command

    \b
    Its exit code says what becomes of the job
      0        it is done
      65       it goes to the dead letters in the topic dlq.GROUP
      another  it runs again after 1 s, 10 s, 1 min and 5 min, then as with 65

    A dead letter has the exit code and the last line of standard error as its reason. kraft group retry lists dead
    letters and tries them again.

    A new group begins with the oldest record. kraft group config changes that and the delays. A job may run for any
    length of time, and runs again if its worker dies. If the cluster becomes unavailable, the worker waits for it
    without limit, or for as long as --timeout says.

    SIGTERM or Ctrl-C lets the running jobs finish, and a second signal ends them. When a job fails or is ended, all
    processes that it has started are ended too.

    With --call, a single Python interpreter imports the module from the working directory, and calls the function with
    each kraft_log.Job. The function may be blocking or async. If it returns, the job is done. If it raises
    kraft_log.Reject, the job becomes a dead letter. After any other exception the job runs again, and the exception's
    text is kept as the reason.

    If the worker loses the lock of a job, it cancels an async function. A blocking function can't be stopped, so it
    goes on while another worker may run the same job.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation, arguments = current(), click.get_current_context().meta[_COMMAND]
    if function is not None:
        _check_function(function, arguments)
    elif not arguments:
        raise click.UsageError("Name the command after --, as in: kraft work mails -g senders -- ./send-mail")
    if not group_id:
        raise click.UsageError("-g is empty: name the group.")
    if arguments and shutil.which(arguments[0]) is None:
        raise Failure(f"{arguments[0]}: there is no such command, or it is not executable", ExitCode.NOT_FOUND)
    client, names = HttpClient.of(invocation), list(dict.fromkeys(topics))
    add_nodes(invocation, client)
    if function is not None:
        become_worker(invocation, client, function, names, group_id, slots=slots, drains=drain)
    Worker(invocation, client, group_id, names, arguments, slots=slots).run(drains=drain)


def _check_function(function: str, arguments: list[str]) -> None:
    if arguments:
        raise click.UsageError("Give --call or a command after --, not both.")
    module, _, path = function.partition(":")
    if not all(name.isidentifier() for name in (*module.split("."), *path.split("."))) or module.endswith(".py"):
        raise click.UsageError(f"--call {function}: expected module:function, such as app.mail:send for app/mail.py.")
