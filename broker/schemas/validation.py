"""Refuses records that do not name a schema of their topic's subject, or whose payload does not fit that schema.

Null keys and values always pass. Invariant (C3): a record that could not be checked never passes. Its producer gets a
retriable error instead.
"""

import asyncio
from collections.abc import Awaitable, Sequence
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from broker.access.identity import Identity
from broker.batch_checks import LOOP_WEIGHT_MAX, check_if_long, weight_of_batch
from broker.errors import OutcomeUnknownError
from broker.schemas.client import SchemaClient
from broker.schemas.fair_lock import Owner, current_owner, user_of, working_for
from broker.steps import collect
from logstore.append_rules import RECORDS_NAMED_MAX, CheckedBatches, check_append
from logstore.log_config import LogConfig
from metadata.image import Topic
from metadata.topic_configs import KEY_VALIDATION, PAYLOAD_VALIDATION, VALUE_VALIDATION
from runtime.background.client_threads import in_thread
from schemas.errors import RegistryError
from schemas.framing import KEY_HEADER, PREFIX_BYTES, VALUE_HEADER, SchemaKey, frame_of, name_of
from schemas.subjects import subject_of
from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError, RefusedError
from wire.record_batch import Buffer, Record, RecordBatch
from wire.record_prefixes import HEADERS_MAX, prefixes_of
from wire.records import TIMESTAMP_MAX, TooManyHeadersError

WAIT_S: Final = 5.0
"""How long a validation waits for the registry. It is well below the 30 s after which clients give up on a request."""
SCHEMAS_MAX: Final = 100
"""The most different schemas that a batch's keys or values may name, if the node must look them up or check
payloads."""
QUICK_WEIGHT_MAX: Final = 2 * LOOP_WEIGHT_MAX
"""The highest weight (`weight_of_batch`) that is validated on the loop. It allows 1 MiB of records of 1 KiB each."""
_headers_of: Final = attrgetter("headers")


class Validation(NamedTuple):
    """What a topic demands of its records."""

    parts: dict[bool, str]
    """The subject for each checked part of a record. The dict's key is True for the record's key, False for its
    value."""
    checks_payloads: bool


def validation_of(topic: Topic) -> Validation | None:
    configs = topic.configs
    if KEY_VALIDATION not in configs and VALUE_VALIDATION not in configs:
        return None
    settings = ((True, KEY_VALIDATION), (False, VALUE_VALIDATION))
    parts = {key: subject_of(topic.name, is_key=key) for key, name in settings if configs.get(name) == "true"}
    return Validation(parts, configs.get(PAYLOAD_VALIDATION) == "true") if parts else None


def passes_at_once(client: SchemaClient, validation: Validation, batches: list[RecordBatch]) -> bool:
    """Whether the records are valid according to the node's cache of schemas alone. This is the fast path.

    False does not mean that they are invalid: the caller must then use `check_and_validate`. The result is also False
    if the topic checks payloads, or if the records have very many headers. Pass only batches up to `QUICK_WEIGHT_MAX`.
    """
    if validation.checks_payloads:
        return False
    left = HEADERS_MAX
    try:
        for batch in batches:
            if _prefixes_pass(client, validation, batch):
                continue
            for records in batch.record_runs(batch.base_offset, is_stored=False):
                left -= sum(map(len, map(_headers_of, records)))
                if left < 0 or not _passes(client, validation, records):
                    return False
    except (RefusedError, TooManyHeadersError):
        return False
    return True


def _prefixes_pass(client: SchemaClient, validation: Validation, batch: RecordBatch) -> bool:
    """Do the check of `_passes` on a batch's raw bytes. Also return False if the batch is compressed or unusual."""
    if batch.compression or not -TIMESTAMP_MAX <= batch.base_timestamp <= TIMESTAMP_MAX:
        return False
    data = batch.plain_records()
    for is_key, subject in validation.parts.items():
        header = KEY_HEADER if is_key else VALUE_HEADER
        found = prefixes_of(data, batch.record_count, PREFIX_BYTES, of_keys=is_key, header=header.encode())
        if found is None:
            return False
        prefixes, in_headers = found
        for value in in_headers:
            frame = frame_of(b"", [(header, value)], is_key=is_key)
            if frame is None or not _are_known(client, validation, {frame.schema}, is_key=is_key):
                return False
        for prefix in prefixes:
            known = client.kept(int.from_bytes(prefix)) if len(prefix) == PREFIX_BYTES and not prefix[0] else None
            if known is None or subject not in known.subjects:
                return False
    return True


def _passes(client: SchemaClient, validation: Validation, records: list[Record]) -> bool:
    """Whether every checked key and value names a schema that the cache has for the topic's subject."""
    return all(
        _are_known(client, validation, _schemas_in(records, is_key=is_key), is_key=is_key)
        for is_key in validation.parts
    )


def _are_known(client: SchemaClient, validation: Validation, keys: set[SchemaKey | None], *, is_key: bool) -> bool:
    subject = validation.parts[is_key]
    return all(
        key is not None and (known := client.kept(key)) is not None and subject in known.subjects for key in keys
    )


def _records_in(batches: list[RecordBatch]) -> list[Record]:
    return [record for batch in batches for record in batch.records(is_stored=False)]


def _schemas_in(records: list[Record], *, is_key: bool) -> set[SchemaKey | None]:
    """Return the ids or GUIDs of the schemas that the keys or the values name. The set has None if any names none."""
    _, _, keys, values, headers = zip(*records, strict=True) if records else ((),) * 5
    contents = keys if is_key else values
    if any(headers):
        frames = [
            frame_of(content[:PREFIX_BYTES], own, is_key=is_key)
            for content, own in zip(contents, headers, strict=True)
            if content is not None
        ]
    else:
        frames = [
            frame_of(prefix, (), is_key=is_key)
            for prefix in {content[:PREFIX_BYTES] for content in contents if content is not None}
        ]
    return {None if frame is None else frame.schema for frame in frames}


