"""`kraft work`: run a task, a Python function or a command for each record of a queue."""

import contextlib
import math
import shutil
from collections.abc import Iterator
from functools import partial
from typing import Final

import click
from msgspec import structs

from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.completion import complete_groups, complete_topics
from cli.jobs.command_handler import CommandHandler
from cli.jobs.first_process import fork_if_first_process
from cli.jobs.function_environment import function_environment
from cli.jobs.function_process import Call, keep_process
from cli.jobs.health import Part
from cli.jobs.object_names import is_object_name
from cli.jobs.worker_pool import WorkerPool
from cli.jobs.worker_sessions import ClusterAccess, WorkerSession, access_of
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import KraftCommand, command, current, seconds
from kraft_log.core import vitals
from kraft_log.core.hosting.messages import HostOptions, Service
from kraft_log.core.queues.worker import WorkOrder
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run

SLOTS_MAX: Final = 256
PROCESSES_MAX: Final = 256
_OPTIONS_OF_JOBS: Final = ("time_limit_s", "processes_count", "jobs_max", "decode")
_COMMAND: str = "kraft.work.command"


class _WorkCommand(KraftCommand):
    """A command that keeps the arguments after `--` apart, because click would take them for further topics."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        ctx.meta[_COMMAND] = args[end + 1 :]
        return super().parse_args(ctx, args[:end])

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        options = super().collect_usage_pieces(ctx)[0]
        return [
            options,
            "(--tasks MODULE:QUEUE [TOPIC...] | TOPIC... -g GROUP (--call MODULE:FUNCTION | -- COMMAND...))",
        ]


@command(cls=_WorkCommand)
@click.argument("topics", metavar="TOPIC...", nargs=-1, shell_complete=complete_topics)
@click.option(
    *("-g", "--group", "group_id"),
    metavar="GROUP",
    shell_complete=complete_groups,
    help="The queue (share group) whose jobs to run.",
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
@click.option(
    "--time-limit",
    "time_limit_s",
    type=seconds,
    metavar="DURATION",
    help="Stop a job that runs longer, such as 90s or 5m, and count a failed delivery.  [default: no limit]",
)
@click.option(
    "--stop-timeout",
    "stop_timeout_s",
    type=seconds,
    metavar="DURATION",
    help="Act as at a second signal if jobs still run this long after the first.  [default: no limit]",
)
@click.option(
    *("--tasks", "queue"),
    metavar="MODULE:QUEUE",
    help="Declare this kraft_log.tasks.Queue, and run its tasks. A worker runs only one queue.",
)
@click.option("--call", "function", metavar="MODULE:FUNCTION", help="Call this Python function instead of a command.")
@click.option(
    "--decode",
    is_flag=True,
    help="Give the function or command JSON for each key and value that was written with a schema.",
)
@click.option(
    "--outbox",
    metavar="MODULE:OUTBOX",
    help="Run the relay of this kraft_log.outbox.Outbox in a further process, alone or beside the jobs.",
)
@click.option(
    "--inbox",
    metavar="MODULE:INBOX",
    help="Run this kraft_log.inbox.Inbox in a further process, alone or beside a relay and the jobs.",
)
@click.option(
    "--processes",
    "processes_count",
    type=click.IntRange(1, PROCESSES_MAX),
    metavar="N",
    help="With --tasks or --call, use N processes, each of which runs up to -j jobs at a time.  [default: 1]",
)
@click.option(
    "--max-jobs",
    "jobs_max",
    type=click.IntRange(1),
    metavar="N",
    help="With --tasks or --call, replace a process after N jobs, to free leaked memory.  [default: never]",
)
@click.option(
    "--accept-late",
    is_flag=True,
    help="With --tasks or --call, a job is done if its function returns, even after the time limit.",
)
@click.option(
    "--http",
    "http_address",
    metavar="ADDRESS",
    help="Serve /healthz, /readyz and /metrics at HOST:PORT, at :PORT on all addresses, or at PORT on 127.0.0.1.",
)
def work(
    *,
    topics: tuple[str, ...],
    group_id: str | None,
    queue: str | None,
    slots: int,
    drain: bool,
    time_limit_s: float | None,
    stop_timeout_s: float | None,
    function: str | None,
    decode: bool,
    outbox: str | None,
    inbox: str | None,
    processes_count: int | None,
    jobs_max: int | None,
    accept_late: bool,
    http_address: str | None,
) -> None:
    """Run a queue's worker: a task, a function or a command for each job. Each job goes to one worker of the group.

    \b
      kraft work --tasks app.tasks:mails -j 8
      kraft work --tasks app.tasks:shop shop.images
      kraft work --tasks app.tasks:mails --outbox app.db:outbox
      kraft work --inbox app.billing:inbox --outbox app.db:outbox
      kraft work mails -g senders -j 4 -- ./send-mail
      kraft work mails -g senders --drain --time-limit 5m -- ./send-mail
      kraft work photos -g resizers --processes 4 --call app.photos:resize

    \b
    The command gets the record's value on stdin, the worker's environment, and
      KRAFT_TOPIC  KRAFT_PARTITION  KRAFT_OFFSET  KRAFT_DELIVERY_COUNT
      KRAFT_TIMESTAMP  the record's time, in ms since 1970
      KRAFT_KEY        unset without a key, or if it is too long or has a NUL
      KRAFT_HEADERS    as JSON; unset if that is too long
      KRAFT_RUN_ID     marks the processes of this run of the command

    \b
    The command's exit code decides the job's outcome
      0        it is done
      65       send it to the dead-letter queue, the topic dlq.GROUP
      other    retry after 1 s, 10 s, 1 min and 5 min, then as with 65

    To choose the retry delay, the command prints a line such as KRAFT_DELAY_S=90 to stderr before it fails.

    A dead letter has the exit code and the last line of stderr as its reason. kraft group retry lists and retries dead
    letters.

    A new group begins with the oldest record. kraft group config changes that and the delays. A job runs again if its
    worker dies. If the cluster becomes unavailable, the worker waits for it, up to --timeout if given.
    Without --timeout and --drain, a running worker also waits for a permission or a topic that it has lost.

    SIGTERM, SIGHUP or Ctrl-C lets the running jobs finish. Another signal, at least 1 s later, kills them and returns
    them to the queue. When a command fails or is killed, all processes that it has started are killed too.

    With --call, a Python process imports the module from the working directory, and calls the function with each
    kraft_log.Job. The function may be blocking or async. If it returns, the job is done. If it raises kraft_log.Reject,
    the job becomes a dead letter. Any other exception causes a retry, with the exception's text as the reason. A
    process that crashes is replaced. With -j 1, the function runs in the thread that has imported it.

    With --tasks, the queue names its topics and its group, and each job calls a task as --call would. The module must
    import all the queue's tasks. Name some of the queue's topics to run only their jobs. Each delivery is logged, as
    JSON with --format json.

    At the time limit, an async function is cancelled. If a function still runs 3 s later, a new process takes the next
    jobs. The old process finishes its other jobs, and is then killed.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    arguments = click.get_current_context().meta[_COMMAND]
    named_topics = topics
    has_jobs = bool(topics or arguments) or any(given is not None for given in (queue, group_id, function))
    named_services: dict[Service, str | None] = {"outbox": outbox, "inbox": inbox}
    services = {service: name for service, name in named_services.items() if name is not None}
    _check_services(services, has_jobs=has_jobs, drain=drain)
    if services and not has_jobs:
        # The pool needs an order, but starts no worker.
        topics = tuple(services.values())
        group_id = topics[0]
    elif queue is not None:
        _check_queue(queue, is_alone=not arguments and group_id is None and function is None, decode=decode)
        function = queue
        # `WorkerPool.declare` sets the real topics and group.
        topics = (queue,)
        group_id = queue
    elif not topics or group_id is None:
        missing = "option '-g' / '--group'" if topics else "argument 'TOPIC...'"
        raise click.UsageError(f"Missing {missing}. For a queue of tasks, use --tasks MODULE:QUEUE instead.")
    elif function is not None:
        _check_function(function, arguments)
    else:
        _check_command(arguments, processes_count, jobs_max)
    if accept_late and (function is None or time_limit_s is None):
        raise click.UsageError("--accept-late needs --time-limit, and --tasks or --call. A command ends at its limit.")
    if arguments and shutil.which(arguments[0]) is None:
        raise Failure(f"{arguments[0]}: there is no such command, or it is not executable", ExitCode.NOT_FOUND)
    address = None if http_address is None else _health_address(http_address)
    fork_if_first_process()
    client = HttpClient.of(invocation)
    add_nodes(invocation, client, brokers := list_brokers(client))
    client.close()  # it has reported a wrong address or login with advice, and the workers have their own connections
    order = WorkOrder(topics, group_id, slots, drain, schema=decode, time_limit_s=time_limit_s, accept_late=accept_late)
    order = structs.replace(order, outlasts_refusals=not drain and invocation.timeout_s is None)
    access = access_of(client, brokers[0]["cluster_id"] if brokers else None, invocation.timeout_s)
    pool = WorkerPool(invocation, access, order, stop_timeout_s=stop_timeout_s or math.inf)
    environment = function_environment(invocation, lambda: access.settings.servers)
    options = HostOptions(
        runs_tasks=queue is not None,
        slots_count=slots,
        accepts_late=accept_late,
        is_quiet=invocation.quiet,
        prints_json=invocation.is_machine_readable,
        topics=named_topics,
        group=group_id,
    )
    tasks: list[partial[None]] = []
    worker = Part("worker", function or group_id)
    if has_jobs:
        pool.health.add(worker, has_database=False)
    if function is not None:
        call = Call(function, environment, options, jobs_max, worker)
        tasks += [partial(keep_process, pool, call)] * (processes_count or 1)
    elif has_jobs:
        tasks.append(partial(pool.work, CommandHandler(pool, arguments)))
    service_options = structs.replace(
        options, runs_tasks=False, drains_service=drain, reports_vitals=address is not None
    )
    tasks += [_service_task(pool, service, name, environment, service_options) for service, name in services.items()]
    with _watched(pool, access, address, worker if has_jobs else None):
        pool.run(tasks)


