"""What health says about damage: each replica that is not repaired yet, and what each disk has lately done (S18)."""

from collections import Counter, defaultdict, deque
from collections.abc import Container, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from broker.disks.disk_space import reported_path
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.repair.donors import Responses
from logstore.damage_repair import LogGap
from logstore.partition_log import PartitionLog

REMEMBERED_MS: Final = 24 * 3_600_000
FAILING_REPAIRS: Final = 3
"""The number of repairs within a day from which a disk counts as failing."""


class _Repair(NamedTuple):
    at_ms: float
    log_name: str


class DiskHistory:
    """The repairs and failures of this process's log directories, by path."""

    def __init__(self, node: NodeContext) -> None:
        self.repair_counts = Counter[str]()
        self.has_entries = False
        self._node = node
        self._repairs = defaultdict[str, deque[_Repair]](lambda: deque(maxlen=FAILING_REPAIRS))
        self._failures: dict[str, tuple[float, str]] = {}

    def note_repair(self, log: PartitionLog) -> None:
        self.has_entries = True
        self.repair_counts[log.disk.path] += 1
        repairs = self._repairs[log.disk.path]
        repairs.append(_Repair(self._node.clock.monotonic_ms(), log.name))
        if len(repairs) == FAILING_REPAIRS and self._is_recent(repairs[0].at_ms):
            self.note_failure(log, f"has needed {FAILING_REPAIRS} or more repairs within a day")

    def note_failure(self, log: PartitionLog, text: str) -> None:
        """Let the log's disk count as failing for a day. `text` says what the disk has done."""
        self.has_entries = True
        self._failures[log.disk.path] = self._node.clock.monotonic_ms(), text

    def failures(self) -> dict[str, str]:
        """Return what each failing disk has done, by its reported path."""
        return {reported_path(path): text for path, (at_ms, text) in self._failures.items() if self._is_recent(at_ms)}

    def findings(self) -> Iterator[Finding]:
        for path, text in self.failures().items():
            yield Finding(
                Condition.DISK_FAILING,
                f"the disk of {path} on node {self._node.broker_id} {text}, so other replicas lead where they can: "
                "replace it. This warning ends after a day, or when the node restarts",
            )
        for path, repairs in self._repairs.items():
            latest = repairs[-1]
            if self._is_recent(latest.at_ms):
                yield Finding(
                    Condition.LOG_REPAIRED,
                    f"node {self._node.broker_id} has repaired damaged records of {latest.log_name}: check the disk of "
                    f"{reported_path(path)}. This notice ends after a day",
                )

    def _is_recent(self, at_ms: float) -> bool:
        return self._node.clock.monotonic_ms() - at_ms < REMEMBERED_MS


def join_lost_files(gaps: list[LogGap], lost: Container[LogGap]) -> list[LogGap]:
    """Return the gaps, with one gap for each run of files that are `lost`. It is the first with a later end."""

    def is_lost_file(gap: LogGap) -> bool:
        return gap.is_lost_file and gap in lost

    joined = gaps[:1]
    for before, gap in pairwise(gaps):
        are_adjacent = before.next_offset == gap.offset
        if are_adjacent and is_lost_file(before) and is_lost_file(gap):
            joined[-1] = joined[-1]._replace(next_offset=gap.next_offset)
        else:
            joined.append(gap)
    return joined


def gap_finding(
    log: PartitionLog, gap: LogGap, responses: Responses, *, node_id: int, is_stuck: bool
) -> Finding | None:
    """Say why a gap is not repaired, or return None if its repair is under way.

    `is_stuck` says that the replica leads, and that all other in-sync replicas are damaged too.
    """
    subject = f"offsets {gap.offset} to {gap.next_offset - 1} of {log.name}"
    command = f"kraft partition repair {log.name}"
    if any(lost_gap.offset == gap.offset for lost_gap in log.lost_gaps):
        cause = " (a segment file is missing, or has lost its end)" if gap.is_lost_file else ""
        text = f"{subject} are damaged{cause}, and no replica has them: `{command} --accept-loss` gives them up"
        return Finding(Condition.BATCH_LOST, text)
    if responses.failure:
        text = f"node {node_id} can't write the repair of {subject}: {responses.failure}"
        return Finding(Condition.REPAIR_WAITS, text)
    if responses.awaited_ids:
        return Finding(
            Condition.REPAIR_WAITS,
            f"the repair of {subject} on node {node_id} waits for node {min(responses.awaited_ids)}, which may have "
            "the only intact copy: start that node, or check its disk",
        )
    if not is_stuck:
        return None
    if responses.is_uploaded:
        return Finding(Condition.LOG_DAMAGED, uploaded_advice(subject))
    has_exact_donor = bool(responses.donor_ids) and not log.may_have_holes
    if responses.holder_ids and not has_exact_donor:
        text = f"{subject} are damaged, and no replica's version of them fits: `{command}` shows what can be kept"
        return Finding(Condition.BATCH_LOST, text)
    return None


def uploaded_advice(subject: str) -> str:
    return f"{subject} are damaged, but remote storage has them: lower local.retention.ms until their segment is freed"


def unreadable_text(log: PartitionLog, node_id: int) -> str:
    if log.sync_failure is not None:
        return (
            f"the disk of broker {node_id} had no space to fsync {log.name} ({log.sync_failure}), so that replica "
            "refuses writes: free space or raise the quota, then restart the node"
        )
    return (
        f"the disk of broker {node_id} has failed a read of {log.name} from offset "
        f"{log.stopped_from} on, so that replica refuses writes: repair the disk, then restart the node. If the "
        "read fails again and no other replica takes over, follow docs/operate/damage.md#an-unreadable-sector"
    )


def damage_text(log: PartitionLog, *, node_id: int) -> str:
    """Return the text of `log_damaged` for a log."""
    if log.stopped_from is not None and log.is_only_unreadable:
        return unreadable_text(log, node_id)
    reason = f"{log.name} on broker {node_id} is damaged from offset {log.damaged_from} on: what is intact is served"
    if log.stopped_from is None:
        return (
            f"{reason}; check the disk of {reported_path(log.disk.path)}, and see `kraft partition repair {log.name}`"
        )
    reason += ", writes are refused; see `kraft log verify`"
    lacks_only_end = log.stopped_from == log.log_end_offset and all(gap.offset < log.stopped_from for gap in log.gaps)
    if lacks_only_end:
        reason += (
            ". Only its end is missing, as in a folder that is from a backup or was moved after a crash, or after "
            "damage to the redo log"
        )
    return (
        f"{reason}. If no other replica takes over, `kraft partition repair {log.name}` shows what is lost, and "
        "its option --accept-loss gives that up"
    )
