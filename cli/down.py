"""`kraft down`: stop nodes, and kill those that do not stop in time."""

import time
from collections.abc import Sequence
from pathlib import Path

import click

from cli.local import node_process
from cli.local.data_directory import (
    LocalCluster,
    LocalNode,
    display_path,
    exclusive,
    nodes_of,
    read_cluster,
    require_cluster,
)
from cli.terminal.advice import STOP
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current, data_directory_option
from cli.terminal.rendering import count, nodes_text, print_document

TIMEOUT_S = 30.0


@command(argument_advice=STOP, lacks="--bootstrap-server", needs={"--throttle": "--remove"})
@data_directory_option
@click.option("--node", "node_ids", type=int, multiple=True, metavar="ID", help="Stop this node only; may be repeated.")
@click.option(
    "--remove",
    is_flag=True,
    help="With --node, remove the node from the cluster permanently.",
)
@click.option(
    "--throttle", metavar="RATE", help="With --remove, limit how fast each broker copies replicas, such as 50MB/s."
)
def down(data_directory: str, node_ids: tuple[int, ...], throttle: str | None, *, remove: bool) -> None:
    """Stop the nodes of the cluster on this machine, and keep their data.

    Nodes get SIGTERM and finish their work. A node that still runs after --timeout (30 s) is killed, which loses no
    acknowledged record.

    --node 4 --remove decommissions a node. The command reassigns the node's partitions and its vote while clients keep
    working. Then it stops the node, unregisters it and deletes its folder.
    """
    invocation = current()
    began_s = time.monotonic()
    if remove and not node_ids:
        raise click.UsageError("--remove needs a node: --node 4 --remove.")
    options = [word for node_id in node_ids for word in ("--node", str(node_id))]
    options += (["--remove"] if remove else []) + (["--throttle", throttle] if throttle else [])
    cluster = _cluster_to_stop(invocation, Path(data_directory), options)
    if remove:
        _remove(invocation, cluster, nodes_of(cluster, node_ids), throttle)
        return
    with exclusive(cluster.directory):
        timeout_s = invocation.timeout_s or TIMEOUT_S
        wanted = nodes_of(cluster, node_ids)
        stopped = list[LocalNode]()
        killed = list[LocalNode]()
        for is_voter in (False, True):  # observers first: they need the quorum to sign off
            nodes = [node for node in wanted if node.is_voter is is_voter]
            gone, forced = node_process.stop(nodes, timeout_s=timeout_s)
            stopped += gone
            killed += forced
    seconds = time.monotonic() - began_s
    if killed:
        invocation.notice(
            f"kraft: killed {nodes_text(_ids(killed), verb=False)} after {timeout_s:g} s; acknowledged records are safe"
        )
    still = [node for node in wanted if node_process.running_pid(node) is not None]
    if still:
        raise Failure(f"{nodes_text(_ids(still))} still running", ExitCode.UNAVAILABLE)
    document = {"stopped": [node.node_id for node in stopped], "killed": [node.node_id for node in killed]}
    stopped_text = f"Stopped {count(len(stopped) + len(killed), 'node')} in {seconds:.1f} s."
    print_document(invocation, document, [stopped_text if stopped or killed else "No node was running."])


def _cluster_to_stop(invocation: Invocation, directory: Path, options: Sequence[str]) -> LocalCluster:
    """Return the cluster in this folder. Without one, raise a Failure that says where a running cluster has its folder.

    That cluster is never stopped unasked, because it may belong to another project. The suggested command keeps
    `options`, so that a user who wanted to stop one node does not stop all.
    """
    if invocation.data_directory is not None:
        return require_cluster(directory)
    if (cluster := read_cluster(directory)) is not None:
        return cluster
    from cli.down_advice import advice_to_stop  # noqa: PLC0415 - slow to import

    if advice := advice_to_stop(invocation, options):
        problem = f"no cluster in {display_path(directory)}, so nothing was stopped"
        raise Failure(problem, ExitCode.NOT_FOUND, advice=advice)
    return require_cluster(directory)


def _remove(
    invocation: Invocation, cluster: LocalCluster, nodes: Sequence[LocalNode], throttle_text: str | None
) -> None:
    from cli.membership import leaving  # noqa: PLC0415 - slow to import
    from cli.partitions import partition_move  # noqa: PLC0415 - slow to import

    throttle = None if throttle_text is None else partition_move.parse_throttle(throttle_text)
    leaving.remove_nodes(invocation, cluster, nodes, stop_timeout_s=TIMEOUT_S, throttle=throttle)
    named = nodes_text(_ids(nodes), verb=False)
    text = f"Removed {named}; {count(len(cluster.nodes) - len(nodes), 'node')} left."
    print_document(invocation, {"removed": _ids(nodes)}, [text])


def _ids(nodes: Sequence[LocalNode]) -> list[int]:
    return [node.node_id for node in nodes]
