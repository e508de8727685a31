"""Writes records to a topic in record batches, and keeps track of which records were acknowledged.

It builds the batches itself, as a Kafka client does, so that it controls keys, partitions and compression. They are
numbered, repeated and halved by `kraft_log/core/producing/write_rules.py`. Only batches with acks=all have numbers.

The partitions of a run are written side by side, and the next run begins when all have ended. So each key keeps its
order, and each partition has at most one batch in doubt. `write_plan.py` chooses the partitions and the size of the
runs, and small numbered batches make their first attempt together (`bundles.py`).

Invariants:
- A numbered batch that was sent never goes to another partition, because only its own partition can recognize a copy
  that a proxy has delivered (P2). It is repeated only as it was, and is not cut at a refused line.
- A batch without numbers is never sent again if it may have reached a leader (S15).
"""

from __future__ import annotations

import contextlib
import math
import threading
import time
from bisect import bisect_left
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from cli.client.command_session import CommandSession, failure_of, run_or_fail
from cli.client.concurrent_requests import AT_ONCE_FIRST, AT_ONCE_MAX, ConcurrentRequests
from cli.client.http_client import HttpClient, RequestFailure
from cli.records.inputs.line_runs import RUN_RECORDS, InputRun, RunScale
from cli.records.inputs.needed_options import CORRECTED
from cli.records.producing.resumption import ResumePoint
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.links.sizes import RUN_TARGET_S, batch_slices
from kraft_log.core.links.uploads_ahead import pays_to_upload_ahead
from kraft_log.core.producing.bundles import NEAR_AT_ONCE, Bundles, Part, bundle_bytes, fill_bundles
from kraft_log.core.producing.write_plan import RUN_BYTES, Layout, PartitionChoice, RunSize, gathering_s, layout_of
from kraft_log.core.producing.write_rules import Identities, Sequencer, Stamp, is_about_records, send_batches
from kraft_log.core.protocol.foreign_answers import unconfirmed_write
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import Refused, Unavailable
from wire.compression import Compression
from wire.record_batch import assemble_batch, build_batch
from wire.record_columns import encode_columns

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cli.records.inputs.line_runs import Line
    from kraft_log.api_types import PartitionData, RecordBatchResponse
    from kraft_log.core.protocol.calls import Answer, Call

Acks = Literal["all", "-1", "0", "1"]

RECORD_BATCH: Final = "application/vnd.kafka.recordbatch"
LEADERS_AGE_S_MIN: Final = 0.2
LEADERS_AGE_S_MAX: Final = 5.0
LOOK_UP_SHARE: Final = 0.03
"""The share of its time that the command may spend on asking which partitions take records, within these two ages."""
COUNT_AGE_S: Final = 1.0
"""After this time, the producer asks again how many partitions the topic has, before its next write."""
RECORD_OVERHEAD_BYTES: Final = 12


@dataclass(frozen=True, slots=True)
class ProduceOptions:
    """The options for all records."""

    topic: str
    partition: int | None = None
    acks: Acks = "all"
    compression: Compression | None = None
    """The codec of the batches, or None for that of the topic."""
    headers: tuple[tuple[str, bytes | None], ...] = ()
    """The headers that are added to every record, after the record's own headers."""
    by_key: bool = False
    """Whether to choose partitions by key even if the input names a partition for a record."""
    keeps_partitions: bool = False
    """Whether exported records keep their partitions even if their keys may belong in others."""
    noun: str = "line"
    """What messages call one record of the input, such as "line", "element" or "file"."""
    run_scale: RunScale = field(default_factory=RunScale)
    """The scale by which the input is divided into runs."""


@dataclass(slots=True)
class PartitionReceipt:
    """The acknowledged records of one partition."""

    records: int = 0
    first_offset: int = -1
    last_offset: int = -1


@dataclass(slots=True)
class Receipts:
    """Counts of the acknowledged records."""

    partitions: dict[int, PartitionReceipt] = field(default_factory=dict)
    records: int = 0
    bytes: int = 0

    def add(self, partition: int, lines: InputRun, offsets: tuple[int, int] | None) -> None:
        """Count an acknowledged batch. `offsets` are its first and its last offset, if they are known."""
        receipt = self.partitions.setdefault(partition, PartitionReceipt())
        if offsets is not None:
            if receipt.first_offset < 0:
                receipt.first_offset = offsets[0]
            receipt.last_offset = offsets[1]
        receipt.records += len(lines)
        self.records += len(lines)
        self.bytes += lines.size_bytes


