"""Reports of brokers about links, waiting clients, disks and transactions, and the controller's summary of them.

Pure. Reports are advice, for an operator (`broker/health/`) and for the choice among replicas that may all lead: no
invariant depends on one, and a new controller starts without any. Add fields only, with defaults: brokers and
controllers of other versions skip unknown ones.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from metadata import bounds
from metadata.integers import MAX_INT32

NAMED_MAX: Final = 1_000
CLIENTS_WAIT_MS: Final = 10_000
"""A broker whose oldest client request has waited this long is overwhelmed."""

Brokers = Annotated[tuple[bounds.BrokerIdField, ...], Meta(max_length=NAMED_MAX)]
Links = Annotated[tuple[tuple[bounds.BrokerIdField, bounds.BrokerIdField], ...], Meta(max_length=NAMED_MAX)]


class HangingCause(StrEnum):
    ORPHANED = "orphaned"
    """Open in a partition, and no coordinator has it."""
    NO_COORDINATOR = "no_coordinator"
    """Open in a partition, and a coordinator that may have it can't be asked."""
    OVERDUE = "overdue"
    """Ongoing after its timeout: the coordinator can't write the abort."""
    UNFINISHED = "unfinished"
    """Decided, but a marker or the coordinator's last record can't be written."""


class HangingTransactions(Struct, frozen=True):
    """How many hang for one cause, and the first of them."""

    cause: Annotated[str, Meta(max_length=64)]
    """A `HangingCause`, or one of a later release."""
    count: bounds.CountField
    topic: bounds.TopicNameField
    partition: bounds.PartitionIndexField
    producer_id: bounds.ProducerIdField


HangingByCause = Annotated[tuple[HangingTransactions, ...], Meta(max_length=NAMED_MAX)]


class UnfreedLog(Struct, frozen=True):
    """A log on a full disk whose deletable records stay, since a copy of the others in their segment does not fit."""

    topic: bounds.TopicNameField
    partition: bounds.PartitionIndexField
    deletable_bytes: bounds.BytesField
    needed_bytes: bounds.BytesField
    """The free space that the copy needs."""


class FullDisk(Struct, frozen=True, kw_only=True):
    """A log directory that takes no records (S19)."""

    broker_id: bounds.BrokerIdField
    path: bounds.MessageField
    free_bytes: bounds.BytesField
    refuses_coordinators: bool = False
    """Groups and transactions have used their part of the reserve too."""
    unfreed_count: bounds.CountField = 0
    unfreed: UnfreedLog | None = None
    """The one that needs the least space."""


FullDisks = Annotated[tuple[FullDisk, ...], Meta(max_length=NAMED_MAX)]


class DiskSpeed(Struct, frozen=True, kw_only=True):
    """How long the syncs of a log directory take. Brokers report it only while some disk of the cluster is slow."""

    broker_id: bounds.BrokerIdField
    path: bounds.MessageField
    sync_ms: bounds.MillisecondsField
    is_slow: bool = False
    well_in_ms: bounds.MillisecondsField = 0
    """If the syncs of a slow disk have become fast: how long they must stay so until it counts as well."""
    may_yield: bool = True
    """False if the broker's settings forbid that it gives anything up for a slow disk."""


DiskSpeedList = Annotated[tuple[DiskSpeed, ...], Meta(max_length=NAMED_MAX)]


class SetAsideRecords(Struct, frozen=True, kw_only=True):
    """The folder of a log directory with records that are set aside for good (S21)."""

    broker_id: bounds.BrokerIdField
    path: bounds.MessageField
    size_bytes: bounds.BytesField


SetAside = Annotated[tuple[SetAsideRecords, ...], Meta(max_length=NAMED_MAX)]


class StoreReport(Struct, frozen=True, kw_only=True):
    """How one broker gets on with the cluster's store."""

    broker_id: bounds.BrokerIdField
    waiting_bytes: bounds.BytesField = 0
    """Of the partitions that it leads: records that the store does not have yet."""
    troubles: Annotated[tuple[bounds.MessageField, ...], Meta(max_length=NAMED_MAX)] = ()
    notices: Annotated[tuple[bounds.MessageField, ...], Meta(max_length=NAMED_MAX)] = ()


