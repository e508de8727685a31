"""What health says about slow disks: which disk it is, what the cluster does about it, and what helps (pure)."""

from collections.abc import Collection, Iterator

from broker.health.trouble_reasons import NodeView
from metadata.broker_reports import ClusterTroubles, DiskSpeed
from metadata.broker_settings import SLOW_DISK_HANDOVER
from metadata.deciding.disk_speeds import DiskSpeeds
from metadata.image import SAFEGUARDS_METADATA_VERSION, Image


def known_disk_speeds(troubles: ClusterTroubles, view: NodeView) -> DiskSpeeds:
    """Return the speeds of all disks: this node's own from `view`, and the other nodes' from `troubles`."""
    others = (disk for disk in troubles.disk_speeds or () if disk.broker_id != view.node_id)
    return DiskSpeeds((*view.disk_speeds, *others))


def slow_disk_reasons(speeds: DiskSpeeds, image: Image) -> Iterator[str]:
    """Yield one reason for each slow log directory, or a single reason if the disks of all running nodes are slow."""
    slow = [disk for disk in speeds.disks if disk.is_slow and not disk.well_in_ms]
    running = {broker.broker_id for broker in image.brokers.values() if not broker.fenced}
    if len(running) > 1 and running <= {disk.broker_id for disk in slow} and not speeds.passed_over():
        times = "; ".join(f"node {disk.broker_id} needs {_seconds(disk)} for a sync in {disk.path}" for disk in slow)
        yield (
            f"the disks of all nodes are slow, so moving leaders would not help ({times}): "
            "write less, or use faster disks"
        )
        return
    for disk in slow:
        yield (
            f"the disk of node {disk.broker_id} is slow, a sync in log directory {disk.path} takes {_seconds(disk)}: "
            f"look for other load on it or a limit of its volume, or replace it. "
            f"{_consequence(disk, speeds, running, image)}"
        )


def recovering_disk_notices(speeds: DiskSpeeds) -> Iterator[str]:
    for disk in speeds.disks:
        if disk.is_slow and disk.well_in_ms:
            yield (
                f"the disk of node {disk.broker_id} was slow, a sync in log directory {disk.path} took "
                f"{_seconds(disk)}: it counts as healthy if its syncs stay fast for {-(-disk.well_in_ms // 1000)} s"
            )


def _consequence(disk: DiskSpeed, speeds: DiskSpeeds, running: Collection[int], image: Image) -> str:
    if len(image.brokers) == 1:
        return "Writes wait for it"
    if image.cluster_metadata_version < SAFEGUARDS_METADATA_VERSION:
        return f"Writes wait for it, because disks are compared from metadata version {SAFEGUARDS_METADATA_VERSION} on"
    if not disk.may_yield:
        return f"Writes wait for it, because of {SLOW_DISK_HANDOVER}=false"
    if not any(speeds.must_yield(disk.broker_id, to=other) for other in running):
        return "No other node is known to be ten times as fast, so this node keeps its leaderships"
    return "The node gives up its leaderships, and leaves the in-sync replicas wherever enough faster replicas remain"


def _seconds(disk: DiskSpeed) -> str:
    return f"{disk.sync_ms / 1000:.1f} s"
