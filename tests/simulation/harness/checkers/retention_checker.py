"""S32: no replica deletes a record that the cluster's retention keeps and no trim has covered.

S34: a follower deletes only what a leader has deleted, unless its disk is nearly full or the topic has outgrown it.

All kinds of runs have this checker. It notes each batch's time and size when it is written, so damage on a disk can't
mislead it. It computes the retention by itself, from the metadata and the files of all nodes. Tiered topics are left to
`tiering/checkers.py` (R1).
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from unittest.mock import patch

from logstore.log import retention
from logstore.partition_log import PartitionLog
from logstore.shortening import Shortening
from metadata.broker_settings import CLUSTER_WIDE
from metadata.image import Image
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.virtual_loop import current_process
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

NO_LIMIT: Final = float("inf")
WEEK_MS: Final = 7 * 24 * 3_600_000


class Limits(NamedTuple):
    """A record may go when it is older than `age_ms`, or when `size_bytes` of later records are left."""

    age_ms: float
    size_bytes: float
    deletes: bool

    @classmethod
    def of(cls, settings: Mapping[str, str], base: "Limits | None" = None, prefix: str = "") -> "Limits":
        age_ms, size_bytes, deletes = base or (WEEK_MS, NO_LIMIT, True)
        age_ms = float(settings.get(f"{prefix}retention.ms", age_ms))
        size_bytes = float(settings.get(f"{prefix}retention.bytes", size_bytes))
        deletes = "delete" in settings.get(f"{prefix}cleanup.policy", "delete" if deletes else "")
        return cls(NO_LIMIT if age_ms < 0 else age_ms, NO_LIMIT if size_bytes < 0 else size_bytes, deletes)


class RetentionChecker:
    def __init__(self, cluster: "SimulatedCluster") -> None:
        self.files_at: Callable[[Image], list[Limits]] = lambda _image: [
            Limits.of(cluster.config_of(node_id).topic_defaults) for node_id in cluster.node_ids
        ]
        """Returns the limits of the files that count in an image. Runs that change files replace it."""
        self.expiries_count = 0
        """How many deletions the cluster's retention has allowed."""
        self._cluster = cluster
        self._batches: defaultdict[Key, dict[int, tuple[int, int]]] = defaultdict(dict)
        """By each batch's last offset, its earliest time and largest size in any replica."""
        self._covered = Counter[Key]()
        """The offsets before which records may be deleted."""
        self._decided = Counter[Key]()
        """The offsets before which a leader has deleted records, or a follower that lacked space."""
        self._is_shortening = False

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for owner, name, wrapper in (
                (PartitionLog, "write", self._write),
                (PartitionLog, "begin_trim", self._trim),
                (PartitionLog, "delete_records_before", self._trim),
                (PartitionLog, "truncate_fully_and_start_at", self._start_at),
                (Shortening, "replace", self._shorten),
                (retention._Trim, "__init__", self._move_start),
            ):
                stack.enter_context(patch.object(owner, name, wrapper(getattr(owner, name))))
            yield

    def _now_ms(self) -> int:
        """The time by the node's own clock. S20 has its own checks."""
        return self._cluster.machines[current_process().address].clock.wall_ms()

    def _write(self, real: Any) -> Any:
        def write(log: PartitionLog, buffer: Any, *args: Any) -> None:
            real(log, buffer, *args)
            batches, now_ms = self._batches[log.key], self._now_ms()
            for one in iterate_batches(buffer):
                time_ms, size_bytes = batches.get(one.next_offset - 1, (now_ms, 0))
                batches[one.next_offset - 1] = min(time_ms, now_ms, one.max_timestamp), max(size_bytes, one.size_bytes)

        return write

    def _shorten(self, real: Any) -> Any:
        def replace(shortening: Shortening) -> Any:
            with patch.object(self, "_is_shortening", new=True):
                return real(shortening)

        return replace

    def _trim(self, real: Any) -> Any:
        """A leader trims its log on request, while a follower only adopts its leader's start."""

        def trim(log: PartitionLog, offset: int, *args: Any) -> None:
            replica = self._node()._reconciler.replicas.get(log.key)
            if replica is not None and replica.is_leader and not self._is_shortening:
                self._covered[log.key] = max(self._covered[log.key], offset)
            real(log, offset, *args)

        return trim

    def _start_at(self, real: Any) -> Any:
        def truncate_fully_and_start_at(log: PartitionLog, offset: int, **how: Any) -> Any:
            self._cluster.watch.check(self._may_delete, log, min(offset, log.log_end_offset))
            self._cluster.watch.check(self._may_decide, log, offset)
            return real(log, offset, **how)

        return truncate_fully_and_start_at

    def _move_start(self, real: Any) -> Any:
        def move_start(trim: object, log: PartitionLog, offset: int, **how: Any) -> None:
            self._cluster.watch.check(self._may_delete, log, offset)
            self._cluster.watch.check(self._may_decide, log, offset)
            real(trim, log, offset, **how)

        return move_start

    def _node(self) -> Any:
        return self._cluster.processes[current_process().address].node

    def _may_decide(self, log: PartitionLog, start_offset: int) -> None:
        if log.config.is_tiered:
            self._decided[log.key] = max(self._decided[log.key], start_offset)  # tiering may be switched off
        if start_offset <= max(log.log_start_offset, self._decided[log.key]):
            return
        node = self._node()
        replica = node._reconciler.replicas.get(log.key)
        is_leader = replica is not None and replica.is_leader
        is_nearly_full = log.disk.is_nearly_full or log.disk.is_full
        short_space = node._directories.space.short_space()
        has_outgrown_disk = short_space is not None and log.topic_id in short_space.outgrown
        if not (is_leader or is_nearly_full or has_outgrown_disk):
            what = f"node {node.broker_id} deletes {log.name} before {start_offset}"
            raise ViolationError("S34", f"{what}, and leaders have deleted it only before {self._decided[log.key]}")
        self._decided[log.key] = start_offset

    def _may_delete(self, log: PartitionLog, end_offset: int) -> None:
        """Judge by the latest metadata, and by the node's own if that was current at some time in this process."""
        watch, node = self._cluster.watch, self._node()
        trimmed_to = watch.partitions[log.key].deleted_to if log.key in watch.partitions else 0
        offsets = range(max(log.log_start_offset, self._covered[log.key], trimmed_to), end_offset)
        images = [watch.image, node.image] if node._directories.proofs.has_registered else [watch.image]
        topics = [(image, image.topics[log.topic_id]) for image in images if log.topic_id in image.topics]
        if not offsets or not topics or any(one.configs.get("remote.storage.enable") == "true" for _, one in topics):
            return
        limits = [Limits.of(topic.configs, self._defaults(image)) for image, topic in topics]
        if all(kept := [self._kept_offsets(log.key, offsets, one) for one in limits]):
            what = f"node {node.broker_id} deletes {log.name} before {end_offset}"
            raise ViolationError("S32", f"{what}, and no trim covers offset {kept[0][-1]}, which {limits[0]} keeps")
        self._covered[log.key] = end_offset
        self.expiries_count += 1
        if self._is_shortening and log.key in watch.partitions:  # the watch itself sees only whole segments expire
            watch.partitions[log.key].deleted_to = end_offset

    def _defaults(self, image: Image) -> Limits:
        ages, sizes, deletes = zip(*self.files_at(image) or [(0, 0, True)], strict=True)
        return Limits.of(
            image.broker_configs.get(CLUSTER_WIDE, {}), Limits(max(ages), max(sizes), all(deletes)), "log."
        )

    def _kept_offsets(self, key: Key, offsets: range, limits: Limits) -> list[int]:
        """Return the last offsets of the batches in `offsets` that the limits keep, from the newest to the oldest."""
        kept, later_bytes, now_ms = [], 0, self._now_ms()
        for offset, (time_ms, size_bytes) in sorted(self._batches[key].items(), reverse=True):
            may_go = limits.deletes and (now_ms - time_ms > limits.age_ms or later_bytes >= limits.size_bytes)
            if offset in offsets and not may_go:
                kept.append(offset)
            later_bytes += size_bytes
        return kept
