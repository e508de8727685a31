"""Advice for operators about running nodes in trouble, hanging transactions, and a quorum without a leader (pure).

The advice is never to start a node that other nodes still reach. Such a node is running already, but it is
disconnected, hangs or has no disk.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Final

from msgspec import UNSET

from broker.health.conditions import CONDITIONS, Condition, Finding
from metadata.broker_reports import (
    NO_TROUBLES,
    ClusterTroubles,
    DiskSpeed,
    FullDisk,
    HangingCause,
    SetAsideRecords,
    StoreReport,
    UnreachedPort,
    Unserved,
    WrongClock,
    full_disks_of,
)
from metadata.image import Image, LossCause, LossNotice

RECOVERY_ADVICE: Final = "`kraft quorum recover --dry-run` shows what can be saved"
_LOSS_TEXTS: Final[dict[LossCause, str]] = {
    "recovery": "a recovery of the quorum has kept only the records that the remaining nodes had",
    "unclean election": "an unclean election has chosen a replica that was not in sync",
    "shorter log": "a leader's log was shorter after a restart than before, or was not synced when its node crashed",
    "take-over": "a take-over has restored the checkpoint in remote storage, which lacks the records written after it",
    "hole": "a log was truncated at a hole in its last writes",
    "damage": "an operator has given up damaged batches that no replica could repair",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """What a node knows about itself and the cluster besides its image. Health is computed from both."""

    node_id: int
    voters: Collection[int]
    unreached: Collection[int] = ()
    """The peers to which this node has had no connection for a while."""
    has_committed_directory: bool = True
    has_controller_session: bool = True
    is_election_overdue: bool = False
    """Whether the quorum has had no leader for longer than an ordinary election takes."""
    troubles: ClusterTroubles = NO_TROUBLES
    """The controller's last summary of all brokers' reports. It is out of date if the node has no session."""
    full_disks: Collection[FullDisk] = ()
    """This node's own full disks, which it knows without a controller."""
    disk_speeds: Collection[DiskSpeed] = ()
    """The sync times of this node's own disks."""
    store: StoreReport | None = None
    """This node's own report about the store, or None while no topic has remote storage."""
    wrong_clock: WrongClock | None = None
    """How far this node's own clock is from the majority's, or None unless it is known to be wrong."""
    standstill: Finding | None = None
    """The reason why this node serves nothing until an operator acts, or None."""
    findings: Collection[Finding] = ()
    """What this node's parts have found and worded themselves."""
    refused_links: Collection[str] = ()
    is_in_kubernetes: bool = False
    """Whether this node runs in a pod, whose operator can neither stop it nor reach its files while it is stopped."""


def running_brokers(troubles: ClusterTroubles) -> set[int]:
    """Return the brokers that are known to run although they have a trouble."""
    unreached_ids = (node_id for link in troubles.cut_links for node_id in link)
    return {*unreached_ids, *troubles.hanging, *troubles.without_disk, *_losing_large_packets(troubles)}


def _losing_large_packets(troubles: ClusterTroubles) -> set[int]:
    """Return the brokers that answer another broker's small requests, but not its large ones."""
    return {port.owner_id for port in troubles.unreached_ports or () if port.loses_large_packets}


def worded_findings(troubles: ClusterTroubles, view: NodeView) -> list[Finding]:
    """Return the findings that nodes have worded themselves: this node's from `view`, and the others' from `troubles`.

    A condition that only a newer release knows is left out. The node that has it still shows it.
    """
    others = (
        Finding(CONDITIONS[reported.condition], reported.text, reported.subject or None)
        for reported in troubles.findings or ()
        if reported.broker_id != view.node_id and reported.condition in CONDITIONS
    )
    return list(dict.fromkeys((*view.findings, *others)))


