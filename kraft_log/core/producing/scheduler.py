"""Implements `schedule`, `schedule_many`, `cancel_schedule` and `schedules` for both clients.

Each request has a new random `Idempotency-Key`, so the client may repeat it after a lost answer (D4).
"""

from __future__ import annotations

import datetime as dt
import math
import warnings
from typing import TYPE_CHECKING, Any, Final

import msgspec

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import hides_locals
from kraft_log.core.producing.gathering import gathering
from kraft_log.core.producing.partition_writer import REQUEST_BYTES_MAX
from kraft_log.core.producing.rows import application_level
from kraft_log.core.producing.write_rules import SCHEDULES_MAX, ask_once, send_in_halves
from kraft_log.core.producing.writers import to_entry
from kraft_log.core.protocol.foreign_answers import check_receipts
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import Progress, Refused, Unavailable
from kraft_log.records import Message, Schedule, ScheduledMessage, check_write_schema

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from kraft_log.core.requests.session import Session

PAGE_SCHEDULES: Final = 500


async def schedule(session: Session, topic: str, message: ScheduledMessage, *, schema: bool | str) -> Schedule:
    check_write_schema(schema)
    call = CALLS.create_schedule(topic, {})._replace(body=_encode(message, schema=schema))
    return _stored(topic, message, await ask_once(session, call))


async def schedule_many(
    session: Session, topic: str, messages: Iterable[ScheduledMessage], *, schema: bool | str
) -> list[Schedule]:
    check_write_schema(schema)
    stored: list[Schedule] = []
    written_count = doubtful_count = 0

    async def send(entries: list[tuple[ScheduledMessage, bytes]]) -> None:
        nonlocal written_count, doubtful_count
        body = b'{"entries":[%b]}' % b",".join(entry for _, entry in entries)
        doubtful_count = len(entries)
        try:
            answer = await ask_once(session, CALLS.create_schedules(topic, {"entries": []})._replace(body=body))
        except (Refused, Unavailable):
            doubtful_count = 0
            raise
        check_receipts(answer["data"], len(entries))
        written_count = written_count + len(answer["data"])
        doubtful_count = 0
        stored.extend(_stored(topic, sent[0], receipt) for sent, receipt in zip(entries, answer["data"], strict=True))

    try:
        with gathering("schedule_many"):
            for entries in _requests(messages, schema=schema):
                await send_in_halves(entries, send)
    except BaseException as error:
        # The error may also come from an invalid message, from the caller's iterable or from an interruption.
        in_doubt = tuple(range(written_count, written_count + doubtful_count))
        vars(error)["progress"] = Progress(written_count, in_doubt=in_doubt)
        error.add_note(f"schedule_many has scheduled the first {written_count} messages")
        raise
    return stored


def _requests(
    messages: Iterable[ScheduledMessage], *, schema: bool | str
) -> Iterator[list[tuple[ScheduledMessage, bytes]]]:
    """Yield the messages of each request, each message with its JSON."""
    entries: list[tuple[ScheduledMessage, bytes]] = []
    ids: set[str] = set()
    size_bytes = 0
    for message in messages:
        entry = _encode(message, schema=schema)
        is_full = len(entries) == SCHEDULES_MAX or size_bytes + len(entry) > REQUEST_BYTES_MAX
        # An id that comes a second time goes into the next request, where it replaces the first schedule.
        if entries and (is_full or message.id in ids):
            yield entries
            entries = []
            ids = set()
            size_bytes = 0
        entries.append((message, entry))
        size_bytes += len(entry)
        if message.id is not None:
            ids.add(message.id)
    if entries:
        yield entries


async def cancel(session: Session, topic: str, schedule_id: str) -> bool:
    if not isinstance(schedule_id, str) or schedule_id in ("", ".", ".."):
        raise ValueError(f"{schedule_id!r} is not the id of a schedule: pass a str, such as `schedule.id`")
    return (await ask_once(session, CALLS.cancel_schedule(topic, schedule_id)))["is_cancelled"]