async def _validate(client: SchemaClient, validation: Validation, checked: CheckedBatches) -> CheckedBatches:
    """Return `checked`, with its `fault` set if the records are invalid or can't be validated now.

    The fault is returned and not raised, because it must not refuse a repeated batch that is in the log already (S15).
    """
    is_quick = sum(weight_of_batch(batch.buffer) for batch in checked.batches) <= QUICK_WEIGHT_MAX
    if checked.fault is not None or (is_quick and passes_at_once(client, validation, checked.batches)):
        return checked
    try:
        records = await in_thread(partial(_records_in, checked.batches), is_batch_check=True)
    except RefusedError as unreadable:
        return CheckedBatches(checked.batches, unreadable)
    problems: dict[int, _Problem] = {}
    try:
        for is_key in validation.parts:
            if not validation.checks_payloads:
                keys = await in_thread(partial(_schemas_in, records, is_key=is_key), is_batch_check=True)
                if _are_known(client, validation, keys, is_key=is_key):
                    continue
            problems = await _problems(client, validation, records, is_key=is_key) | problems
    except (RefusedError, OutcomeUnknownError, RegistryError, TimeoutError) as error:
        reason = f"the records cannot be validated now: {str(error) or 'the schema registry does not respond'}"
        # Producers retry after this error code (C3).
        return CheckedBatches(checked.batches, RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, reason))
    if not problems:
        return checked
    client.counts["invalid_records"] += len(problems)
    named = sorted(problems.items())[:RECORDS_NAMED_MAX]
    invalid = [InvalidRecord(index, f"{reason}: {quote}" if quote else reason) for index, (reason, quote) in named]
    unquoted = [InvalidRecord(index, problem.reason) for index, problem in named]
    message = (
        f"{len(problems)} of {len(records)} records do not have the topic's schema; the first: {invalid[0].message}"
    )
    return CheckedBatches(checked.batches, InvalidRecordsError(ErrorCode.INVALID_RECORD, message, invalid, unquoted))


class _Problem(NamedTuple):
    reason: str
    quote: str = ""
    """The validator's words, which may have a part of the record."""


async def _problems(
    client: SchemaClient, validation: Validation, records: list[Record], *, is_key: bool
) -> dict[int, _Problem]:
    """Validate the records' keys or values, and return the reason for each invalid one by the index of its record."""
    part = "key" if is_key else "value"
    subject = validation.parts[is_key]
    problems: dict[int, _Problem] = {}
    payloads: dict[SchemaKey, dict[int, bytes]] = {}
    setting = f"({KEY_VALIDATION if is_key else VALUE_VALIDATION}=true)"
    unframed = (
        f"the {part} does not begin with a byte 0 and a schema id {setting}: use a serializer for the schema registry"
    )
    too_many = f"the {part}s of the batch name more than {SCHEMAS_MAX} schemas {setting}: send smaller batches"

    def sort(index: int, record: Record) -> None:
        if (content := record.key if is_key else record.value) is None:
            return
        if (frame := frame_of(content, record.headers, is_key=is_key)) is None:
            problems[index] = _Problem(unframed)
        elif frame.schema in payloads or len(payloads) < SCHEMAS_MAX:
            payloads.setdefault(frame.schema, {})[index] = frame.payload
        else:
            problems[index] = _Problem(too_many)

    await collect(map(sort, range(len(records)), records))
    async with asyncio.timeout(WAIT_S):
        schemas = await client.find_all(payloads, subject=subject)
    for key, some in payloads.items():
        if (known := schemas.get(key)) is None or subject not in known.subjects:
            unknown = f"the {part} names {name_of(key)}, which subject {subject!r} does not have {setting}"
            problems |= dict.fromkeys(some, _Problem(unknown))
        elif validation.checks_payloads:
            results = await client.validator.convert("validate", known.definition, list(some.values()))
            for index, result in zip(some, results, strict=True):
                if isinstance(result, str):
                    reason = f"the {part} does not fit {name_of(key)} ({PAYLOAD_VALIDATION}=true)"
                    problems[index] = _Problem(reason, result)
    return problems


async def check_and_validate(
    client: SchemaClient,
    validation: Validation,
    buffer: Buffer,
    config: LogConfig,
    *,
    now_ms: int,
    writers: Sequence[Identity] = (),
) -> CheckedBatches:
    """Run the checks of an append, and validate the records' schemas. Raises as `check_append` does.

    Invalid records are reported in the result's `fault`. `writers` has the clients that wrote the records, and the work
    counts toward the first one's share. By default that is the client of the current request.
    """
    checked = await check_if_long(buffer, config, now_ms=now_ms, reads_all=True)
    checked = checked or check_append(buffer, config, now_ms=now_ms, reads_all=True)
    # The work goes on if the writer leaves, because a producer with acks=0 may close its connection at once.
    with working_for(Owner(user_of(writers[0]) if writers else current_owner().user)):
        return await _validate(client, validation, checked)


def check_at_leader(
    client: SchemaClient,
    topic: Topic,
    buffer: Buffer,
    config: LogConfig,
    *,
    now_ms: int,
    writers: Sequence[Identity] = (),
) -> Awaitable[CheckedBatches | None]:
    """Check batches before an append, with `check_and_validate` if the topic validates and else `check_if_long`."""
    if (validation := validation_of(topic)) is None:
        return check_if_long(buffer, config, now_ms=now_ms)
    return check_and_validate(client, validation, buffer, config, now_ms=now_ms, writers=writers)
