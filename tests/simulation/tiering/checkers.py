"""The checkers of R1 to R4, and of S13 for new replicas. They read the store's files and the committed metadata."""

import contextlib
from collections.abc import Coroutine, Iterator
from typing import TYPE_CHECKING, Any, TypeVar
from unittest.mock import patch

from archive.checkpoints import CHECKPOINTS_PREFIX, Checkpoint, decode_checkpoint
from archive.manifests import entries_from
from archive.names import parse_key
from archive.partition_files import PartitionFiles
from archive.schedule_files import schedule_files_of
from archive.store import StoreError
from broker.remote.uploads import Uploads
from broker.replication.replica import Replica
from logstore.log import retention
from logstore.log_answers import OffsetOutOfRangeError
from logstore.partition_log import PartitionLog
from metadata.image import Image
from metadata.remote.remote_state import UploadedPartition
from metadata.remote.topic_rules import has_remote_storage
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.virtual_loop import current_process
from tests.simulation.tiering.store import RemoteFiles
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

Result = TypeVar("Result")


def _at_once(work: Coroutine[Any, Any, Result]) -> Result:
    try:
        work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    raise AssertionError("the files of the store are read without waiting")


class StoreCheckers:
    def __init__(self, cluster: "SimulatedCluster", content: RemoteFiles, *, has_retention: bool) -> None:
        self.new_replicas = 0
        """Those that began above the partition's start."""
        self._cluster = cluster
        self._watch = cluster.watch
        self._content = content
        self._has_retention = has_retention
        self._image = cluster.watch.image
        self._compared: set[str] = set()
        self._names: dict[tuple[str, int], frozenset[str]] = {}
        self._checkpoints: dict[bytes, Checkpoint] = {}

    def _files(self, key: Key) -> PartitionFiles:
        return PartitionFiles(self._content, *key)  # type: ignore[arg-type] # it is only read

    # ---- commits

    def on_commit(self, image: Image) -> None:
        before, self._image = self._image, image
        for topic in image.topics.values():
            for key in (
                (topic.topic_id, at) for at in range(len(topic.partitions)) if has_remote_storage(topic.configs)
            ):
                uploaded, checkers = image.remote.partition(*key), self._watch.of(key)
                checkers.uploaded_to = uploaded.end_offset
                if self._has_retention:
                    checkers.deleted_to = max(checkers.deleted_to, uploaded.start_offset)
                if uploaded != before.remote.partition(*key):
                    self._watch.check(self._has_committed_records, key, uploaded)

    def _has_committed_records(self, key: Key, uploaded: UploadedPartition) -> None:
        """R2: the objects have the committed records without a gap; R3: all of them are there."""
        checkers, files = self._watch.of(key), self._files(key)
        if uploaded.start_offset > checkers.deleted_to:
            raise ViolationError("R1", f"{key} starts at {uploaded.start_offset}, trimmed to {checkers.deleted_to}")
        if uploaded.manifest is None or not uploaded.has_records:
            return
        if lacking := self._named(key, uploaded.manifest, uploaded.start_offset) - self._content.files.keys():
            raise ViolationError("R3", f"the manifest of {key} that is committed now lacks {sorted(lacking)}")
        offset = uploaded.start_offset
        for entry in self._objects(key, uploaded.manifest, offset):
            if entry.name not in self._compared:
                self._compared.add(entry.name)
                for batch in iterate_batches(_at_once(files.read_object(entry)).batches):
                    committed = [value for _, value in checkers.committed[batch.base_offset : batch.next_offset]]
                    if batch.base_offset > offset or list(values_of(batch)) != committed:
                        raise ViolationError("R2", f"{entry.name} lacks the committed records from {offset} on")
                    offset = batch.next_offset
            offset = entry.end_offset
        if offset != uploaded.end_offset:
            raise ViolationError("R2", f"the objects of {key} end at {offset}, not at {uploaded.end_offset}")

    def _objects(self, key: Key, name: str, start_offset: int) -> list[Any]:
        async def objects() -> list[Any]:
            return [one async for one in files.objects_from(await files.read_manifest(name), start_offset)]

        files = self._files(key)
        return _at_once(objects())

    def _named(self, key: Key, name: str, start_offset: int) -> frozenset[str]:
        if (name, start_offset) not in self._names:
            files = self._files(key)
            try:
                pages = entries_from(_at_once(files.read_manifest(name)).pages, start_offset)
                entries = [*pages, *self._objects(key, name, start_offset)]
            except StoreError as error:
                raise ViolationError("R3", str(error)) from None
            self._names[name, start_offset] = frozenset(
                files.prefix + one for one in (name, *(e.name for e in entries))
            )
        return self._names[name, start_offset]

    # ---- the sweep

    def _last_checkpoints(self) -> list[str]:
        return sorted(key for key in self._content.files if key.startswith(CHECKPOINTS_PREFIX))[-2:]

    def _needed(self, key: Key) -> set[str]:
        """What the image and the last two checkpoints name of a partition."""
        uploaded = self._image.remote.partition(*key)
        copies = [(uploaded.manifest, uploaded.start_offset)] if uploaded.has_records else []
        for data in (self._content.files[name] for name in self._last_checkpoints()):
            if data not in self._checkpoints:
                self._checkpoints[data] = decode_checkpoint(data, label="a checkpoint")
            copies += [
                (topic.partitions[key[1]].manifest, topic.partitions[key[1]].start_offset)
                for topic in self._checkpoints[data].topics
                if topic.topic_id == key[0]
            ]
        return {
            name for manifest, start in copies if manifest is not None for name in self._named(key, manifest, start)
        }

    def may_be_deleted(self, name: str) -> None:
        found, last = parse_key(name), self._last_checkpoints()
        if found is None:
            checkpoints = [decode_checkpoint(self._content.files[key], label=key) for key in last]
            last += [file.key for checkpoint in checkpoints for file in schedule_files_of(checkpoint)]
        if name in (last if found is None else self._needed((found.topic_id, found.partition))):
            raise ViolationError("R3", f"{name} is deleted, although it is needed")

    def garbage(self) -> list[str]:
        """The files that nothing names and that can't be committed any more."""
        found = {name: key for name in self._content.files if (key := parse_key(name)) is not None}
        needed = {
            name for key in {(one.topic_id, one.partition) for one in found.values()} for name in self._needed(key)
        }
        return [
            name
            for name, one in found.items()
            if name not in needed
            and (one.topic_id not in self._image.topics or one.number <= self._image.remote.partition(*one[:2]).number)
        ]

    # ---- the nodes

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for owner, name, wrapper in (
                (Uploads, "_build", self._build),
                (Replica, "fetch_now", self._fetch_now),
                (retention, "_prepare_trim", self._prepare_trim),
                (PartitionLog, "append_replicated", self._append_replicated),
            ):
                stack.enter_context(patch.object(owner, name, wrapper(getattr(owner, name))))
            yield

    def _require(self, promise: str, holds: object, message: str) -> None:
        if not holds and self._watch.violation is None:
            self._watch.violation = ViolationError(promise, f"node {current_process().address}: {message}")

    def _build(self, real: Any) -> Any:
        async def build(uploads: Uploads, led: Any, *args: Any) -> Any:
            stable_offset = led.log.last_stable_offset
            built = await real(uploads, led, *args)
            end_offset = 0 if built is None else built.head.end_offset
            holds = end_offset <= max(stable_offset, led.log.last_stable_offset)
            self._require("R2", holds, f"an object of {led.log} ends at {end_offset}, stable is {stable_offset}")
            return built

        return build

    def _fetch_now(self, real: Any) -> Any:
        def fetch_now(replica: Replica, offset: int, **how: Any) -> Any:
            try:
                return real(replica, offset, **how)
            except OffsetOutOfRangeError:
                checkers = self._watch.of(replica.key)
                is_wrong = checkers.state is not None and checkers.deleted_to <= offset < replica.log.log_start_offset
                self._require("R4", not is_wrong, f"offset {offset} of {replica.log} is called out of range")
                raise

        return fetch_now

    def _prepare_trim(self, real: Any) -> Any:
        def prepare_trim(log: PartitionLog, offset: int) -> Any:
            checkers = self._watch.of(log.key)
            allowed = max(checkers.deleted_to, checkers.uploaded_to or 0)
            self._require("R1", offset <= allowed, f"{log} is freed up to {offset}, stored or deleted is {allowed}")
            return real(log, offset)

        return prepare_trim

    def _append_replicated(self, real: Any) -> Any:
        def append_replicated(log: PartitionLog, buffer: Any, **how: Any) -> Any:
            checkers = self._watch.of(log.key)
            if log.config.is_tiered and checkers.deleted_to < log.log_start_offset == log.log_end_offset:
                self.check_new_replica(log)
            return real(log, buffer, **how)

        return append_replicated

    def check_new_replica(self, log: PartitionLog) -> None:
        """Call it in the log's process."""
        self.new_replicas += 1
        unknown = self._leaders_producers(log) - log.known_producers().entries.packed.keys()
        self._require("S13", not unknown, f"{log} begins without the producers {sorted(unknown)}")

    def _leaders_producers(self, log: PartitionLog) -> set[int]:
        """Those that the leader knows, and whose last batch is only in the store."""
        deleted_to = self._watch.of(log.key).deleted_to
        for _, replica in self._cluster.replicas():
            if replica.key == log.key and replica.is_leader and (state := replica.log.producers._state) is not None:
                return {
                    producer_id
                    for producer_id in state.entries
                    if (batches := state.entries[producer_id].batches)
                    and deleted_to <= batches[-1].last_offset < log.log_start_offset
                }
        return set()
