"""`kraft purge`: delete a stopped cluster."""

from pathlib import Path

from cli.local import node_process
from cli.local.data_directory import delete_cluster, display_path, exclusive, require_cluster
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current, data_directory_option
from cli.terminal.rendering import count, nodes_text, print_document, size


@command(
    argument_advice="This command deletes the whole cluster. To empty one topic, see: kraft topic trim --help",
    lacks="--bootstrap-server --command-config",
)
@data_directory_option
def purge(data_directory: str) -> None:
    """Delete the stopped cluster on this machine with all its data. Asks for confirmation."""
    invocation = current()
    cluster = require_cluster(Path(data_directory))
    folder = display_path(cluster.directory)
    with exclusive(cluster.directory):
        running = [node.node_id for node in cluster.nodes if node_process.running_pid(node) is not None]
        if running:
            raise Failure(f"{nodes_text(running)} running: kraft down first", ExitCode.CONFLICT)
        used = sum(file.stat().st_size for file in cluster.directory.rglob("*") if file.is_file())
        invocation.confirm(f"Delete {folder} with {count(len(cluster.nodes), 'node')} and {size(used)} of data?")
        for notice in delete_cluster(cluster):
            invocation.notice(f"kraft: {notice}")
    document = {"deleted": str(cluster.directory), "cluster_id": cluster.cluster_id}
    print_document(invocation, document, [f"Deleted {folder}."])
