"""`kraft apply`: plans, asks, and runs the steps that it has shown."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import click

from cli.access.acl import notice_control
from cli.access.schedule_owners import warn_of_stranded_schedules
from cli.applying.acls import AclPlanner
from cli.applying.files import read_files
from cli.applying.groups import plan_groups
from cli.applying.plan import Plan, Planning, Right, Step, judged
from cli.applying.quotas import plan_quotas
from cli.applying.subjects import SubjectPlanner
from cli.applying.topics import TopicPlanner
from cli.applying.wanted import Wanted
from cli.changes.questions import confirm_unchanged, name_cluster
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.partial_results import CONTROLLER, check_complete, unanswered_in
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count, print_document
from metadata.access.acls import Operation, ResourceType
from schemas.subjects import topic_of


@command(takes={"--export": ""})
@click.argument(
    "files", metavar="[FILE...]", nargs=-1, type=click.Path(path_type=Path, dir_okay=False, allow_dash=True)
)
@click.option("--dry-run", is_flag=True, help="Only print the plan. The exit code is 7 if the cluster differs.")
@click.option("--remove-denies", is_flag=True, help="Also remove a named user's denies that the files lack.")
@click.option("--export", "exports", is_flag=True, help="Print a file that describes the cluster as it is.")
def apply(*, files: tuple[Path, ...], dry_run: bool, remove_denies: bool, exports: bool) -> None:
    """Make a cluster's topics, group settings, ACLs, quotas and schemas match TOML files.

    \b
      kraft apply --export > kraft.toml        write a first file
      kraft apply kraft.toml                   show the plan, ask, and apply it
      kraft apply kraft.toml staging.toml      a later file overrides by key
      kraft apply kraft.toml --dry-run         exit code 7 if the cluster differs

    It changes only what the files name, and never deletes a topic, a subject or a user. Without a terminal, a step that
    can lose data, ends a protection or takes permissions away needs --yes. The plan marks such a step with "!".
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    if exports == bool(files):
        raise click.UsageError(
            "--export takes no FILE: it prints to stdout." if exports else "Name a FILE, or --export."
        )
    if exports:
        _export()
        return
    wanted = read_files(files)
    client = HttpClient.of_one_cluster(invocation)
    cluster = name_cluster(client)

    def read_plan() -> Plan:
        return make_plan(Planning(client, is_dry_run=dry_run), wanted, removes_denies=remove_denies)

    def ask(plan: Plan) -> None:
        if plan.steps:
            invocation.confirm("\n".join([*plan.lines(cluster), f"Apply {count(len(plan.steps), 'step')}?"]))

    asks = invocation.may_ask and not dry_run
    plan = confirm_unchanged(read_plan, ask) if asks else read_plan()
    is_shown = asks and plan.steps and sys.stdout.isatty()
    print_document(invocation, plan.document(), () if is_shown else plan.lines(cluster))
    if dry_run:
        raise click.exceptions.Exit(ExitCode.DIFFERS if plan.steps or plan.drift else ExitCode.OK)
    destructive_count = sum(step.is_destructive for step in plan.steps)
    if destructive_count and not (asks or invocation.assume_yes):
        problem = (
            f"{count(destructive_count, 'step')} would lose data, a protection or permissions, so nothing was changed"
        )
        raise Failure(f"{problem}: confirm with --yes")
    _run(plan.steps)
    _report(client, plan)


def make_plan(planning: Planning, wanted: Wanted, *, removes_denies: bool) -> Plan:
    """Compare the cluster with the files, and change nothing. Raise Failure with all reasons against the files."""
    cluster_id = _current_cluster_id(planning.client)
    if wanted.cluster_id is not None and wanted.cluster_id.value != cluster_id:
        text = f"the files are for another cluster, and {planning.client.server} belongs to {cluster_id}"
        planning.problems.add(wanted.cluster_id.place, text)
        planning.problems.check()
    acl_planner = AclPlanner(planning, wanted.users, removes_denies=removes_denies)
    acls = acl_planner.plan()
    quotas = plan_quotas(planning, wanted)
    topics = TopicPlanner(planning, wanted.topics).plan()
    groups = plan_groups(planning, wanted.groups)
    steps = [
        *quotas.changes,  # so that no user is let in before it has its limits
        *acls.additions,  # so that no new topic or subject is open before its denies exist
        *SubjectPlanner(planning, wanted).plan(),  # before a topic demands that its records have a schema
        *topics.creations,
        *groups,  # after a dead-letter queue exists, and before `retention.queue` relies on it
        *topics.changes,
        *acls.removals,
        *quotas.removals,
    ]
    acl_planner.check_own_rights([*_rights_to_plan(wanted), *(right for step in steps for right in step.needs)])
    planning.problems.check()
    return Plan(cluster_id, judged(planning.client, steps), sorted(planning.drift))


def _current_cluster_id(client: HttpClient) -> str:
    """Return the cluster's id. Raise Failure if the node has lost the controller, and so may show an outdated state."""
    cluster_id = client.api.list_clusters()["data"][0]["cluster_id"]
    check_complete(name for name in unanswered_in(client.api.list_brokers()) if name == CONTROLLER)
    return cluster_id


def _rights_to_plan(wanted: Wanted) -> Iterator[Right]:
    for name in wanted.topics:
        yield Right(Operation.DESCRIBE, ResourceType.TOPIC, name)
        yield Right(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, name)
    yield from (Right(Operation.DESCRIBE_CONFIGS, ResourceType.GROUP, name) for name in wanted.groups)
    yield from (Right(Operation.DESCRIBE, ResourceType.TOPIC, topic_of(name)) for name in wanted.subjects)


def _run(steps: Sequence[Step]) -> None:
    """Run the steps in their order, and stop at the first that fails, because later steps rely on earlier ones."""
    for done_count, step in enumerate(steps):
        progress = f"Applied {done_count:,} of {count(len(steps), 'step')}. Run the command again to apply the rest."
        try:
            step.run()
        except Failure as failure:
            raise Failure(f"{printable(step.title)}: {failure.message}\n{progress}", failure.exit_code) from None
        except KeyboardInterrupt:
            click.echo(progress, err=True)
            raise


def _report(client: HttpClient, plan: Plan) -> None:
    invocation = current()
    if plan.steps and not invocation.is_machine_readable:
        click.echo(f"Applied {count(len(plan.steps), 'step')}.")
    if plan.drift:
        invocation.notice(f"Warning: the cluster still differs from the files in {count(len(plan.drift), 'place')}.")
    if any(step.action in ("add_acls", "remove_acls") for step in plan.steps):
        warn_of_stranded_schedules(client)
        with suppress(RequestFailure):  # all steps have succeeded
            notice_control(invocation, client)


def _export() -> None:
    from cli.applying.export import Export  # noqa: PLC0415 - it imports the code of backups, which is slow

    invocation = current()
    client = HttpClient.of_one_cluster(invocation)
    export = Export(client, _current_cluster_id(client), sees_all=Planning(client, is_dry_run=True).is_unlimited)
    print_document(invocation, export.document, export.lines())
    for remark in export.remarks:
        invocation.notice(f"Warning: {remark}")
