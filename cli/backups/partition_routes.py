"""The requests with which a backup reads a partition, and a restore or a mirror writes it: interfaces and HTTP client.

`PartitionRoutes` repeats a request while that may help, at most for the command's timeout, and then raises Failure.
"""

import asyncio
import time
from typing import TYPE_CHECKING, Final, Protocol

from archive.objects import decode_object
from broker.backups.append_limits import append_runs
from broker.backups.next_object import LastBatch, NextObject
from broker.errors import ExpectedOffsetError
from cli.backups.workers import ATTEMPT_S
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.smaller_requests import is_too_large_for_proxy
from cli.terminal.failure import Failure
from kraft_log.core.protocol.calls import Answer, Call
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.runtime import jitter_s
from wire.record_batch import RecordBatch, iterate_batches

if TYPE_CHECKING:
    from kraft_log.api_types import CopyReceipt, Trim

QUOTA_WAITS_MAX: Final = 100
APPEND_S: Final = 5.0
"""How long an append should take at most, so that a broken connection or Ctrl-C wastes little of a slow link."""


class PartitionReader(Protocol):
    async def read_object(self, offset: int, last: LastBatch | None) -> NextObject | None:
        """Return the partition's next stable batches from `offset` on, as one object for a backup.

        `last` is the last batch of the existing copy. Returns None if the log does not continue that copy, which must
        then begin again. The leader's side is `read_next_object` in `broker/backups/next_object.py`.
        """
        ...


class PartitionWriter(Protocol):
    """Writes to a partition of a topic that has `mirror.source`.

    `append` and `end_at` raise ExpectedOffsetError unless the log ends at `expected_offset`.
    """

    async def append(self, expected_offset: int, batches: bytearray) -> int:
        """Append the batches at their own offsets, and return the log's new end once they are committed."""
        ...

    async def end_at(self, expected_offset: int, end_offset: int) -> None:
        """Extend the log to `end_offset` with a marker, unless it ends there, and wait until that is committed."""
        ...

    async def start_at(self, start_offset: int) -> None:
        """Delete the records below `start_offset`."""
        ...