class SentBatch(NamedTuple):
    """What a later command needs to find a batch in its partition."""

    partition: int
    stamp: Stamp
    records_count: int
    offset_min: int
    """All offsets below this one were committed before the batch was sent."""


class _Repeat(NamedTuple):
    """A part that goes again by itself."""

    part: Part[InputRun]
    spent_s: float
    """How much of its timeout the bundle has used up."""


class _RecordRefusal(Failure):
    """The cluster has refused the record with this line number, and would take others."""

    def __init__(self, number: int, noun: str, failure: Failure) -> None:
        super().__init__(f"{noun} {number}: {failure.message}", failure.exit_code)
        self.number = number


class Producer:
    """Writes the records of one `kraft produce` command to its topic, and counts them in `receipts`."""

    def __init__(self, client: HttpClient, options: ProduceOptions, start: ResumePoint) -> None:
        """`start` names the records that an earlier command has written, and which the caller leaves out."""
        self.receipts = Receipts()
        self.is_resumed = start != ResumePoint()
        self.doubts: dict[int, InputRun] = {}
        """The batch of each partition that is under way, or that may have been written when `write` failed.

        Either all of its records are in the partition, or none is. For scheduled records the partition is negative,
        and any of them may be stored.
        """
        self._finished = start
        """The point after the last run that was written completely."""
        self._unfinished: InputRun | None = None
        self._client = client
        self._session = CommandSession(client)
        self._options = options
        listed = client.api.list_partitions(options.topic)["data"]
        described = client.api.get_topic(options.topic)
        self.ids = described["cluster_id"], described["topic_id"]
        self._first_offsets = {entry["partition_id"]: entry["high_watermark"] or 0 for entry in listed}
        self._stamps: dict[tuple[int, int], Stamp | None] = {}
        """The numbers of each batch of the unfinished run, by its partition and its first line."""
        self._partitions_count = len(listed)
        self._count_due_s = time.monotonic() + COUNT_AGE_S
        self._check_requested_partition()
        self._writable = _writable_partitions(listed)
        self._look_up_due_s = time.monotonic() + LEADERS_AGE_S_MIN
        self._choice = PartitionChoice(time.monotonic_ns() // 1000)
        self._acknowledged: list[InputRun] = []  # the parts of the unfinished run
        self._compression = self._topic_compression() if options.compression is None else options.compression
        self._identities = self._get_identities()
        self._sequencers: dict[int, Sequencer] = {}
        self._concurrent = ConcurrentRequests(
            client, first=AT_ONCE_MAX if client.is_far else AT_ONCE_FIRST, slow_s=RUN_TARGET_S
        )
        self._bundles = Bundles(self._session, options.topic)
        self._concurrent_bundles = ConcurrentRequests(
            client, first=AT_ONCE_MAX if client.is_far else NEAR_AT_ONCE, slow_s=RUN_TARGET_S
        )
        self._repeats: dict[int, _Repeat] = {}
        """The parts of the unfinished run that a bundle has not written, by partition."""
        self._has_lost_bundle = False
        """Whether a bundle of this run has written nothing. The rest then goes alone, until the first failure."""
        self._run_size = RunSize()
        self._uploads_ahead = False
        self._refusals: list[_RecordRefusal] = []
        self._failures: list[Failure] = []
        self._mutex = threading.Lock()
        self._is_abandoned = False
        """Whether `write` has raised. Threads that still run then begin no batch, and change nothing in the report."""

    def _check_requested_partition(self) -> None:
        requested = self._options.partition
        if requested is not None and requested >= self._partitions_count:
            last = self._partitions_count - 1
            raise Failure(
                f"topic {self._options.topic} has no partition {requested}: it has 0 to {last}", ExitCode.NOT_FOUND
            )

    def write(self, run: InputRun) -> None:
        """Write one run; its batches are acknowledged when this returns.

        If one record is refused, all records before it are written before its Failure is raised.
        """
        self._acknowledged.clear()
        self._stamps.clear()
        self._repeats.clear()
        self._has_lost_bundle = False
        self._unfinished = run
        earlier_bytes = self.receipts.bytes
        began_s = time.monotonic()
        parts = self._split_by_partition(run)
        self._uploads_ahead = pays_to_upload_ahead(self._options.run_scale.factor, len(parts))
        try:
            left = self._send_bundles(parts)
            list(self._concurrent.map(lambda part: self._send(*part), left))
        except BaseException:
            with self._mutex:
                self._is_abandoned = True
            raise
        if self._failures or self._refusals:
            raise self._failures[0] if self._failures else min(self._refusals, key=lambda refusal: refusal.number)
        self._finished = ResumePoint.from_line(run.numbers[-1] + 1, self._finished.later)
        self._unfinished = None
        fullness = _fullness(self.receipts.bytes - earlier_bytes, len(run))
        self._scale_runs(fullness, len(parts), time.monotonic() - began_s)

    def _scale_runs(self, fullness: float, partitions_count: int, seconds: float) -> None:
        """Adapt the next run to the last one."""
        self._run_size.note(self._session, fullness=fullness, partitions_count=partitions_count, seconds=seconds)
        scale = self._options.run_scale
        scale.factor = self._run_size.scale
        scale.due_s = time.monotonic() + gathering_s(scale.factor) if scale.factor > 1 else math.inf

    def resume_point(self, *, with_doubtful: bool = False) -> ResumePoint:
        """Return which records of the input are acknowledged. With `with_doubtful`, those in `doubts` count too."""
        if self._unfinished is None:
            return self._finished
        parts = [*self._acknowledged, *(self.doubts.values() if with_doubtful else ())]
        return self._finished.after(self._unfinished.numbers, (number for part in parts for number in part.numbers))

    def sent_batches(self) -> list[SentBatch] | None:
        """Return the batches in `doubts` that may have left, or None if they have no numbers by which to find them."""
        if self.doubts and self._identities is None:
            return None
        batches = []
        for partition, lines in sorted(self.doubts.items()):
            if stamp := self._stamps.get((partition, lines.numbers[0])):
                receipt = self.receipts.partitions.get(partition, PartitionReceipt())
                offset_min = max(self._first_offsets.get(partition, 0), receipt.last_offset + 1)
                batches.append(SentBatch(partition, stamp, len(lines), offset_min))
        return batches

    def _split_by_partition(self, run: InputRun) -> dict[int, InputRun]:
        """Divide the run by partition."""
        if self._options.partition is not None:
            return {self._options.partition: run}
        is_unkeyed = run.keys is None and run.others is None
        # An old number misplaces no record without a key, so a far cluster is asked less often.
        if time.monotonic() >= self._count_due_s + (LEADERS_AGE_S_MAX if is_unkeyed and self._client.is_far else 0):
            self._count_partitions()
        keys: Sequence[bytes | None]
        named = {}
        if run.others is None:
            keys = run.keys or [None] * len(run)
        else:
            keys = [line.key for line in run.others]
            named = {} if self._options.by_key else self._named_partitions(run.others)
        fullness = 1.0
        if self._partitions_count > 1 and run.keys is None and None in keys:
            if time.monotonic() >= self._look_up_due_s:
                self._look_up_leaders()
            if self._options.run_scale.factor > 1:
                fullness = _fullness(run.size_bytes, len(run))
        indexes = self._choice.divide(Layout(self._partitions_count, self._writable), keys, named, fullness)
        if len(indexes) == 1:
            return dict.fromkeys(indexes, run)
        return {partition: run.select(some) for partition, some in indexes.items()}

    def _count_partitions(self) -> None:
        """Ask how many partitions the topic has now, so that a key goes where other producers send it.

        The request is retried like a write, and raises Failure, because an old number would misplace keys silently.
        """
        topic = self._client.api.using(patient=True).get_topic(self._options.topic)
        self._partitions_count = topic["partitions_count"]
        self._count_due_s = time.monotonic() + COUNT_AGE_S

    def check_partitions(self, run: InputRun) -> None:
        """Raise the Failure that `write` would raise for a record whose partition the topic lacks."""
        if self._options.partition is None and not self._options.by_key:
            self._named_partitions(run.others or ())

    def _named_partitions(self, lines: Sequence[Line]) -> dict[int, int]:
        """Return the partition of each record that names its own, by the record's index."""
        return {
            index: self._check_partition(line.partition, line)
            for index, line in enumerate(lines)
            if line.partition is not None
        }

    def _check_partition(self, partition: int, line: Line) -> int:
        if partition >= self._partitions_count:  # it may have just been added
            self._count_partitions()
        if partition < self._partitions_count:
            return partition
        options = self._options
        last = self._partitions_count - 1
        raise Failure(
            f"{options.noun} {line.number} is of partition {partition}, but topic {options.topic} has only 0 to {last}:"
            " --by-key chooses others",
            ExitCode.NOT_FOUND,
            needed_options=["--by-key", CORRECTED],
        )

    def _look_up_leaders(self) -> None:
        """Find out again which partitions take records, because a batch can't change its partition once it is sent."""
        began_s = time.monotonic()
        api = self._client.api.using(retry=False, timeout_s=self._session.attempt_s)
        with contextlib.suppress(Failure):  # the write reports the failure if it lasts
            self._writable = _writable_partitions(api.list_partitions(self._options.topic)["data"])
        now_s = time.monotonic()
        self._look_up_due_s = now_s + min(max((now_s - began_s) / LOOK_UP_SHARE, LEADERS_AGE_S_MIN), LEADERS_AGE_S_MAX)

    def _send_bundles(self, parts: dict[int, InputRun]) -> list[tuple[int, InputRun]]:
        """Make the first attempt for the batches that can share a request. Return the parts that are not written."""
        if self._identities is None or len(parts) == 1:
            return list(parts.items())
        bytes_max = bundle_bytes(is_far=self._client.is_far)
        groups = list(fill_bundles(parts.items(), lambda part: _measure(part[1]), bytes_max))
        bundles = [group for group in groups if len(group) > 1]
        written = set[int]().union(*self._concurrent_bundles.map(self._send_bundle, bundles))
        return [(partition, lines) for partition, lines in parts.items() if partition not in written]

    def _send_bundle(self, group: list[tuple[int, InputRun]]) -> list[int]:
        """Send one batch to each of the partitions, and return those that have written it. Note any Failure."""
        if self._has_lost_bundle or not self._bundles.is_usable:
            return []
        began_s = time.monotonic()
        deadline_s = began_s + self._session.timeout_s
        parts = [run_or_fail(self._to_part(partition, lines, deadline_s)) for partition, lines in group]
        with self._mutex:
            if self._is_abandoned or self._failures:
                return []
            self.doubts.update(group)
        scale = self._options.run_scale.factor
        run_or_fail(
            self._bundles.send(parts, deadline_s, {"_is_given_up": lambda: self._is_abandoned}, run_scale=scale)
        )
        spent_s = min(time.monotonic() - began_s, self._session.attempt_s)
        with self._mutex:
            if not self._is_abandoned:
                for part in parts:
                    self._note_part(part, spent_s)
        written = [part.partition for part in parts if part.offset is not None]
        if not written:
            self._has_lost_bundle = True
        return written

    async def _to_part(self, partition: int, lines: InputRun, deadline_s: float) -> Part[InputRun]:
        sequencer = self._sequencer(partition)
        batch = await sequencer.number(lines, deadline_s)
        self._stamps[partition, lines.numbers[0]] = batch.stamp
        return Part(partition, sequencer, batch, self._build_batch(lines, batch.stamp), is_record_batch=True)

    def _note_part(self, part: Part[InputRun], spent_s: float) -> None:
        lines = part.batch.records
        if part.offset is not None:
            self._note_written(part.partition, lines, (part.offset, part.offset + len(lines) - 1))
            return
        self._repeats[part.partition] = _Repeat(part, spent_s)
        if not part.batch.is_in_doubt:
            del self.doubts[part.partition]
        if part.throttled is not None:
            self._failures.append(failure_of(part.throttled))

    def _note_written(self, partition: int, lines: InputRun, offsets: tuple[int, int] | None) -> None:
        self._acknowledged.append(lines)
        del self.doubts[partition]
        self.receipts.add(partition, lines, offsets)

    def _sequencer(self, partition: int) -> Sequencer:
        assert self._identities is not None
        if partition not in self._sequencers:
            self._sequencers[partition] = Sequencer(
                self._session, self._identities.after, self._options.topic, partition, lambda: self._is_abandoned
            )
        return self._sequencers[partition]

    def _send(self, partition: int, lines: InputRun) -> None:
        """Write the records to the partition, up to the first record that is refused, and note any Failure."""
        is_repeat = partition in self._repeats
        if self._refusals and not is_repeat:
            lines = lines[: bisect_left(lines.numbers, min(refusal.number for refusal in self._refusals))]
        try:
            if lines:
                batches = [lines] if is_repeat else self._batches_of(lines)
                run_or_fail(send_batches(batches, partial(self._send_batch, partition)))
        except _RecordRefusal as refusal:
            self._refusals.append(refusal)
        except Failure as failure:
            self._failures.append(failure)

    def _batches_of(self, lines: InputRun) -> list[InputRun]:
        if self._options.run_scale.factor <= 1:
            return [lines]
        return [lines[part] for part in batch_slices(size + RECORD_OVERHEAD_BYTES for size in lines.sizes())]

    async def _send_batch(self, partition: int, lines: InputRun, following: InputRun | None) -> None:
        """Write the records as one batch, and count them. After any partition's failure, no batch is begun."""
        with self._mutex:
            if self._is_abandoned or self._failures:
                return
            self.doubts[partition] = lines
        try:
            answer = await self._post(partition, lines, following if self._uploads_ahead else None)
        except (Refused, Unavailable) as error:
            with self._mutex:
                if not self._is_abandoned:
                    del self.doubts[partition]
            if len(lines) == 1 and is_about_records(error):
                raise _RecordRefusal(lines.numbers[0], self._options.noun, failure_of(error)) from None
            raise
        offsets = None if answer is None else _offsets_in(answer)
        with self._mutex:
            if not self._is_abandoned:
                self._note_written(partition, lines, offsets)

    async def _post(self, partition: int, lines: InputRun, following: InputRun | None) -> Answer | None:
        """Send a batch. Return the answer, or None if it has no offsets."""
        topic = self._options.topic
        acks = self._options.acks
        repeat = self._repeats.pop(partition, None)

        def build(lines: InputRun, stamp: Stamp | None, timeout_ms: int | None) -> tuple[Call[object], dict[str, str]]:
            self._stamps[partition, lines.numbers[0]] = stamp
            call = CALLS.produce_record_to_partition(topic, partition, {}, acks=acks, timeout=timeout_ms)
            if repeat is not None and repeat.part.batch.stamp == stamp:
                body = repeat.part.body  # a new one would have other timestamps
            else:
                body = self._build_batch(lines, stamp)
            return call._replace(body=body, content_type=RECORD_BATCH), {}

        if self._identities is None:
            return await self._session.request(build(lines, None, None)[0])
        deadline_s = time.monotonic() + self._session.timeout_s - (0 if repeat is None else repeat.spent_s)
        return await self._sequencer(partition).write(
            lines, build, deadline_s, following=following, run_scale=self._options.run_scale.factor
        )

    def _build_batch(self, lines: InputRun, stamp: Stamp | None) -> bytearray:
        headers = self._options.headers
        now_ms = time.time_ns() // 1_000_000
        fields: dict[str, Any] = {"compression": self._compression}
        fields |= {} if stamp is None else stamp._asdict()
        if lines.others is None:
            parts = encode_columns(lines.keys, lines.values, headers)
            return assemble_batch(parts, count=len(lines), timestamps=(now_ms, now_ms), **fields)
        records = [
            (line.key, line.value, line.headers + headers, now_ms if line.timestamp_ms is None else line.timestamp_ms)
            for line in lines
        ]
        return build_batch(records, **fields)

    def _topic_compression(self) -> Compression:
        """Return the codec of the topic's `compression.type`, because a node stores a batch as it comes."""
        try:
            codec = self._client.api.get_topic_config(self._options.topic, "compression.type")["value"]
        except RequestFailure as failure:
            if failure.status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                raise
            return Compression.NONE  # a writer needs no permission to read the topic's settings
        return Compression.__members__.get((codec or "").upper(), Compression.NONE)

    def _get_identities(self) -> Identities | None:
        """Request a producer id. Return None if acks is not `all`."""
        if self._options.acks not in ("all", "-1"):
            return None
        identities = Identities(self._session)
        run_or_fail(identities.after(None, time.monotonic() + self._session.timeout_s))
        return identities


def _writable_partitions(listed: Sequence[PartitionData]) -> Sequence[int]:
    """Return the partitions for records without a key."""
    offline = [entry["partition_id"] for entry in listed if entry["leader_id"] is None]
    silent = [entry["partition_id"] for entry in listed if entry["log_end_offset"] is None]
    lacking_replicas = [entry["partition_id"] for entry in listed if entry.get("is_under_min_isr")]
    return layout_of(len(listed), offline, silent, lacking_replicas).writable


def _measure(lines: InputRun) -> tuple[int, int]:
    return lines.size_bytes + RECORD_OVERHEAD_BYTES * len(lines), len(lines)


def _fullness(size_bytes: int, records_count: int) -> float:
    """Return how many usual runs these records would fill."""
    return max(size_bytes / RUN_BYTES, records_count / RUN_RECORDS)


def _offsets_in(answer: Answer) -> tuple[int, int]:
    """Return the first and the last offset of an acknowledged batch."""
    try:
        document: RecordBatchResponse = answer.document()
        return document["base_offset"], document["last_offset"]
    except (ValueError, LookupError, TypeError):
        raise unconfirmed_write(answer) from None