def trouble_reasons(troubles: ClusterTroubles) -> Iterator[Finding]:
    for first_id, second_id in troubles.cut_links:
        yield _blocked_link_reason(first_id, second_id)
    yield from _port_reasons(troubles)
    for node_id in sorted(set(troubles.hanging) - _losing_large_packets(troubles)):
        yield Finding(
            Condition.NODE_HANGS,
            f"node {node_id} is running but sends no heartbeats: its log shows whether it is still starting; "
            "if not, it hangs, so restart it",
        )
    for node_id in troubles.without_disk:
        yield Finding(
            Condition.DISK_OFFLINE,
            f"node {node_id} has no log directory left: repair or replace its disk, then restart it",
        )
    for node_id in troubles.overwhelmed:
        yield Finding(
            Condition.REQUESTS_WAIT,
            f"requests wait at node {node_id} for more than 10 s: its clients hold all of queued.max.request.bytes; "
            "look for stalled clients under `connection closed` in its log, or raise that setting in its "
            "configuration file and restart it",
        )
    for first in troubles.hanging_transactions:
        subject = "a transaction hangs" if first.count == 1 else f"{first.count} transactions hang; the first"
        advice = hanging_advice(first.cause, f"{first.topic}-{first.partition}", first.producer_id)
        needs_list = first.count > 1 or first.cause == HangingCause.UNFINISHED
        yield Finding(
            Condition.TRANSACTION_HANGS,
            f"{subject}: {advice}{'; see `kraft transaction list --hanging`' if needs_list else ''}",
        )
    for queue in troubles.queues or ():
        if queue.copy_failure:
            yield Finding(
                Condition.DEAD_LETTERS_BLOCKED,
                f"dead letters of share group {queue.group_id!r} wait in {queue.partition}: {queue.copy_failure}",
            )


def _port_reasons(troubles: ClusterTroubles) -> Iterator[Finding]:
    """Yield one reason for each replication port that some nodes do not reach (L7).

    A pair of nodes whose peer link is blocked too is left out, because it has a reason already. But a loss of large
    packets is always named, because it may be what blocks that link.
    """
    by_owner: dict[int, list[UnreachedPort]] = {}
    for port in troubles.unreached_ports or ():
        link = min(port.broker_id, port.owner_id), max(port.broker_id, port.owner_id)
        if port.loses_large_packets or link not in troubles.cut_links:
            by_owner.setdefault(port.owner_id, []).append(port)
    for owner_id, ports in sorted(by_owner.items()):
        if all(port.loses_large_packets for port in ports):
            yield Finding(
                Condition.LARGE_PACKETS_LOST,
                f"large packets are dropped between node {owner_id} ({ports[0].address}) and "
                f"{name_nodes([port.broker_id for port in ports])}, although small ones pass: correct the MTU on that "
                "route. Meanwhile leadership moves to other replicas where that helps",
            )
            continue
        errors = "; ".join(sorted({port.error for port in ports}))
        yield Finding(
            Condition.PORT_BLOCKED,
            f"node {owner_id} runs, but {name_nodes([port.broker_id for port in ports])} can't reach its replication "
            f"port {ports[0].address} ({errors}): open that port between these nodes, or correct "
            f"advertised.listeners of node {owner_id}. Meanwhile leadership moves to other replicas where that helps",
        )


def flap_reasons(node_ids: Sequence[int]) -> list[Finding]:
    """Return a reason for each node that must wait before it is in sync again (L1). All leaders use the same words."""
    advice = "repair its network or its machine; a planned restart ends the wait"
    return [
        Finding(
            Condition.NODE_FLAPS,
            f"node {node_id} keeps dropping out, so it must wait to rejoin the in-sync replicas: {advice}",
        )
        for node_id in node_ids
    ]


def name_nodes(node_ids: Sequence[int]) -> str:
    """Return "node 1", or "nodes 1, 2 and 3"."""
    *most, last = map(str, node_ids)
    return f"nodes {', '.join(most)} and {last}" if most else f"node {last}"


def expiry_notices(troubles: ClusterTroubles, image: Image) -> list[Finding]:
    """Return a notice for each share group whose unfinished jobs were removed from the log in the last hour (Q2)."""
    return [
        Finding(
            Condition.JOBS_EXPIRED,
            f"share group {queue.group_id!r} has lost "
            f"{'' if queue.expired_count_min == queue.expired_count else 'up to '}"
            f"{queue.expired_count} {'job' if queue.expired_count == 1 else 'jobs'} of {queue.partition}: "
            f"{_expiry_cause(queue.partition, troubles, image)}",
        )
        for queue in troubles.queues or ()
        if queue.expired_count
    ]


