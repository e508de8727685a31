"""`kraft init`: the files of a secure cluster on several machines, ready to be copied there."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import click

from cli.local.data_directory import LocalCluster, LocalNode, display_path
from cli.local.git_ignore import ignore_in_git
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.rendering import count, print_document
from cli.terminal.setting_units import parse_setting

FOLDER: Final = "kraft-hosts"
ANSWER_S: Final = 5.0
DIRECTORY_SETTINGS: Final = ("log.dirs", "metadata.log.dir")
"""The directory settings that `--set` may give here, although `kraft up` refuses them. All hosts get the same paths."""


@command(lacks="--bootstrap-server --command-config")
@click.option(
    *("--nodes", "hosts"),
    metavar="HOST,...",
    help="The names or addresses at which the machines reach each other.",
)
@click.option(
    "-o", "--output", default=FOLDER, metavar="FOLDER", help=f"Write the files into this folder.  [default: ./{FOLDER}]"
)
@click.option(
    *("--set", "settings"),
    type=parse_setting,
    metavar="KEY=VALUE",
    multiple=True,
    help="A setting for every node of a new cluster, such as log.dirs=/disk1/kraft,/disk2/kraft.",
)
@click.option(
    "--voters",
    type=click.Choice(["1", "3", "5"]),
    help="Maintain this many voters in the metadata quorum, as kraft quorum keep does.",
)
def init(*, hosts: str | None, output: str, voters: str | None, settings: tuple[str, ...]) -> None:
    """Write the files that install a secure cluster on several machines, one folder for each host.

    \b
      kraft init --nodes kafka1,kafka2,kafka3
      kraft init --nodes kafka1=10.0.0.1,kafka2=10.0.0.2   # names with addresses
      kraft init --nodes kafka4                     # later: one more host
      kraft init --nodes kafka2,kafka3 --voters 3   # later: from 1 host to 3
      kraft init                                    # later: renew certificates

    Each folder has the node's settings, its certificate, a systemd unit, and the script that installs them. The first
    1, 3 or 5 nodes vote in the metadata quorum. Clients must log in, as with kraft up --secure. The file
    client.properties has the credentials of admin.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    from cli.machines import host_folders  # noqa: PLC0415 - slow to import
    from cli.machines.host import parse_hosts  # noqa: PLC0415 - as above

    chosen = [] if hosts is None else parse_hosts(hosts)
    directory = Path(output)
    wanted = int(voters) if voters else None
    cluster = host_folders.read_hosts(directory)
    if cluster is None:
        if not chosen:
            raise click.UsageError("name the machines of the new cluster: --nodes kafka1,kafka2,kafka3")
        _check_settings(invocation, settings)
        cluster = host_folders.create(directory, chosen, settings, wanted)
        _report(invocation, cluster, added=cluster.nodes, renewed=())
        return
    if settings:
        raise Failure(
            f"--set is for a new cluster: write it to {display_path(directory)}/*/server.properties, and on each host "
            "to /etc/kraft/server.properties",
            ExitCode.CONFLICT,
        )
    ignore_in_git(directory)
    known = {node.host for node in cluster.nodes}
    new = [host for host in chosen if host.name not in known]
    timeout_s = invocation.timeout_s or ANSWER_S
    voters_now = host_folders.ask_voters(cluster, wanted, timeout_s=timeout_s) if new or wanted else None
    host_folders.forget_first_start(cluster)
    if host_folders.replace_lost_password(cluster):
        first = cluster.nodes[0]
        invocation.notice(
            f"kraft: client.properties was missing: admin gets a new password when you have copied "
            f"{display_path(first.directory)} to {first.host}, run install there, and restarted kraft"
        )
    host_folders.update_service_files(cluster)
    renewed = host_folders.renew(cluster, chosen)
    if new:
        cluster = host_folders.add(cluster, new, timeout_s=None if voters_now is None else timeout_s)
    if voters_now is not None:
        cluster = host_folders.with_all_contacts(cluster, voters_now)
    _report(invocation, cluster, added=[node for node in cluster.nodes if node.host not in known], renewed=renewed)


def _check_settings(invocation: Invocation, settings: Sequence[str]) -> None:
    from cli.local.formation import check_access_settings, check_settings  # noqa: PLC0415 - slow to import

    for setting in settings:
        key, _, value = setting.partition("=")
        if key.strip() in DIRECTORY_SETTINGS and not all(path.strip().startswith("/") for path in value.split(",")):
            raise Failure(f"--set {setting}: a path on the hosts, which begins with /", ExitCode.USAGE)
        if key.strip() in DIRECTORY_SETTINGS and " " in value.strip():
            raise Failure(f"--set {setting}: a path without blanks", ExitCode.USAGE)
    others = [setting for setting in settings if setting.partition("=")[0].strip() not in DIRECTORY_SETTINGS]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    for warning in check_settings(others, environment):
        invocation.notice(f"kraft: {warning}")
    check_access_settings(others, environment)


def _report(
    invocation: Invocation, cluster: LocalCluster, *, added: Sequence[LocalNode], renewed: Sequence[LocalNode]
) -> None:
    document: dict[str, Any] = {
        "cluster_id": cluster.cluster_id,
        "directory": str(cluster.directory),
        "nodes": [
            {
                "node_id": node.node_id,
                "host": node.host,
                "role": "voter" if node.is_voter else "observer",
                "directory": str(node.directory),
                "is_new": node in added,
                "is_renewed": node in renewed,
            }
            for node in cluster.nodes
        ],
    }
    print_document(invocation, document, _summary(cluster, added, renewed))
    if not (changed := [*added, *renewed]):
        return
    first = changed[0]
    address = f"[{first.host}]" if ":" in first.host else first.host
    others = f", and likewise for {', '.join(node.host for node in changed[1:])}" if changed[1:] else ""
    invocation.notice(f"\nNext, for {first.host}{others}:")
    package = " kraft_log-*.whl" if added else ""
    invocation.notice(f"  scp -r {display_path(first.directory)}{package} root@{address}:")
    if added:
        install = (
            """'python3 -m venv /opt/kraft && /opt/kraft/bin/pip install "$(ls ./kraft_log-*.whl)[protobuf,s3]"'"""
        )
        invocation.notice(f"  ssh root@{first.host} {install}")
    invocation.notice(f"  ssh root@{first.host} {first.directory.name}/install")


def _summary(cluster: LocalCluster, added: Sequence[LocalNode], renewed: Sequence[LocalNode]) -> list[str]:
    folder = display_path(cluster.directory)
    lines = []
    if renewed:
        lines.append(f"Renewed the certificates of {', '.join(node.host for node in renewed)} in {folder}.")
    if added:
        named = ", ".join(f"{node.host} (node {node.node_id})" for node in added)
        lines.append(f"Wrote {folder} for {count(len(added), 'host')}: {named}.")
    return lines or [f"{folder} has {count(len(cluster.nodes), 'host')}, and all certificates are valid for a year."]
