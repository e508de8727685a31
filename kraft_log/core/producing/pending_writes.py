"""The records that a caller has given to the client, from its call until they have an outcome."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log.core.links.sizes import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, batch_slices
from kraft_log.core.protocol.error_codes import PAYLOAD
from kraft_log.core.protocol.full_disks import fails_on_full_disk
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.protocol.calls import Call
    from kraft_log.core.requests.session import Session
    from kraft_log.core.runtimes.runtime import Signal
    from kraft_log.records import Header

RECORD_OVERHEAD_BYTES: Final = 16


class Row(Struct, gc=False, omit_defaults=True):
    """A record in a request."""

    value: bytes | None
    key: bytes | None = None
    headers: Sequence[Header] = ()
    timestamp: int | None = None

    @property
    def size(self) -> int:
        """The approximate size of the record in bytes."""
        size = len(self.value or b"") + len(self.key or b"") + RECORD_OVERHEAD_BYTES
        for header in self.headers:
            size += len(header.name) + len(header.value or b"")
        return size


class Run(Struct, gc=False):
    """What the writes of one `send`, or of one run of `send_many`, have in common."""

    deadline_s: float
    """It moves with each batch that is written, so that no write times out behind the others of its run."""
    scale: int = 1
    """How many usual requests' worth of records the writes have together."""
    uploads_ahead: bool = False
    is_withdrawn: bool = False
    """Whether the caller was cancelled. A write then stops, unless it shares a request that others wait for."""


class PendingWrite(Struct, eq=False):
    """The records that one caller gives to one partition's writer, with their outcome once `ended` is set.

    The records are written in their order, up to the first failure.
    """

    rows: list[Row]
    size: int
    run: Run
    schema: bool | str
    """The caller's argument `schema`, until the values are encoded. From then on it is False."""
    ended: Signal
    is_taken: bool = False
    """Whether the write has left the queue of its writer."""
    fails_on_full_disk: bool = msgspec.field(default_factory=fails_on_full_disk.get)
    """Whether the caller waits for a full disk by itself. The sender has another thread, and so another context."""
    first_offset: int = -1
    written_count: int = 0
    doubtful_count: int = 0
    """The number of records, directly after the written records, whose outcome is unknown."""
    error: BaseException | None = None

    def batches(self) -> list[list[Row]]:
        """Divide the records into requests. Only `send_many` has more records than one request takes."""
        if self.size <= BATCH_BYTES_MAX and len(self.rows) <= BATCH_RECORDS_MAX:
            return [self.rows]
        return [self.rows[part] for part in batch_slices(row.size for row in self.rows)]


class EncodedValue(Struct, gc=False):
    """A node's result for one document: its bytes, or why it does not fit the schema."""

    data: bytes | None = None
    error: str = ""
    schema_version: int | None = None
    """The version with which the value was encoded, unless that is the version of the whole response."""


class Encoded(Struct, gc=False):
    schema_id: int
    results: list[EncodedValue]
    schema_version: int | None = None


_decode_encoded: Final = msgspec.json.Decoder(Encoded).decode


def encoding_call(topic: str, documents: Sequence[bytes | None], **choice: object) -> Call[object]:
    """Return the call of `records:encode`. msgspec makes the base64 of all documents in one step."""
    body = msgspec.json.encode({"documents": documents, **choice})
    return CALLS.encode_records(topic, {"documents": []})._replace(body=body, is_write=False)


def read_encoded(body: bytes, count: int) -> Encoded:
    """Decode the response to an `encoding_call` with `count` documents. Raises Refused if it is not that."""
    with suppress(msgspec.DecodeError):
        if len((encoded := _decode_encoded(body)).results) == count:
            return encoded
    raise Refused("the response does not have the encoded values: is this the HTTP listener of a node?")


async def apply_schema(session: Session, topic: str, candidates: Sequence[PendingWrite]) -> None:
    """Have a node encode the values that need a schema. A value that does not fit fails its write."""
    writes_by_subject: dict[str, list[PendingWrite]] = {}
    for write in candidates:
        if write.schema:
            subject = f"{topic}-value" if write.schema is True else write.schema
            writes_by_subject.setdefault(subject, []).append(write)
    for subject, writes in writes_by_subject.items():
        await _encode(session, topic, subject, writes)


async def _encode(session: Session, topic: str, subject: str, writes: Sequence[PendingWrite]) -> None:
    for write in writes:
        write.schema = False
    documents = [row.value for write in writes for row in write.rows if row.value is not None]
    if not documents:
        return
    left_s = min(write.run.deadline_s for write in writes) - monotonic()
    call = encoding_call(topic, documents, subject=subject, schema_version="compatible")
    try:
        answer = await session.request(call, timeout_s=left_s, _limits_whole_call=True)
        results = iter(read_encoded(answer.body, len(documents)).results)
    except KraftError as error:
        for write in writes:
            write.error = own_copy(error)
        return
    for write in writes:
        for row in write.rows:
            if row.value is None:
                continue
            if (result := next(results)).data is not None:
                row.value = result.data
            elif write.error is None:
                message = f"a value does not fit the schema of subject {subject!r}: {result.error}"
                write.error = Refused(message, 422, {"error_code": PAYLOAD, "message": message})


def own_copy(error: BaseException) -> BaseException:
    """Return a copy of a KraftError for one of the callers that share it. Other errors are returned as they are.

    Each caller needs its own copy, because a traceback and a `progress` are added to the error that it raises.
    """
    if not isinstance(error, KraftError):
        return error
    own = type(error)(str(error), error.status, error.details)
    own.retry_after_s = error.retry_after_s
    own.__cause__ = error.__cause__
    return own