def _expiry_cause(name: str, troubles: ClusterTroubles, image: Image) -> str:
    """Say why a queue has lost jobs. It is damage if the leader has a gap, or if one was given up within a day."""
    topic_name, _, number = name.rpartition("-")
    if (topic_id := image.topic_ids.get(topic_name)) is not None and number.isdecimal():
        key = (topic_id, int(number))
        state = image.partition(topic_id, int(number))
        reports = (report for report in troubles.damage or () if state is not None and report.broker_id == state.leader)
        given_up = ((loss.partitions or {}).get(topic_id, ()) for loss in image.losses if loss.cause == "damage")
        if any(key in report.partitions for report in reports) or any(key[1] in indexes for indexes in given_up):
            return "the queue skips records that are damaged on disk; check the disks, and send those jobs again"
    return "retention, a trim or compaction has removed them unfinished; add workers, or keep records longer"


def dropped_job_notices(troubles: ClusterTroubles) -> list[Finding]:
    """Return a notice for each share group that has given up jobs without a dead letter in the last hour (Q2)."""
    return [
        Finding(
            Condition.JOBS_DROPPED,
            f"share group {queue.group_id!r} has dropped {queue.dropped_count} "
            f"{'job' if queue.dropped_count == 1 else 'jobs'} of {queue.partition}: they failed, and no dead "
            "letter was written; name a dead-letter topic in the group's setting errors.deadletterqueue.topic.name, or "
            'if that is set, look for "jobs dropped" in the log of the partition\'s leader',
        )
        for queue in troubles.queues or ()
        if queue.dropped_count
    ]


def moved_group_notices(troubles: ClusterTroubles) -> list[Finding]:
    """Return a notice for each consumer group whose offset was moved back in the last hour after a loss (G4)."""
    return [
        Finding(
            Condition.GROUP_MOVED_BACK,
            f"group {moved.group_id!r} was moved back from offset {moved.from_offset} to {moved.to_offset} of "
            f"{moved.partition}{', and in other partitions too' if moved.has_more else ''}: the log has lost its "
            f"records from offset {moved.to_offset} on. New records reuse those offsets, and the group would "
            "otherwise skip them",
            moved.group_id,
        )
        for moved in troubles.moved_groups or ()
    ]


def set_aside_notice(report: SetAsideRecords, *, is_in_kubernetes: bool) -> Finding:
    """Return the notice for a log directory with records that are set aside (S21)."""
    advice = _set_aside_advice(report.path, is_in_kubernetes=is_in_kubernetes)
    text = f"node {report.broker_id} has set aside {_amount_of(report)} in {report.path}: {advice}"
    return Finding(Condition.RECORDS_SET_ASIDE, text)


def _set_aside_advice(path: str, *, is_in_kubernetes: bool) -> str:
    if not is_in_kubernetes:
        return "`kraft log dirs` lists them; delete that folder when you no longer need them"
    folder = shlex.quote(path)
    log_directory = shlex.quote(str(PurePosixPath(path).parent))
    return (
        f"`kubectl exec POD -- kraft log dirs --log-dir {log_directory}` lists them in that node's pod; when you no "
        f"longer need them, delete them with `kubectl exec POD -- rm -r {folder}`"
    )


def _amount_of(aside: SetAsideRecords) -> str:
    size = _size(aside.size_bytes) if aside.size_bytes >= 2**20 else f"{aside.size_bytes:,} bytes"
    if aside.records_count is UNSET:
        return f"{size} of records"
    return f"{aside.records_count:,} {'record' if aside.records_count == 1 else 'records'} ({size})"


def loss_notices(losses: Sequence[LossNotice]) -> Iterator[Finding]:
    """One notice for each kind of event that may have given up acknowledged records within the last day (H1)."""
    for loss in losses:
        count = loss.partitions_count
        named = f"{count:,} {'partition' if count == 1 else 'partitions'}"
        if count > max(1, sum(map(len, (loss.partitions or {}).values()))):
            named = f"up to {named}"  # before metadata version 7, a partition has counted once for each of its losses
        if loss.example:
            named = loss.example if count == 1 else f"{named}, such as {loss.example},"
        yield Finding(
            Condition.RECORDS_LOST,
            f"acknowledged records of {named} may be lost: {_LOSS_TEXTS[loss.cause]}. This notice ends after a day",
        )
    if [loss.cause for loss in losses] == ["hole"]:
        yield Finding(
            Condition.HOLE_TRUNCATED,
            "a power failure leaves such a hole only in writes that were never fsynced, which acks=all does not "
            "acknowledge: if there was no power failure, check the disk",
        )


