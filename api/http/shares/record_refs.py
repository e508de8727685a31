"""Makes the reference of the job at an offset, for an operator who has found the job in another way.

It reads the record as a client would, so a leader needs no call of its own for this.
"""

from typing import Final, NamedTuple

from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest
from api.http.protocol.errors import OFFSET_OUT_OF_RANGE, ApiError
from api.http.reads.batch_records import records_in
from api.http.reads.isolation import READ_UNCOMMITTED
from api.http.reads.leader_reads import FetchQuery, fetch_batches
from api.http.shares.job_refs import state_of
from broker.schedules.records import DUE_HEADER, ID_HEADER
from kraft_log.core.queues.ref_texts import SCHEDULE_ID, scheduled_ref, value_digest, written_ref
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from wire.records import Record

DUE_DIGITS_MAX: Final = 15
"""The longest time that a reference can have."""


class RecordRef(NamedTuple):
    ref: str | None = None
    due_ms: int | None = None
    """The time for which a schedule has written the record."""


def ref_of_schedule(topic: str, schedule_id: str, due_ms: int, value: bytes | None) -> str | None:
    """Return the reference of a schedule's job, or None if a reference can't have this id."""
    if not SCHEDULE_ID.fullmatch(schedule_id):
        return None
    return scheduled_ref(topic, due_ms, schedule_id, value_digest(value))


async def ref_at(received: GroupRequest, topic: Topic, partition: int, offset: int) -> RecordRef:
    """Return the reference of the job at this offset, unless its record is gone or the client may not read it.

    A schedule's job gets the scheduled form, because only a cancel by that form frees a deduplication id. That cancel
    needs the permission to write, so other clients get the form with the offset.
    """
    rights = client_rights()
    may_read = rights.may(Operation.READ, ResourceType.TOPIC, topic.name)  # the digest would confirm a guessed value
    if not may_read:
        return RecordRef()
    if (record := await _read(received, topic, partition, offset)) is None:
        return RecordRef()
    written = written_ref(topic.name, partition, offset, record.value)
    if (origin := _schedule_of(record)) is None:
        return RecordRef(written)
    schedule_id, due_ms = origin
    scheduled = ref_of_schedule(topic.name, schedule_id, due_ms, record.value)
    if scheduled is None or not rights.may(Operation.WRITE, ResourceType.TOPIC, topic.name):
        return RecordRef(written, due_ms)
    # A copy of a record has its headers too, and then the scheduled form names the original.
    named = await state_of(received, scheduled)
    is_this_job = (named.partition_id, named.offset) == (partition, offset)
    return RecordRef(scheduled if is_this_job else written, due_ms)


async def _read(received: GroupRequest, topic: Topic, partition: int, offset: int) -> Record | None:
    wanted = FetchQuery(offset, None, max_bytes=1, min_bytes=1, timeout_ms=0, isolation=READ_UNCOMMITTED, max_records=1)
    try:
        batches = await fetch_batches(received.context, topic, partition, wanted, may_forward=True)
    except ApiError as error:
        if error.error_code != OFFSET_OUT_OF_RANGE:
            raise
        return None
    runs, _ = records_in(batches, max_records=1)
    return next((record for _, records in runs for record in records if record.offset == offset), None)


def _schedule_of(record: Record) -> tuple[str, int] | None:
    """Return the schedule's id and time from a record's headers, which any producer may have written."""
    headers = dict(record.headers)
    schedule_id = headers.get(ID_HEADER)
    due = headers.get(DUE_HEADER)
    if schedule_id is None or due is None or not (due.isdigit() and len(due) <= DUE_DIGITS_MAX):
        return None
    return schedule_id.decode(errors="replace"), int(due)
