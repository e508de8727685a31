"""`kraft partition repair`: repair damaged partitions, or accept the loss of what no replica has."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import click

from cli.changes.questions import (
    confirm_loss,
)
from cli.client.cluster_partitions import key_of, list_partitions
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.completion import complete_partitions
from cli.partitions.arguments import parse_broker_ids, parse_partition
from cli.partitions.hidden_replicas import note_hidden_replicas
from cli.partitions.state_texts import brokers_text
from cli.terminal.failure import Failure
from cli.terminal.invocation import command, current
from cli.terminal.rendering import count, print_document, print_rows
from kraft_log.api_types import LossAcceptance, LostBatches, PartitionRepair, PartitionRepairData
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS

FAILURES_SHOWN_MAX: Final = 5


@dataclass
class _Repair:
    """One partition, with the cluster's last response about it or else the reason why there is none."""

    key: tuple[str, int]
    lost_ids: Sequence[int]
    found: PartitionRepairData | None = None
    failure: Failure | None = None
    accepted: list[LostBatches] = field(default_factory=list)

    @property
    def name(self) -> str:
        return f"{self.key[0]}-{self.key[1]}"

    @property
    def loss(self) -> LostBatches | None:
        return None if self.found is None or self.failure else self.found["loss"]

    def next_call(self) -> Call[PartitionRepairData]:
        """Return the request for a repair. If the last response has named a loss, it accepts that loss first."""
        loss = self.loss
        body: PartitionRepair = {
            "accept_loss": None if loss is None else _acceptance(loss),
            "lost_node_ids": list(self.lost_ids),
        }
        return CALLS.repair_replicas(*self.key, body)

    def request(self, client: HttpClient) -> None:
        loss = self.loss
        call = self.next_call()
        try:
            while (found := client.ask(call))["state"] == "running":
                pass  # each request waits for some time, or takes a step
        except RequestFailure as failure:
            self.failure = failure
            return
        self.found = found
        if loss is not None and self.loss is not None and _identity(loss) == _identity(self.loss):
            self.failure = Failure(f"offset {loss['offset']} of {self.name} is still damaged: see `kraft log verify`")
        elif loss is not None:
            self.accepted.append(loss)


