"""The routes that create, replace and cancel schedules.

A client that sends the header `Idempotency-Key` may repeat a request whose answer it has lost. The repetition changes
nothing and gets the first answer (D4).
"""

import datetime as dt
import math
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from hashlib import blake2b
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import WRITE_TOPIC
from api.http.access.quotas import WRITES
from api.http.access.rights import client_rights
from api.http.protocol import json_guard
from api.http.protocol.answers import Answer
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import BATCH, EXISTS, ApiError, bad_request
from api.http.protocol.fields import PartitionField, date_time, timestamp_ms
from api.http.protocol.query import Query
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    ProposedRequest,
    loss_now,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import SCHEDULES
from api.http.routing.paths import check_partition, path_text
from api.http.routing.route import SecondCopy
from api.http.writes.records_v3 import STORED, Headers, ProduceRequestData, SchemaData, header_fields
from api.http.writes.schema_encoding import encode_records
from archive.schedules import TIME_MS_MAX, Schedule, Timing
from broker.schedules.calls import Stored
from broker.schedules.cron_lines import standard_line, warnings_for
from broker.schedules.records import deduplicated_id, digest_of
from broker.schedules.timing import ID_CHARACTERS_MAX, next_times
from broker.steps import collect, in_thread_if
from kraft_log.core.queues.ref_texts import scheduled_ref
from metadata.image import Topic

IDEMPOTENCY_KEY: Final = "Idempotency-Key"
ABOUT_KEY: Final = {
    IDEMPOTENCY_KEY: "Any text that is new for each request, such as a UUID. If the same user sends the same request "
    "with the same key again within ten minutes, it changes nothing and gets the first response."
}
ENTRIES_MAX: Final = 1_000
LONG_BODY_BYTES: Final = 1 << 20
_EXAMPLE: Final = {"id": "cart-17", "delay_s": 3600, "value": {"type": "JSON", "data": {"to": "alice"}}}
_ERRORS: Final = {
    413: "a record is above the topic's `max.message.bytes`, or the records have more than 4 MiB",
    422: "the body has no entries, too many, or an id twice; or a key or value does not fit its schema",
}