def refused_link_notices(view: NodeView) -> list[Finding]:
    """Return a notice for each node whose link was refused although it claims to be of this cluster.

    Such a node belongs to another quorum, or is a second process with the same node id.
    """
    advice = (
        "One of the two nodes is a restored copy, or has formed a cluster of its own. Stop that node. To let it join, "
        "move its metadata directory away, and its log directories too if it had formed its own cluster. Then start it "
        "with --format"
    )
    if view.is_in_kubernetes:
        advice = (
            "One of the two pods has a volume that is left over from an earlier installation, or was restored from "
            "a snapshot: `kubectl get pvc` shows the age of each claim. If you do not need the records on that volume, "
            "delete it with `kubectl delete pvc/data-POD pod/POD`. The pod then joins with an empty volume"
        )
    return [
        Finding(Condition.LINK_REFUSED, f"node {view.node_id} has no link to another node: {reason}. {advice}")
        for reason in view.refused_links
    ]


def known_full_disks(troubles: ClusterTroubles, view: NodeView) -> list[FullDisk]:
    """Return the full disks of all nodes: this node's own from `view`, and the other nodes' from `troubles`."""
    others = (disk for disk in full_disks_of(troubles) if disk.broker_id != view.node_id)
    return sorted((*view.full_disks, *others), key=lambda disk: disk.broker_id)


def known_store_reports(troubles: ClusterTroubles, view: NodeView) -> list[StoreReport]:
    others = [store for store in troubles.stores or () if store.broker_id != view.node_id]
    return sorted([*others, *([view.store] if view.store else [])], key=lambda store: store.broker_id)


def store_reasons(reports: Iterable[StoreReport], *, can_take_over: bool) -> Iterator[Finding]:
    """Yield one reason for each distinct trouble with the store, with the nodes that have that trouble.

    If a reason advises a take-over that would fail now, it also says what must be done first (H3).
    """
    nodes: dict[str, list[str]] = {}
    for report in reports:
        for trouble in report.troubles:
            nodes.setdefault(trouble, []).append(str(report.broker_id))
    for trouble, node_ids in nodes.items():
        reason = f"remote storage, on {'nodes' if len(node_ids) > 1 else 'node'} {', '.join(node_ids)}: {trouble}"
        if "--take-over" in trouble and not can_take_over:
            reason += (
                ". A take-over writes to internal topics, so it works only when enough replicas are in sync: "
                "first start or add nodes, or drain those that are permanently lost"
            )
        yield Finding(Condition.STORE_FAILS, reason)


def unserved_reason(report: Unserved) -> Finding:
    """Return the reason for a node that has failed its clients for a minute (H2)."""
    more = f" (and {report.count - 1:,} more like it)" if report.count > 1 else ""
    text = f"clients of node {report.broker_id} have waited for over a minute: {report.reason}{more}"
    return Finding(Condition.CLIENTS_UNSERVED, text)


def clock_reasons(troubles: ClusterTroubles, view: NodeView) -> Iterator[Finding]:
    """Yield a reason for each node whose clock is far from the majority's, and one if no majority agrees (S20)."""
    clocks = {clock.broker_id: clock.ahead_ms for clock in troubles.wrong_clocks or ()}
    if undecided := [str(node_id) for node_id, ahead_ms in clocks.items() if ahead_ms is None]:
        yield Finding(
            Condition.CLOCK_WRONG,
            f"the clocks of nodes {', '.join(undecided)} are minutes apart, and no majority agrees, so retention by "
            "time may be paused: set the clocks, and check NTP on these machines",
        )
    if view.wrong_clock is not None:
        clocks[view.node_id] = view.wrong_clock.ahead_ms
    for node_id, ahead_ms in sorted(clocks.items()):
        if ahead_ms is not None:
            yield Finding(
                Condition.CLOCK_WRONG,
                f"the clock of node {node_id} is {_span(abs(ahead_ms))} {'ahead of' if ahead_ms > 0 else 'behind'} the "
                "majority's, so retention by time is paused on that node: set its clock, "
                "and check NTP on its machine",
            )


def _span(span_ms: int) -> str:
    """Format a duration of at least two minutes, in the largest of days, hours and minutes that fits into it twice."""
    for unit, unit_ms in (("days", 86_400_000), ("hours", 3_600_000)):
        if span_ms >= 2 * unit_ms:
            return f"{round(span_ms / unit_ms):,} {unit}"
    return f"{round(span_ms / 60_000)} minutes"