class QueueTrouble(Struct, frozen=True):
    """What is wrong with a share group in one partition: one of the three."""

    group_id: bounds.RequestedNameField
    partition: bounds.RequestedNameField
    copy_failure: bounds.MessageField = ""
    """Why its dead letters wait."""
    expired_count: bounds.BytesField = 0
    """At most so many of its jobs have left the log unfinished."""
    expired_count_min: bounds.BytesField | UnsetType = UNSET
    """And at least so many. Left out before metadata version 5."""
    dropped_count: bounds.BytesField = 0
    """How many of its jobs it has given up without a dead letter."""


QUEUES_NAMED_MAX: Final = 20
QueueTroubles = Annotated[tuple[QueueTrouble, ...], Meta(max_length=QUEUES_NAMED_MAX)]


class Unserved(Struct, frozen=True, kw_only=True):
    """Why clients of a broker have waited for over a minute (H2)."""

    broker_id: bounds.BrokerIdField
    reason: bounds.MessageField
    count: bounds.CountField = 1
    """How many partitions or coordinators fail their clients; `reason` is that of the first."""


class MovedGroup(Struct, frozen=True):
    """A consumer group whose commit was moved back to the cut of a log, with the first such move (G4)."""

    group_id: bounds.RequestedNameField
    partition: bounds.RequestedNameField
    from_offset: bounds.LogIndexField
    to_offset: bounds.LogIndexField
    has_more: bool = False
    """Commits of other partitions were moved too."""


MOVED_NAMED_MAX: Final = 100
MovedGroups = Annotated[tuple[MovedGroup, ...], Meta(max_length=MOVED_NAMED_MAX)]


class WrongClock(Struct, frozen=True):
    """A broker whose wall clock is minutes away from those of the majority (S20)."""

    broker_id: bounds.BrokerIdField
    ahead_ms: bounds.SignedInt64Field | None
    """Negative if the clock is behind. None if the clocks differ and no majority agrees, so that any may be wrong."""


class BrokerReport(Struct, frozen=True, kw_only=True):
    """One broker's report, sent with each heartbeat."""

    linked: Brokers = ()
    """Registered brokers whose peer link has been up for some seconds."""
    unreached: Brokers = ()
    """Registered brokers whose peer link has been down for some seconds."""
    requests_wait_ms: bounds.MillisecondsField = 0
    """How long the oldest client request has waited to be handled."""
    relieved_ms_ago: bounds.MillisecondsField | None = None
    """`HeartbeatAnswer.relieved_ms_ago` as this broker last received it."""
    hanging_transactions: HangingByCause = ()
    full_disks: FullDisks | UnsetType = UNSET
    """Left out if there are none, and before metadata version 4."""
    queues: QueueTroubles | UnsetType = UNSET
    moved_groups: MovedGroups | UnsetType = UNSET
    set_aside: SetAside = ()
    store: StoreReport | UnsetType = UNSET
    unserved: Unserved | UnsetType = UNSET
    disk_percent: bounds.CountField | UnsetType = UNSET
    """How much of its fullest disk is used; left out before metadata version 4."""
    disk_speeds: DiskSpeedList | UnsetType = UNSET
    """Left out while no disk is slow, and before metadata version 5."""


NO_REPORT: Final = BrokerReport()