def _service_task(
    pool: WorkerPool, service: Service, name: str, environment: dict[bytes, bytes], options: HostOptions
) -> partial[None]:
    """Watch the health of a relay or an inbox, and return the task that keeps its process running."""
    pool.health.add(part := Part("relay" if service == "outbox" else service, name), has_database=True)
    own_options = structs.replace(options, service=service)
    return partial(keep_process, pool, Call(name, environment, own_options, None, part))


def _health_address(text: str) -> tuple[str, int]:
    """Parse `PORT`, which means 127.0.0.1, `HOST:PORT`, or `:PORT` for all addresses."""
    host, colon, port = text.rpartition(":")
    if not (port.isascii() and port.isdecimal() and len(port) <= 5 and int(port) <= 65535) or "/" in host:
        raise click.UsageError(f"--http {text}: expected PORT, HOST:PORT or :PORT, such as 127.0.0.1:9100.")
    return host.strip("[]") if colon else "127.0.0.1", int(port)


@contextlib.contextmanager
def _watched(
    pool: WorkerPool, access: ClusterAccess, address: tuple[str, int] | None, worker: Part | None
) -> Iterator[None]:
    """Serve the pool's health at the address, if there is one. The worker's requests are those of this process."""
    if address is None:
        yield
        return
    from cli.jobs.health_server import serving  # noqa: PLC0415 - slow to import

    session = WorkerSession(access)
    if worker is not None:
        vitals.listeners.append(partial(pool.health.note, worker))

    def ask_cluster() -> None:
        run(session.ask(CALLS.list_clusters(), timeout_s=vitals.PROBE_INTERVAL_S))

    with serving(pool.health, address) as port, vitals.probing(None, ask_cluster):
        pool.notices.print(f"serving /healthz, /readyz and /metrics at port {port}")
        yield


