"""Sends atomic batches. Each has a writer's name and a sequence number, so that the cluster recognizes a repetition."""

from __future__ import annotations

import base64
import os
from typing import TYPE_CHECKING, Any

import msgspec

from kraft_log._clock import monotonic
from kraft_log.core.producing.rows import check_topic, to_row
from kraft_log.core.requests.session import CALLS
from kraft_log.core.tracing import trace_headers, with_trace
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kraft_log.api_types import AtomicBatchRequest, AtomicBatchRequestEntry, AtomicBatchResponse, ConsumedOffsets
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Message


def to_entry(topic: str, message: Message, *, schema: bool | str, is_traced: bool = False) -> AtomicBatchRequestEntry:
    """Convert a message to an entry of an atomic batch. Raises TypeError or ValueError for an invalid message.

    With `is_traced`, the entry gets the headers of the caller's trace.
    """
    row, partition = to_row(message, schema=schema)
    if is_traced and (trace := trace_headers()):
        row.headers = with_trace(row.headers, trace)
    entry: AtomicBatchRequestEntry = {"topic_name": check_topic(topic)}
    if row.value is not None and schema:
        # The text goes into the request as it is, so it must be one JSON document. Data without a type is encoded.
        try:
            document = msgspec.json.decode(row.value, type=msgspec.Raw)
        except msgspec.DecodeError as error:
            raise ValueError(f"with a schema, bytes must be JSON: {error}") from None
        entry["value"] = {"data": document, "schema_version": "compatible"}
        if schema is not True:
            entry["value"]["subject"] = schema  # type: ignore[index]  # it was just set
    elif row.value is not None:
        entry["value"] = _binary(row.value)
    if row.key is not None:
        entry["key"] = _binary(row.key)
    if row.headers:
        entry["headers"] = [{"name": header.name, "value": _base64(header.value)} for header in row.headers]
    if partition is not None:
        entry["partition_id"] = partition
    if row.timestamp is not None:
        entry["timestamp"] = row.timestamp
    return entry


def _binary(content: bytes) -> Any:
    return {"type": "BINARY", "data": _base64(content)}


def _base64(content: bytes | None) -> str | None:
    return None if content is None else base64.b64encode(content).decode()


class Writers:
    """A pool of writer names for atomic batches, each with its next sequence number.

    A writer can send only one batch at a time, so concurrent batches need several writers. Idle writers are used again,
    because the cluster remembers each name for days.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._idle: list[tuple[str, int]] = []

    def using(self, session: Session) -> Writers:
        """Return a view of the same writers that sends with this session."""
        view = Writers(session)
        view._idle = self._idle
        return view

    async def write(
        self,
        entries: list[AtomicBatchRequestEntry],
        offsets: ConsumedOffsets | None = None,
        timeout_s: float | None = None,
        recover: Callable[[KraftError, float], Awaitable[bool]] | None = None,
    ) -> AtomicBatchResponse:
        """Write the entries and commit the `offsets`, all or nothing, and only once. Raises KraftError.

        `recover` gets an error and the seconds that are left. If it returns True, the batch is sent again. The batch
        keeps its sequence then, because a late copy of the refused request may succeed too.
        """
        if not entries and offsets is None:
            return {"successes": [], "duplicate": False, "is_readable": True}
        try:
            writer, sequence = self._idle.pop()
        except IndexError:
            writer = f"python-{os.urandom(12).hex()}"
            sequence = 1
        request: AtomicBatchRequest = {
            "atomic": True,
            "entries": entries,
            "writer": writer,
            "sequence": sequence,
            "offsets": offsets,
        }
        session = self._session
        call = CALLS.produce_records_atomically(
            {"atomic": True, "entries": []}, timeout=max(1, int(session.attempt_s * 900))
        )
        call = call._replace(body=msgspec.json.encode(request), is_repeatable=True)
        deadline_s = monotonic() + (timeout_s or session.timeout_s)
        while True:
            try:
                answer = await session.ask(call, attempt_s=session.attempt_s, timeout_s=deadline_s - monotonic())
                break
            except KraftError as error:
                left_s = deadline_s - monotonic()
                if recover is not None and left_s > 0 and await recover(error, left_s):
                    continue
                # After any other error the batch may still be under way, so its writer gets no further one.
                if isinstance(error, Refused):
                    self._idle.append((writer, sequence + 1))
                raise
        self._idle.append((writer, sequence + 1))
        return answer