class ScheduleReader:
    """Reads the list of a topic's schedules, one page at a time."""

    def __init__(self, session: Session, topic: str) -> None:
        self._session = session
        self._topic = topic
        self._after: str | None = ""
        self._repeating_ids: set[str] = set()
        """A repeating schedule moves back in the list each time that it fires, so a slow loop would meet it forever."""

    @hides_locals
    async def next_page(self) -> list[Schedule] | None:
        """Return the next schedules, which may be none, or None after the last page."""
        if self._after is None:
            return None
        call = CALLS.list_schedules(self._topic, limit=PAGE_SCHEDULES, after=self._after or None)
        answer = await self._session.ask(call, first_page=True)
        rows = [row for row in answer["data"] if row["id"] not in self._repeating_ids]
        self._repeating_ids.update(row["id"] for row in rows if row["every_s"] or row["cron"] or row["obstacle"])
        link = answer["metadata"]["next"]
        self._after = link.rpartition("after=")[2].partition("&")[0] if link else None
        return [
            Schedule(
                topic=self._topic,
                id=row["id"],
                due=dt.datetime.fromisoformat(row["due"]),
                every_s=row["every_s"],
                cron=row["cron"],
                timezone=row["timezone"],
                missed_count=row["missed_count"],
                obstacle=row["obstacle"],
            )
            for row in rows
        ]


def _encode(message: ScheduledMessage, *, schema: bool | str) -> bytes:
    """Return a schedule as the JSON of a request. Raises TypeError or ValueError for an invalid message."""
    if not isinstance(message, ScheduledMessage):
        raise TypeError(f"schedule_many takes ScheduledMessage objects, not a {type(message).__name__}")
    record = Message(message.value, message.key, message.headers, message.partition)
    is_once = message.every_s is None and message.cron is None  # the trace of a repeating schedule would never end
    entry: dict[str, Any] = dict(to_entry("", record, schema=schema, is_traced=is_once))
    del entry["topic_name"]
    entry.pop("timestamp", None)  # a record that was read has one, but a scheduled record gets the time of its delivery
    for name in ("delay_s", "every_s"):
        if (seconds := in_seconds(getattr(message, name))) is not None:
            if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not math.isfinite(seconds):
                raise ValueError(f"{name} must be a number of seconds or a timedelta, not {seconds!r}")
            entry[name] = float(seconds)
    if (at := message.at) is not None:
        if not isinstance(at, dt.datetime) or at.utcoffset() is None:
            raise ValueError(f"at must be a datetime with a time zone, such as datetime(..., tzinfo=UTC), not {at!r}")
        entry["at"] = at.astimezone(dt.UTC).isoformat()
    texts = {"id": message.id, "cron": message.cron, "timezone": zone_name(message.timezone)}
    texts["deduplication_id"] = message.deduplication_id
    return msgspec.json.encode(entry | {name: text for name, text in texts.items() if text is not None})


def zone_name(zone: str | dt.tzinfo | None) -> str | None:
    """Return the name by which a node finds the zone's rules. A fixed offset has none, and would ignore summer time."""
    if zone is None or isinstance(zone, str):
        return zone
    name = "UTC" if zone == dt.UTC else getattr(zone, "key", None)
    if not isinstance(name, str):
        raise ValueError(f"timezone must be a name such as 'Europe/Berlin', or a ZoneInfo, not {zone!r}")  # noqa: TRY004 - it may be a tzinfo
    return name


def _stored(topic: str, message: ScheduledMessage, receipt: Mapping[str, Any]) -> Schedule:
    for warning in receipt.get("warnings", ()):
        warnings.warn(warning, stacklevel=application_level())
    return Schedule(
        topic=topic,
        id=receipt["id"],
        due=dt.datetime.fromisoformat(receipt["due"]),
        every_s=in_seconds(message.every_s),
        cron=receipt.get("cron", message.cron),
        timezone=zone_name(message.timezone),
        is_replacement=receipt["is_replacement"],
        is_duplicate=receipt["is_duplicate"],
        missed_count=receipt["missed_count"],
        ref=receipt.get("ref"),
    )