class ClusterTroubles(Struct, frozen=True, kw_only=True):
    """The controller's summary of all brokers' reports."""

    cut_links: Links = ()
    """Pairs of running nodes that do not reach each other, the smaller id first."""
    hanging: Brokers = ()
    """Connected to the controller without a heartbeat for a session timeout: starting, stopped or stuck processes."""
    overwhelmed: Brokers = ()
    """Brokers whose clients wait for `CLIENTS_WAIT_MS` or longer."""
    without_disk: Brokers = ()
    """Brokers whose log directories are all offline."""
    hanging_transactions: HangingByCause = ()
    queues: QueueTroubles | UnsetType = UNSET
    moved_groups: MovedGroups | UnsetType = UNSET
    full_disks: FullDisks | UnsetType = UNSET
    set_aside: SetAside = ()
    stores: Annotated[tuple[StoreReport, ...], Meta(max_length=NAMED_MAX)] | UnsetType = UNSET
    unserved: Annotated[tuple[Unserved, ...], Meta(max_length=NAMED_MAX)] | UnsetType = UNSET
    wrong_clocks: Annotated[tuple[WrongClock, ...], Meta(max_length=NAMED_MAX)] | UnsetType = UNSET
    disk_speeds: DiskSpeedList | UnsetType = UNSET
    ahead: Brokers = ()
    """Brokers whose directories are newer than the metadata, so that the cluster is held (`hold.py`)."""
    keeping: Annotated[tuple[bounds.MessageField, ...], Meta(max_length=NAMED_MAX)] | UnsetType = UNSET
    """What the cluster moves by itself or waits for, and why (`keeper.py`); left out if there is nothing."""


NO_TROUBLES: Final = ClusterTroubles()


def is_overwhelmed(report: BrokerReport | None) -> bool:
    """Whether clients of that broker wait too long."""
    return report is not None and report.requests_wait_ms >= CLIENTS_WAIT_MS


def full_disks_of(source: BrokerReport | ClusterTroubles | None) -> FullDisks:
    """The full disks that a report or a summary names."""
    return () if source is None or source.full_disks is UNSET else source.full_disks


def sum_hanging(parts: Iterable[HangingTransactions]) -> HangingByCause:
    """One entry for each cause."""
    sums: dict[str, HangingTransactions] = {}
    for part in parts:
        known = sums.get(part.cause)
        sums[part.cause] = structs.replace(known, count=min(known.count + part.count, MAX_INT32)) if known else part
    return tuple(sums.values())[:NAMED_MAX]


def troubles_of(
    reports: Mapping[int, BrokerReport], *, controller_id: int, silent: Collection[int], without_disk: Iterable[int]
) -> ClusterTroubles:
    """Summarize `reports`, the last one of each broker with a session; `silent` are the brokers without a session.

    A broker counts as running if some peer link to it is up: the session of a broker that just stopped is still alive.
    """
    linked = reports.get(controller_id, NO_REPORT).linked
    current = {by: report for by, report in reports.items() if by == controller_id or by in linked}
    running = {controller_id}.union(*(report.linked for report in current.values()))
    cut = {
        (min(by, other), max(by, other))
        for by, report in current.items()
        for other in report.unreached
        if other in running
    }
    overwhelmed = (by for by, report in reports.items() if is_overwhelmed(report))
    moved_groups = tuple(group for by in sorted(reports) for group in reports[by].moved_groups or ())
    disk_speeds = (disk for by in sorted(reports) for disk in reports[by].disk_speeds or ())
    return ClusterTroubles(
        cut_links=tuple(sorted(cut)[:NAMED_MAX]),
        hanging=tuple(sorted({*silent} & {*linked})[:NAMED_MAX]),
        overwhelmed=tuple(sorted(overwhelmed)[:NAMED_MAX]),
        queues=tuple(one for by in sorted(reports) for one in reports[by].queues or ())[:QUEUES_NAMED_MAX] or UNSET,
        moved_groups=moved_groups[:MOVED_NAMED_MAX] or UNSET,
        disk_speeds=tuple(disk_speeds)[:NAMED_MAX] or UNSET,
        without_disk=tuple(sorted(without_disk)[:NAMED_MAX]),
        set_aside=tuple(one for by in sorted(reports) for one in reports[by].set_aside)[:NAMED_MAX],
        stores=tuple(store for by in sorted(reports) if (store := reports[by].store))[:NAMED_MAX] or UNSET,
        unserved=tuple(part for by in sorted(reports) if (part := reports[by].unserved))[:NAMED_MAX] or UNSET,
        hanging_transactions=sum_hanging(one for by in sorted(reports) for one in reports[by].hanging_transactions),
        full_disks=tuple(disk for by in sorted(reports) for disk in full_disks_of(reports[by]))[:NAMED_MAX] or UNSET,
    )