@command("repair")
@click.argument("names", metavar="[TOPIC-PARTITION...]", nargs=-1, shell_complete=complete_partitions)
@click.option("--accept-loss", is_flag=True, help="Give up what no replica can repair.")
@click.option("--lost", "lost_text", metavar="IDS", help="Do not wait for these permanently lost nodes, such as 2,3.")
def repair(*, names: tuple[str, ...], accept_loss: bool, lost_text: str | None) -> None:
    """Repair damaged partitions from their other replicas, or accept the loss of what no replica has.

    \b
      kraft partition repair
      kraft partition repair orders-0
      kraft partition repair orders-0 orders-1 --accept-loss

    Nodes repair damage by themselves. This command makes them try now, says what --accept-loss would give up, and then
    ends with exit code 1. Without names it covers all partitions. It knows only the damage that a start, a read or the
    scrub has found. Every replica must respond, unless --lost names its node.

    --accept-loss asks for confirmation, and sets aside what it removes. If it is interrupted, repeat it.

    For damaged batches inside a log, it makes all readers skip them. Each replica needs free space for a copy of their
    segment. In a compacted topic, it first takes any other version of the batches that a replica has.

    If no replica has an intact end, as after a power failure or a lost redo log, it keeps the log whose intact part
    ends latest, and gives up all later records. The partition then takes writes again.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    keys = list(dict.fromkeys(map(parse_partition, names)))
    lost_ids = () if lost_text is None else parse_broker_ids(lost_text, "--lost")
    client = HttpClient.of(invocation)
    if not names:
        note_hidden_replicas(client)
        keys = [key_of(row) for row in list_partitions(client)]
    repairs = [_Repair(key, lost_ids) for key in keys]
    _request_all(client, repairs)
    while accept_loss and (losing := [partition for partition in repairs if partition.loss is not None]):
        click.echo("\n".join(line for partition in losing for line in _loss_lines(partition)), err=True)
        question = _question([partition.loss for partition in losing if partition.loss is not None])
        confirm_loss(client, question, [partition.next_call() for partition in losing])
        _request_all(client, losing)
        for partition in losing:
            if partition.failure is None and not invocation.is_machine_readable:
                click.echo(_accepted_text(partition.name, partition.accepted[-1]))
    _report(repairs, is_single=len(names) == 1)
    _fail_if_unrepaired(repairs, " ".join([*names, *(["--lost", lost_text] if lost_text else []), "--accept-loss"]))


def _request_all(client: HttpClient, repairs: list[_Repair]) -> None:
    for _ in ask_each(client, lambda partition: partition.request(client), repairs):
        pass


def _acceptance(loss: LostBatches) -> LossAcceptance:
    return {
        "partition_epoch": loss["partition_epoch"],
        "offset": loss["offset"],
        "next_offset": loss["next_offset"],
        "kind": loss["kind"],
    }


def _identity(loss: LostBatches) -> tuple[object, ...]:
    return loss.get("kind"), loss["offset"], loss["next_offset"]


def _question(losses: list[LostBatches]) -> str:
    if all(loss.get("kind") == "version" for loss in losses):
        return "Take the other version?"
    return f"Give these records{'' if len(losses) == 1 else f' of {len(losses):,} partitions'} up for good?"


def _report(repairs: list[_Repair], *, is_single: bool) -> None:
    invocation = current()
    lines = list[str]()
    rows = list[dict[str, object]]()
    for partition in repairs:
        if partition.found is None or partition.failure is not None:
            continue
        rows.append({**partition.found, "accepted": partition.accepted})
        if partition.loss is not None:
            lines += _loss_lines(partition)
        elif damaged_ids := partition.found["damaged_replica_ids"]:
            lines.append(
                f"The leader of {partition.name} has no known damage, and {brokers_text(damaged_ids)} will copy it."
            )
        elif is_single:
            lines.append(f"{partition.name} has no known damage.")
    if is_single and rows:
        print_document(invocation, rows[0], lines)
    elif not is_single and invocation.is_machine_readable:
        print_rows(invocation, (), rows)
    elif not is_single:
        intact_count = sum(row["state"] == "intact" for row in rows)
        lines.append(f"No damage is known in {intact_count:,} of {count(len(repairs), 'partition')}.")
        click.echo("\n".join(lines))


def _fail_if_unrepaired(repairs: list[_Repair], arguments: str) -> None:
    failures = [(partition.name, partition.failure) for partition in repairs if partition.failure is not None]
    if len(repairs) == 1 and failures:
        raise failures[0][1]
    lines = [f"{name}: {failure.message}" for name, failure in failures[:FAILURES_SHOWN_MAX]]
    if len(failures) > len(lines):
        lines.append(f"and {count(len(failures) - len(lines), 'more partition')} failed")
    if any(partition.loss is not None for partition in repairs):
        lines.append(f"to accept this: kraft partition repair {arguments}")
    if lines:
        raise Failure("\nkraft: ".join(lines))


def _accepted_text(name: str, loss: LostBatches) -> str:
    offsets = f"offsets {loss['offset']} to {loss['next_offset'] - 1}"
    return {
        "batches": f"Accepted the loss of {offsets} of {name}.",
        "version": f"Took another version of {offsets} of {name}.",
        "end": f"Accepted the loss of the end of {name}, from offset {loss['offset']} on.",
    }[loss.get("kind", "batches")]


def _loss_lines(repair: _Repair) -> Iterator[str]:
    """Yield the sentences that say what is wrong with a partition, and what an acceptance does."""
    name = repair.name
    loss = repair.loss
    assert loss is not None
    kind = loss.get("kind", "batches")
    source_ids = loss.get("source_replica_ids", [])
    damaged = f"Offsets {loss['offset']} to {loss['next_offset'] - 1} of {name} are damaged"
    if kind == "end":
        yield f"No replica of {name} is known to be complete. Any records from offset {loss['offset']} on are lost."
        for end in loss.get("replica_ends", []):
            rest = f", and ends at {end['end_offset']}" if end["end_offset"] > end["intact_end_offset"] else ""
            kept = " This log is kept." if end["broker_id"] in source_ids else ""
            yield f"  Broker {end['broker_id']}'s log is intact before offset {end['intact_end_offset']}{rest}.{kept}"
        yield "  Later records are set aside, new records reuse their offsets, and groups that had read them move back."
    elif kind == "version":
        yield f"{damaged}. Their compacted version on {brokers_text(source_ids)} can take their place."
    else:
        yield f"{damaged}, and no replica can repair them."
        if source_ids:
            yield f"  Their compacted version on {brokers_text(source_ids)} could change the outcome of a transaction."
    if loss["may_revive_values"]:
        yield "  The topic is compacted, so older values of their keys may return, even of deleted keys."
    for transaction in loss["transactions"]:
        outcome = "count as aborted" if transaction["is_aborted"] else "end with that producer's next commit or abort"
        yield (
            f"  The end of the transaction of producer {transaction['producer_id']} "
            f"from offset {transaction['first_offset']} may be among them. It will {outcome}."
        )
    if ignored_ids := loss.get("ignored_replica_ids"):
        removal = ", and will be removed from the partition" if kind == "batches" else ""
        yield f"  The replica on {brokers_text(ignored_ids)} may have these records, but counts as lost{removal}."
    if further := loss.get("further_damage"):
        ranges = ", ".join(f"{span['offset']} to {span['next_offset'] - 1}" for span in further)
        yield f"  Offsets {ranges} are damaged too, and come next."
