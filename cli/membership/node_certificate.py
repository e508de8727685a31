"""`kraft node certificate`: admits a node on another machine to the secure cluster of this one."""

from pathlib import Path

import click

from cli.client.http_client import DEFAULT_TIMEOUT_S
from cli.client.login import chosen_access
from cli.local.data_directory import require_cluster
from cli.local.formation import common_settings
from cli.membership.node_file import plan_node, write_node_file
from cli.security.machine_addresses import is_host
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current, data_directory_option
from cli.terminal.rendering import print_document


@command(lacks="--bootstrap-server")
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True)
@click.option("-o", "--output", metavar="FILE", help="The file to write.  [default: node-<id>.pem]")
@click.option(
    *("--id", "node_id"),
    type=click.IntRange(1),
    metavar="N",
    help="Renew the certificate of the existing node with this id.",
)
@data_directory_option
def certificate(*, hosts: tuple[str, ...], output: str | None, node_id: int | None, data_directory: str) -> None:
    """Write the certificate file with which a node on another machine joins this secure cluster.

    HOST is the address or name of the other machine. You may give several. Copy the file to that machine, and start the
    node:

    \b
      kraft node certificate 10.0.0.6
      kraft node -c kraft/server.properties --join node-4.pem        # on 10.0.0.6

    Run this command on the machine where you ran kraft up --secure. Delete the file after the node has joined, because
    it contains the node's private key. To renew a certificate, write a new file with the node's --id, and join again
    with that file.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    if unusable := [host for host in hosts if not is_host(host)]:
        raise Failure(f"{unusable[0]}: expected a host name or an address, without a port", ExitCode.USAGE)
    cluster = require_cluster(Path(data_directory))
    if cluster.secure is None:
        raise Failure("this cluster has no TLS, so its nodes need no certificates", ExitCode.CONFLICT)
    if node_id is None:
        timeout_s = invocation.timeout_s or DEFAULT_TIMEOUT_S
        chosen, common = plan_node(cluster, chosen_access(invocation), timeout_s=timeout_s)
    else:
        chosen = node_id
        common = common_settings(cluster)
    path = Path(output or f"node-{chosen}.pem")
    write_node_file(cluster, chosen, hosts, path, common)
    print_document(
        invocation, {"node_id": chosen, "file": str(path)}, [f"Wrote {path} for node {chosen} on {hosts[0]}."]
    )
    invocation.notice(f"Copy it there, then: kraft node -c kraft/server.properties --join {path.name}")
