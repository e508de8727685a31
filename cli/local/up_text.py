"""The output of `kraft up`: the nodes with their addresses, and commands to try."""

import os
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from cli.local import node_process
from cli.local.data_directory import ADMIN, HOST, LocalCluster, display_path, kafka_address
from cli.terminal.invocation import DEFAULT_DATA_DIRECTORY, Invocation
from cli.terminal.rendering import Column, Columns, count, nodes_text, print_document, table_lines

_COLUMNS: Final[Columns[Mapping[str, object]]] = (
    Column("NODE", lambda row: row["node_id"]),
    Column("HTTP", lambda row: row["http"]),
    Column("KAFKA", lambda row: row["kafka"]),
    Column("PEER", lambda row: row["peer"], wide=True),
    Column("PID", lambda row: row["pid"]),
)


def report(
    invocation: Invocation,
    cluster: LocalCluster,
    directory: Path,
    *,
    started: int,
    added: int,
    voters: Sequence[int] | None,
    seconds: float,
) -> None:
    """Print the nodes and, unless the output is JSON, commands to try next. `voters` is None if they are unknown."""
    nodes = [
        {
            "node_id": node.node_id,
            "http": node.http_url,
            "kafka": kafka_address(node),
            "peer": node.peer,
            "pid": node_process.running_pid(node),
        }
        for node in cluster.nodes
    ]
    from kraft_log.core.requests.session import CALLS  # noqa: PLC0415 - slow to import, and `kraft up` starts its nodes first

    console = cluster.nodes[0].http_url + CALLS.get_console().target
    document = {
        "cluster_id": cluster.cluster_id,
        "data_dir": str(cluster.directory),
        "console": console,
        "nodes": nodes,
        **({} if voters is None else {"voter_ids": voters}),
    }
    columns = [column for column in _COLUMNS if not column.wide or invocation.format == "wide"]
    rows = [[column.text(node) for column in columns] for node in nodes]
    lines = [
        _headline(cluster, started, added, seconds)
        + ("" if voters is None else f" Voters: {', '.join(map(str, voters))}."),
        "",
        *table_lines([column.heading for column in columns], rows, indent="  "),
        "",
        f"Console: {console}",
        f"Data and logs: {display_path(cluster.directory)}   Cluster: {cluster.cluster_id}",
    ]
    print_document(invocation, document, lines)
    if not invocation.is_machine_readable:
        if added:
            next_steps = _next_steps_after_adding(cluster, directory, added, voters)
        else:
            next_steps = _next_steps(cluster, directory)
        for line in next_steps:
            invocation.notice(line)


def _headline(cluster: LocalCluster, started: int, added: int, seconds: float) -> str:
    nodes = count(len(cluster.nodes), "node")
    if added:
        new = nodes_text([node.node_id for node in cluster.nodes[-added:]], verb=False)
        return f"Added {new} in {seconds:.1f} s; {nodes} in all."
    if started == 0:
        return f"{nodes} already running."
    if started < len(cluster.nodes):
        return f"Started {started} of {nodes} in {seconds:.1f} s; all are ready."
    return f"{nodes} ready in {seconds:.1f} s."


def _next_steps_after_adding(
    cluster: LocalCluster, directory: Path, added: int, voters: Sequence[int] | None
) -> list[str]:
    kraft, server, folder = _cluster_options(cluster, directory)
    server = "" if cluster.secure is not None else server
    ids = ",".join(str(node.node_id) for node in cluster.nodes)
    balance = f"  {kraft} partition balance{server}"
    if voters is not None and len(voters) > 1:
        return [
            "",
            f"Topics with the default replication factor are being copied to the new nodes: {kraft} status{folder}",
            "After that, to balance traffic and disk use across all nodes:",
            balance,
        ]
    first, *others = [node.node_id for node in cluster.nodes if node.is_voter]
    alone = [
        "",
        f"With node {first} as the only voter, its loss stops the cluster. For three voters, and three replicas:",
        f"  {kraft} up{' --add 1' if len(cluster.nodes) < 3 else ''} --voters 3{folder}",
    ]
    return [
        *([] if others else alone),
        "",
        f"The new {'node has' if added == 1 else 'nodes have'} no partitions yet. To balance the load:",
        balance,
        "Or, to spread one topic over all nodes:",
        f"  {kraft} partition move TOPIC --to {ids}{server}",
    ]


def _cluster_options(cluster: LocalCluster, directory: Path) -> tuple[str, str, str]:
    """Return the program's name, a `-b` option and a `--data-dir` option, for the commands that `up` suggests.

    Both options are empty for the cluster in the default folder.
    """
    is_default = str(directory) == DEFAULT_DATA_DIRECTORY
    server = "" if is_default else f" -b {HOST}:{cluster.nodes[0].http_port}"
    return _program_name(), server, "" if is_default else f" --data-dir {directory}"


def _next_steps(cluster: LocalCluster, directory: Path) -> list[str]:
    kraft, server, folder = _cluster_options(cluster, directory)
    if cluster.secure is not None:
        return _secure_next_steps(cluster, directory, kraft)
    return [
        "",
        "Try:",
        f"  {kraft} topic create events -p 6{server}",
        f"  echo hello | {kraft} produce events{server}",
        f"  {kraft} consume events --from-beginning -n 1{server}",
        "",
        f"Kafka clients: {','.join(list(filter(None, map(kafka_address, cluster.nodes)))[:3]) or 'no listener'}",
        f"Status: {kraft} status{folder}   Stop: {kraft} down{folder}",
    ]


def _secure_next_steps(cluster: LocalCluster, directory: Path, kraft: str) -> list[str]:
    is_default = str(directory) == DEFAULT_DATA_DIRECTORY
    return [
        "",
        f"Clients must log in. On this machine, {kraft} logs in as {ADMIN} automatically.",
        *([] if is_default else [f"  export KRAFT_DATA_DIR={shlex.quote(str(cluster.directory))}"]),
        f"  {kraft} topic create events -p 6",
        f"  {kraft} client-config --for java        # what an application needs; or librdkafka, python, curl",
        "",
        f"Password of {ADMIN}: {display_path(cluster.password_file)}",
        f"CA certificate for clients: {display_path(cluster.authority_file)}",
        "Browsers warn about the console until you import this CA certificate.",
        f"Status: {kraft} status   Stop: {kraft} down",
    ]


def _program_name() -> str:
    """`kraft` if the shell finds this program by name, otherwise the path that was used."""
    used = Path(sys.argv[0])
    found = shutil.which("kraft")
    if found is not None and os.path.realpath(found) == os.path.realpath(used):
        return "kraft"
    return display_path(used).removeprefix("./") if used.name == "kraft" else "kraft"