def _check_command(arguments: list[str], processes_count: int | None, jobs_max: int | None) -> None:
    if not arguments:
        raise click.UsageError("Name the command after --, as in: kraft work mails -g senders -- ./send-mail")
    if processes_count is not None:
        raise click.UsageError("--processes needs --tasks or --call. Each run of a command is a process: use -j.")
    if jobs_max is not None:
        raise click.UsageError("--max-jobs needs --tasks or --call. Each run of a command is a new process already.")


def _check_queue(queue: str, *, is_alone: bool, decode: bool) -> None:
    if decode:
        raise click.UsageError("--decode needs --call or a command. The jobs of tasks are written without a schema.")
    if not is_alone:
        raise click.UsageError("--tasks takes no -g, --call or command, because the queue has them all.")
    if not is_object_name(queue):
        raise click.UsageError(f"--tasks {queue}: expected module:queue, such as app.tasks:mails for app/tasks.py.")


def _check_services(services: dict[Service, str], *, has_jobs: bool, drain: bool) -> None:
    values = click.get_current_context().params
    for service, name in services.items():
        if not is_object_name(name):
            example = f"app.db:{service} for app/db.py"
            raise click.UsageError(f"--{service} {name}: expected module:{service}, such as {example}.")
        if drain and (has_jobs or len(services) > 1):
            raise click.UsageError(
                f"--drain waits for one thing at a time. Drain --{service} alone, and then the rest."
            )
        if not has_jobs and (values["slots"] > 1 or any(values[option] for option in _OPTIONS_OF_JOBS)):
            raise click.UsageError(
                f"--{service} alone runs no jobs. Add --tasks MODULE:QUEUE, or leave out the options for jobs."
            )


def _check_function(function: str, arguments: list[str]) -> None:
    if arguments:
        raise click.UsageError("Give --call or a command after --, not both.")
    if not is_object_name(function):
        raise click.UsageError(f"--call {function}: expected module:function, such as app.mail:send for app/mail.py.")