class PartitionRoutes:
    """A `PartitionReader` and `PartitionWriter` over HTTP. It waits for a leader only with `waits_for_leader`."""

    def __init__(
        self,
        client: HttpClient,
        *,
        topic_name: str,
        topic_id: str,
        partition: int,
        waits_for_leader: bool = True,
        skips_damage: bool = False,
    ) -> None:
        self._skips_damage = skips_damage
        self._client = client
        self._key = topic_name, partition
        self._topic_id = topic_id
        self._waits_for_leader = waits_for_leader
        self._waits_for_cluster = True

    async def read_object(self, offset: int, last: LastBatch | None) -> NextObject | None:
        last_crc, last_epoch = (None, None) if last is None else (last.crc, last.leader_epoch)
        call = CALLS.read_object(
            *self._key,
            topic_id=self._topic_id,
            offset=offset,
            last_crc=last_crc,
            last_leader_epoch=last_epoch,
            skip_damage=self._skips_damage or None,
        )
        try:
            answer = await self._request(call)
        except RequestFailure as failure:
            # The log has another batch at the copy's end (409), or does not have that offset (416).
            if failure.status in {409, 416}:
                return None
            raise
        stored = decode_object(answer.body, label=f"the response of {self._client.server}")
        headers = answer.headers
        found = NextObject(
            stored,
            log_start_offset=int(headers["log-start-offset"]),
            last_stable_offset=int(headers["last-stable-offset"]),
            last_crc=int(headers["last-batch-crc"]),
            is_cleaned=headers["is-cleaned"] == "true",
            high_watermark=int(headers["high-watermark"]),
            open_producer_id=int(headers.get("open-producer-id", -1)),
            is_damaged=headers.get("is-damaged") == "true",
        )
        if stored.head.end_offset < found.last_stable_offset:
            self._follow_leader(answer)
        return found

    async def append(self, expected_offset: int, batches: bytearray) -> int:
        """Append the batches, in several requests if a proxy refuses them as too large or the link is slow."""
        bytes_max = min(self._client.append_bytes_max or len(batches), self._client.append_size.bytes)
        if len(batches) <= bytes_max:
            return await self._append_at_once(expected_offset, batches)
        for run in append_runs(iterate_batches(batches), bytes_max):
            part = bytearray().join(batch.buffer for batch in run)
            # The limit may have fallen again meanwhile. A single batch can't be divided, so it is tried at any size.
            expected_offset = await (self.append if len(run) > 1 else self._append_at_once)(expected_offset, part)
        return expected_offset

    async def _append_at_once(self, expected_offset: int, batches: bytearray) -> int:
        began_s = time.monotonic()
        try:
            answer = await self._write(expected_offset, None, batches)
        except RequestFailure as failure:
            is_divisible = (first := RecordBatch(batches, 0)).size_bytes < len(batches)
            if not is_too_large_for_proxy(failure) and not (failure.status == 408 and is_divisible):
                raise
            if not is_divisible:
                topic, partition = self._key
                batch = f"the batch at offset {first.base_offset} of {topic}-{partition}"
                raise Failure(f"{batch} can't be divided, and {failure.message}") from None
            self._client.append_bytes_max = len(batches) // 2
            return await self.append(expected_offset, batches)
        self._client.append_size.note(len(batches), time.monotonic() - began_s, APPEND_S)
        self._follow_leader(answer)
        receipt: CopyReceipt = answer.document()
        return receipt["log_end_offset"]

    async def end_at(self, expected_offset: int, end_offset: int) -> None:
        await self._write(expected_offset, end_offset, b"")

    async def start_at(self, start_offset: int) -> None:
        await self._trim({"before_offset": start_offset})

    async def _trim(self, trim: "Trim") -> None:
        api = self._client.api.using(repeatable=True, retry=self._waits_for_leader, patient=self._waits_for_cluster)
        await asyncio.to_thread(api.trim_partition, *self._key, trim)

    async def _write(self, expected_offset: int, end_offset: int | None, body: bytes | bytearray) -> Answer:
        call = CALLS.copy_batches(
            *self._key, topic_id=self._topic_id, expected_offset=expected_offset, end_offset=end_offset
        )
        try:
            return await self._request(call._replace(body=body))
        except RequestFailure as failure:
            if failure.status != 412:
                raise
            log_end_offset = failure.document["log_end_offset"]
        raise ExpectedOffsetError(expected_offset=expected_offset, log_end_offset=log_end_offset)

    async def _request(self, call: Call[object]) -> Answer:
        """Send a request, and wait and repeat it whenever a quota or an overloaded node refuses it.

        These waits do not count against the timeout. A quota should only slow a copy down, and the wait that a few
        objects cause may be longer than the timeout.
        """
        for _ in range(QUOTA_WAITS_MAX):
            try:
                return await self._attempt(call)
            except RequestFailure as failure:
                if failure.status != 429:
                    raise
                await asyncio.sleep((failure.retry_after_s or 1) + jitter_s())
        return await self._attempt(call)

    async def _attempt(self, call: Call[object]) -> Answer:
        return await asyncio.to_thread(
            self._client.request,
            call,
            repeatable=True,
            retry=self._waits_for_leader,
            _retry_after_429=self._waits_for_leader,
            attempt_s=ATTEMPT_S,
            patient=self._waits_for_cluster,
        )

    def _follow_leader(self, answer: Answer) -> None:
        """Send the next requests to the partition's leader, if it is one of the servers that the client was given."""
        client = self._client
        url = answer.headers.get("x-leader-url")
        if any(server.url == url for server in client.servers):
            while client.server.url != url:
                client.next_server()


class SingleAttempts(PartitionRoutes):
    """Routes that do not wait for a leader or an unreachable cluster, because their caller repeats requests itself.

    They do not switch to the leader's server either. The caller uses `leader_id` to choose its next client.
    """

    def __init__(self, client: HttpClient, *, topic_name: str, topic_id: str, partition: int) -> None:
        super().__init__(client, topic_name=topic_name, topic_id=topic_id, partition=partition, waits_for_leader=False)
        self._waits_for_cluster = False
        self.leader_id: int | None = None
        """The partition's leader according to the last answer that named it, or None."""

    async def committed_end(self) -> int:
        api = self._client.api.using(retry=False, patient=False)
        return (await asyncio.to_thread(api.list_partition_offsets, *self._key))["latest_offset"]

    async def trim_mirror(self, start_offset: int) -> None:
        await self._trim({"before_offset": start_offset, "mirror_topic_id": self._topic_id})

    def _follow_leader(self, answer: Answer) -> None:
        if (text := answer.headers.get("x-leader-id", "")).isdecimal():
            self.leader_id = int(text)