class NewSchedule(Struct, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    """A record and its time. Give one of `delay_s`, `at`, `every_s` and `cron`.

    `every_s` also goes with `delay_s` or `at`, which then names its first time.
    """

    id: str | None = None
    """The schedule's id within its topic, which replaces a pending schedule with that id.

    A repeating schedule needs an id. For any other schedule the node generates one.
    """
    if_absent: bool = False
    """Store nothing if the topic has a pending schedule with this `id`. The receipt then has `is_duplicate`."""
    deduplication_id: str | None = None
    """Store nothing if this topic got the same text within ten minutes, or if that schedule is still pending.

    The record, the time and the user do not matter. It has up to 200 characters, and does not go with `id`, `every_s`
    or `cron`. Cancelling the pending schedule frees it.
    """
    delay_s: float | None = None
    """The seconds from now until the record is written, or is first written."""
    at: dt.datetime | None = None
    """When the record is written, or is first written: RFC 3339 text with an offset. A time in the past means now."""
    every_s: float | None = None
    """The seconds between the times of a repeating schedule, at least 1."""
    cron: str | None = None
    """The times of a repeating schedule as minute, hour, day of the month, month and day of the week, or `@daily`."""
    timezone: str | None = None
    """The time zone of `cron`, such as `Europe/Berlin`. It may be left out if the line names only minutes."""
    partition_id: PartitionField | None = None
    """The partition to write to. If it is left out, the key chooses the partition when the record is due."""
    headers: Headers | None = None
    key: ProduceRequestData | None = None
    value: ProduceRequestData | None = None


class NewSchedules(Struct, forbid_unknown_fields=True):
    entries: Annotated[list[NewSchedule], Meta(min_length=1, max_length=ENTRIES_MAX)]


class _ParsedSchedule(NewSchedule, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    """A `NewSchedule` whose key and value keep their JSON text, until `encode_records` replaces them."""

    key: SchemaData | None = None  # type: ignore[assignment]  # see above
    value: SchemaData | None = None  # type: ignore[assignment]  # see above


class _ParsedSchedules(Struct, forbid_unknown_fields=True):
    entries: list[_ParsedSchedule]


class ReplacementQuery(Query):
    if_revision: str | None = None
    """Only replace the pending schedule with the body's `id`, and only if it still has this `revision`."""


class ScheduleReceipt(Answer):
    """Says that a schedule is stored on all in-sync replicas of its coordinator, or is a duplicate."""

    id: str
    due: str
    """The schedule's next time, as RFC 3339 text in UTC."""
    is_replacement: bool
    """Whether the topic had a pending schedule with this id, which will not write its record any more."""
    missed_count: int
    """How many records a repeating schedule has skipped, if it was declared again unchanged. Otherwise 0."""
    is_duplicate: bool
    """Whether nothing was stored because of `deduplication_id` or `if_absent`.

    `id` and `due` are then those of the first schedule.
    """
    ref: str | UnsetType = UNSET
    """The reference for `jobs:state` and `jobs:cancel-ref`, if the request has a `deduplication_id`.

    A job with the same id, time and value as a cancelled job gets another reference, while that cancel is remembered.
    """
    next_times: list[str] | UnsetType = UNSET
    """The next three times of a repeating schedule, beginning with `due`."""
    cron: str | UnsetType = UNSET
    """The cron line in the form in which it is stored."""
    warnings: list[str] | UnsetType = UNSET
    """Says where the cron line probably does not mean what you want, and what to write instead."""


class ScheduleReceipts(Answer):
    data: list[ScheduleReceipt]
    """A receipt for each entry of the request, in the same order."""


class Cancellation(Answer):
    is_cancelled: bool
    """True if the schedule was pending and will write no further record. False if it was delivered or never existed."""


PERIODIC_PREFIX: Final = "task:"
"""Begins the id of each schedule that the workers of a Python queue declare."""
_one_decoder: Final = msgspec.json.Decoder(_ParsedSchedule)
_many_decoder: Final = msgspec.json.Decoder(_ParsedSchedules)


@route(
    "POST",
    SCHEDULES,
    "createKraftSchedule",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    headers=ABOUT_KEY,
    body=NewSchedule,
    example=_EXAMPLE,
    errors={409: "the schedule of `if_revision` was delivered, cancelled or replaced", **_ERRORS},
    quota=WRITES,
)
async def post_schedule(
    request: web.Request, context: Context, topic: Topic, query: ReplacementQuery
) -> ScheduleReceipt:
    """Schedule a delayed or recurring record, or replace a schedule.

    The response comes when the schedule is stored as safely as a record with `acks=all`. A repeating schedule that is
    declared again with the same times keeps its next time.
    """
    body = await read_body(request, context.settings)
    entry = await json_guard.decode_records(_one_decoder, body, stored=STORED)
    if query.if_revision is not None and (entry.id is None or entry.if_absent):
        raise bad_request("if_revision needs an id, and does not go with if_absent")
    (receipt,) = await _store(request, topic, body, [entry], query.if_revision)
    return receipt


@route(
    "POST",
    SCHEDULES + ":batch",
    "createKraftSchedules",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    headers=ABOUT_KEY,
    body=NewSchedules,
    example={"entries": [_EXAMPLE, {"id": "daily", "cron": "0 3 * * *", "timezone": "Europe/Berlin"}]},
    errors=_ERRORS,
    quota=WRITES,
)
async def post_schedules(request: web.Request, context: Context, topic: Topic) -> ScheduleReceipts:
    """Schedule up to 1,000 records.

    If one entry is invalid, none is stored. After an error with the outcome `unknown`, some entries may be stored, and
    the same request with the same `Idempotency-Key` stores the others.
    """
    body = await read_body(request, context.settings)
    entries = (await json_guard.decode_records(_many_decoder, body, stored=STORED)).entries
    if not 0 < len(entries) <= ENTRIES_MAX:
        raise ApiError(422, BATCH, f"entries has {len(entries)} items: send 1 to {ENTRIES_MAX} in one request")
    return ScheduleReceipts(data=await _store(request, topic, body, entries))


async def _cancel_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    topic = await proposed.topic()
    schedule_id = proposed.parameters["schedule_id"]
    if schedule_id.startswith(PERIODIC_PREFIX):
        yield loss_now(
            f"{schedule_id} is a periodic task, which its workers declare again within a minute, so it will keep "
            "running. To stop it, remove its cron from the code and deploy the workers, or pause its queue."
        )
    else:
        yield loss_now(f"The schedule {schedule_id} will write no further record to {topic.name}.", schedules=1)


@route(
    "DELETE",
    SCHEDULES + "/{schedule_id}",
    "cancelKraftSchedule",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_cancel_consequences,
    headers=ABOUT_KEY,
)
async def delete_schedule(request: web.Request, context: Context, topic: Topic) -> Cancellation:
    """Cancel a schedule, and report whether it was still pending."""
    schedule_id = path_text(request, "schedule_id")
    digest = _request_digest(request, topic, "cancel", schedule_id)
    is_cancelled = await context.node.coordinators.schedules.client.cancel(topic, schedule_id, digest)
    return Cancellation(is_cancelled=is_cancelled)


async def _store(
    request: web.Request, topic: Topic, body: bytes, entries: Sequence[_ParsedSchedule], revision: str | None = None
) -> list[ScheduleReceipt]:
    node = context_of(request).node
    identity = client_rights().identity
    if errors := await encode_records(node.schemas, entries, [topic.name] * len(entries)):
        raise errors[min(errors)]
    body_digest = await in_thread_if(len(body) > LONG_BODY_BYTES, lambda: blake2b(body).hexdigest())
    digest = _request_digest(request, topic, "store", body_digest + (revision or ""))
    deduplicated_ids: set[str] = set()

    def schedule_of(index: int, entry: _ParsedSchedule) -> Schedule:
        timing = _timing_of(entry)
        schedule_id = entry.id
        if entry.if_absent and entry.id is None:
            raise bad_request("if_absent needs an id")
        if entry.deduplication_id is not None:
            _check_deduplication(entry.deduplication_id, is_allowed=entry.id is None and not timing.repeats)
            deduplicated_ids.add(schedule_id := deduplicated_id(entry.deduplication_id))
        elif entry.id is None and timing.repeats:
            raise bad_request("a repeating schedule needs an id, so that declaring it again creates no duplicate")
        return Schedule(
            # A repetition of the request must give the same ids, because an id decides which coordinator is asked.
            schedule_id=digest_of(digest.hex(), str(index)).hex() if schedule_id is None else schedule_id,
            due_ms=0,
            timing=timing,
            owner=(identity.principal, identity.host),
            key=_content_of(entry.key),
            value=_content_of(entry.value),
            headers=tuple(header_fields(entry.headers or [])),
            partition=None if entry.partition_id is None else check_partition(topic, entry.partition_id),
        )

    schedules = await collect(schedule_of(index, entry) for index, entry in enumerate(entries))
    ids = Counter([*deduplicated_ids, *(entry.id for entry in entries if entry.id is not None)])
    for schedule_id, count in ids.most_common(1):
        if count > 1:
            raise ApiError(422, BATCH, f"the id {schedule_id!r} is given to two entries: each needs its own")
    kept_ids = frozenset(entry.id for entry in entries if entry.if_absent and entry.id is not None)
    stored = await node.coordinators.schedules.client.store(
        topic, schedules, digest, frozenset(deduplicated_ids), kept_ids, revision=revision
    )
    if stored[0].is_outdated:
        reason = f"the schedule {schedules[0].schedule_id!r} was delivered, cancelled or replaced meanwhile"
        raise ApiError(409, EXISTS, f"nothing was changed, because {reason}")
    return await collect(
        _receipt_of(topic, schedule, state, has_ref=schedule.schedule_id in deduplicated_ids)
        for schedule, state in zip(schedules, stored, strict=True)
    )


def _check_deduplication(text: str, *, is_allowed: bool) -> None:
    if not is_allowed:
        raise bad_request(
            "deduplication_id does not go with id, every_s or cron: leave it out, because an id already replaces the "
            "pending schedule"
        )
    if not 0 < len(text) <= ID_CHARACTERS_MAX:
        raise bad_request(f"deduplication_id has 1 to {ID_CHARACTERS_MAX} characters, not {len(text)}")


def _receipt_of(topic: Topic, schedule: Schedule, state: Stored, *, has_ref: bool) -> ScheduleReceipt:
    timing = Timing() if state.is_duplicate else schedule.timing  # a duplicate's times are not those that are stored
    times = [date_time(time_ms) or "" for time_ms in next_times(timing, state.due_ms)]
    return ScheduleReceipt(
        id=schedule.schedule_id,
        due=times[0],
        is_replacement=state.is_replacement,
        missed_count=0 if state.is_duplicate else state.missed_count,
        is_duplicate=state.is_duplicate,
        ref=scheduled_ref(topic.name, state.due_ms, schedule.schedule_id, state.value_digest) if has_ref else UNSET,
        next_times=times if timing.repeats else UNSET,
        cron=timing.cron or UNSET,
        warnings=warnings_for(timing.cron) if timing.cron else UNSET,
    )


def _content_of(encoded: Any) -> bytes | None:
    """Return the bytes of a key or value that `encode_records` has replaced."""
    content: bytes | None = None if encoded is None else encoded.content()
    return content


def _request_digest(request: web.Request, topic: Topic, action: str, content: str) -> bytes:
    """Return the digest by which a repetition of this request is recognised. Without a key, each request is new."""
    key = request.headers.get(IDEMPOTENCY_KEY) or context_of(request).node.machine.new_id().hex
    return digest_of(topic.topic_id.hex, client_rights().identity.principal, ascii(key), action, content)


def _timing_of(entry: NewSchedule) -> Timing:
    """Convert the times of a request to milliseconds. They are rounded up, so that no record is early."""
    at_ms = None
    if entry.at is not None:
        if entry.at.tzinfo is None:
            raise bad_request(f"at={entry.at.isoformat()} has no time zone: end it with Z or an offset such as +01:00")
        at_ms = _bounded(timestamp_ms(entry.at, 0) + bool(entry.at.microsecond % 1000))
    return Timing(
        delay_ms=None if entry.delay_s is None else _bounded(entry.delay_s * 1000),
        at_ms=at_ms,
        every_ms=None if entry.every_s is None else _bounded(round(entry.every_s * 1000, 3)),
        cron=entry.cron and standard_line(entry.cron),
        timezone=entry.timezone,
    )


def _bounded(milliseconds: float) -> int:
    """Return a number that can be stored. `check_timing` refuses one that is too large, with the real limit."""
    return math.ceil(min(max(milliseconds, 0), TIME_MS_MAX))