def full_disk_reasons(disks: Iterable[FullDisk]) -> Iterator[Finding]:
    for disk in disks:
        refused = "records, offsets of groups or transactions" if disk.refuses_coordinators else "records"
        problem = f"and accepts no {refused} (log.dir.reserved.bytes): free space, or enlarge the disk"
        if disk.lacks_inodes:
            problem = "but no free inodes, so it can't create files: delete files on that disk, or unused topics"
        yield Finding(
            Condition.DISK_FULL,
            f"the disk of node {disk.broker_id} is full: log directory {disk.path} has {_size(disk.free_bytes)} free "
            + problem,
        )
        if (log := disk.unfreed) is not None:
            others = f" and of {disk.unfreed_count - 1} more" if disk.unfreed_count > 1 else ""
            yield Finding(
                Condition.DISK_FULL,
                f"node {disk.broker_id} can't free {_size(log.deletable_bytes)} of {log.topic}-{log.partition}{others}"
                f": the records that must stay do not fit, their copy needs {_size(log.needed_bytes)} free in "
                f"{disk.path}: free that much, or delete more records with a lower retention or a trim",
            )


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 2**20:.1f} MiB"


def hanging_advice(cause: str, partition: str, producer_id: int) -> str:
    """Return a text that says why a transaction hangs and what helps.

    The text leaves out the transactional id, because only some clients may see it.
    """
    match cause:
        case HangingCause.ORPHANED:
            command = f"kraft transaction abort --partition {partition} --producer-id {producer_id}"
            return f"no coordinator will end it: `{command}`"
        case HangingCause.NO_COORDINATOR:
            return (
                f"it is open in {partition}, and a coordinator that may know it does not respond: "
                "`kraft transaction list` names that coordinator's partition; start or reconnect its brokers"
            )
        case HangingCause.OVERDUE:
            advice = "start or reconnect its brokers, or repair their disks"
            return f"it has timed out, but {partition} accepts no writes: {advice}"
        case HangingCause.UNFINISHED:
            return (
                "its commit or abort can't be completed, because a partition accepts no writes: "
                "`kraft transaction describe ID` shows which partition"
            )
    return "see `kraft transaction list --hanging`"


def quorum_reasons(leader_id: int | None, view: NodeView) -> Iterator[Finding]:
    """Yield the reasons why the quorum does not work for this node: it has no leader, or the node can't reach it.

    The advice relies on the rule that a majority of voters that can communicate has a leader or elects one.
    """
    unreached = sorted(set(view.voters) & set(view.unreached))
    has_lost_leader = leader_id in view.unreached and not view.has_controller_session
    if (leader_id is None or has_lost_leader) and 2 * len(unreached) >= len(view.voters):
        # To this node, lost voters look like voters behind a blocked link, which may be running the cluster.
        yield Finding(
            Condition.NO_CONTROLLER,
            "the metadata quorum has no leader: start the other voters"
            + (f", or fix the network; node {view.node_id} can't reach {unreached}" if unreached else ""),
        )
        yield Finding(
            Condition.MAJORITY_MISSING, f"only if a majority of the voters is permanently lost: {RECOVERY_ADVICE}"
        )
    elif leader_id is not None:
        if has_lost_leader:
            yield _blocked_link_reason(*sorted((view.node_id, leader_id)))
    elif not view.has_committed_directory and len(view.voters) == 1:
        yield Finding(
            Condition.METADATA_LOST,
            "the only voter has lost its metadata: `kraft quorum recover --dry-run` shows what the other nodes have",
        )
    elif unreached and not view.has_controller_session:
        yield from (_blocked_link_reason(*sorted((view.node_id, voter))) for voter in unreached)
    else:
        yield Finding(
            Condition.NO_CONTROLLER,
            "the metadata quorum has no leader yet: its voters elect one; start the other voters if any is down",
        )
        if view.is_election_overdue:  # voters that have started with empty disks are connected, but can't vote
            yield Finding(
                Condition.MAJORITY_MISSING,
                f"only if a majority of the voters is permanently lost, or has lost its disks: {RECOVERY_ADVICE}",
            )


def _blocked_link_reason(first_id: int, second_id: int) -> Finding:
    return Finding(
        Condition.LINK_CUT, f"nodes {first_id} and {second_id} can't reach each other: fix the network between them"
    )
