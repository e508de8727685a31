"""`kraft partition repair`: repair the damaged batches of a partition, or give up those that no replica has."""

import click

from cli.client.cluster_partitions import brokers_text, parse_partition
from cli.client.completion import complete_partitions
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import print_document
from kraft_log.api_types import LossAcceptance, LostBatches, PartitionRepairData


@command("repair")
@click.argument("name", metavar="TOPIC-PARTITION", shell_complete=complete_partitions)
@click.option("--accept-loss", is_flag=True, help="Give up the damaged batches that no replica can repair.")
def repair(*, name: str, accept_loss: bool) -> None:
    """Repair the damaged records of a partition from its other replicas, or accept their loss.

    \b
      kraft partition repair orders-0
      kraft partition repair orders-0 --accept-loss

    Nodes repair damage by themselves. This command makes them try now, and ends with exit code 1 if some batches can't
    be repaired. It covers only the damage that a read or the scrub has found. All replicas must be running.

    Such batches block Kafka consumers, new replicas, uploads and compaction. --accept-loss shows their offsets, asks
    for confirmation, and then makes all readers skip them. Each replica sets the damaged bytes aside, and needs free
    space for a copy of their segment. If the command is interrupted, repeat it.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation, key = current(), parse_partition(name)
    client, accepted = HttpClient.of(invocation), list[LostBatches]()
    found = _request(client, key, None)
    while accept_loss and (loss := found["loss"]) is not None:
        click.echo(_loss_text(name, loss), err=True)
        invocation.confirm("Give these records up for good?")
        epoch, offset, next_offset = loss["partition_epoch"], loss["offset"], loss["next_offset"]
        found = _request(client, key, {"partition_epoch": epoch, "offset": offset, "next_offset": next_offset})
        accepted.append(loss)
    lines = [f"Accepted the loss of offsets {one['offset']} to {one['next_offset'] - 1}." for one in accepted]
    if found["loss"] is not None:
        lines.append(_loss_text(name, found["loss"]))
    elif damaged_ids := found["damaged_replica_ids"]:
        lines.append(f"The leader of {name} has no known damage, and {brokers_text(damaged_ids)} will copy it.")
    else:
        lines.append(f"{name} has no known damage.")
    print_document(invocation, {**found, "accepted": accepted}, lines)
    if found["loss"] is not None:
        raise Failure(f"to give these records up: kraft partition repair {name} --accept-loss")


def _request(client: HttpClient, key: tuple[str, int], accepted: LossAcceptance | None) -> PartitionRepairData:
    while (found := client.api.repair_replicas(*key, {"accept_loss": accepted}))["state"] == "running":
        pass  # each request waits for some time
    return found


def _loss_text(name: str, loss: LostBatches) -> str:
    lines = [
        f"Offsets {loss['offset']} to {loss['next_offset'] - 1} of {name} are damaged, and no replica can repair them."
    ]
    if loss["may_revive_values"]:
        lines.append("The topic is compacted, so older values of their keys may return, even of deleted keys.")
    for one in loss["transactions"]:
        outcome = "count as aborted" if one["is_aborted"] else "end with that producer's next commit or abort"
        lines.append(
            f"The end of the transaction of producer {one['producer_id']} from offset {one['first_offset']} may be "
            f"among them. It will {outcome}."
        )
    return "\n".join(lines)
