"""Record batches as `kafka-dump-log --print-data-log` prints them, or as JSON documents."""

import os
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import click

from cli.records.outputs.record_format import json_value
from cli.terminal.invocation import Invocation
from cli.terminal.output import print_data
from cli.terminal.rendering import json_text
from logstore.inspection import FolderState, InspectedBatch, state_of
from wire.errors import RefusedError
from wire.markers import read_marker
from wire.record_batch import Record, RecordBatch


def dump_batches(
    invocation: Invocation,
    batches: Iterable[InspectedBatch],
    *,
    from_offset: int,
    limit: int | None,
    with_records: bool,
) -> None:
    """Print the batches. For a stretch of bytes that is not an intact batch, print its position and size."""
    if not invocation.is_machine_readable:
        _dump_text(batches, from_offset, limit, with_records=with_records)
        return
    documents = (_document(found, from_offset, with_records=with_records) for found in islice(batches, limit))
    if invocation.format == "json":
        click.echo(json_text(list(documents)))
        return
    for document in documents:
        click.echo(json_text(document))


def _dump_text(batches: Iterable[InspectedBatch], from_offset: int, limit: int | None, *, with_records: bool) -> None:
    path = ""
    for found in islice(batches, limit):
        if found.path != path:
            path = found.path
            state = _state(found)
            click.echo(f"Dumping {path}" + ("" if state is FolderState.LIVE else f" ({state})"))
        if found.batch is None:
            click.echo(f"no intact batch: position: {found.position} size: {found.size_bytes} reason: {found.reason}")
            continue
        click.echo(_label_text(_batch_facts(found, found.batch)))
        if with_records:
            for record in _records(found.batch, from_offset):
                line = record if isinstance(record, str) else _record_line(record, _marker_facts(found.batch))
                print_data(line)


def _state(found: InspectedBatch) -> FolderState:
    return state_of(os.path.abspath(f"{found.path}/../.."))  # noqa: PTH100 - once for each batch


def _batch_facts(found: InspectedBatch, batch: RecordBatch) -> dict[str, Any]:
    """Return the batch's fields with the names and in the order of `kafka-dump-log`."""
    return {
        "baseOffset": batch.base_offset,
        "lastOffset": batch.last_offset,
        "count": batch.record_count,
        "baseSequence": batch.base_sequence,
        "producerId": batch.producer_id,
        "producerEpoch": batch.producer_epoch,
        "partitionLeaderEpoch": batch.partition_leader_epoch,
        "isTransactional": batch.is_transactional,
        "isControl": batch.is_control,
        "position": found.position,
        "LogAppendTime" if batch.is_log_append_time else "CreateTime": batch.max_timestamp,
        "size": batch.size_bytes,
        "magic": batch.magic,
        "compresscodec": batch.compression.name.lower(),
        "crc": batch.crc,
        "isvalid": batch.crc_is_valid(),
    }


def _label_text(facts: dict[str, Any]) -> str:
    return " ".join(
        f"{name}: {str(value).lower() if isinstance(value, bool) else value}" for name, value in facts.items()
    )


def _records(batch: RecordBatch, from_offset: int) -> Iterator[Record | str]:
    """Yield the batch's records from `from_offset` on. If they can't be read, yield an error text instead."""
    try:
        yield from (record for record in batch.records() if record.offset >= from_offset)
    except RefusedError as refused:
        yield f"| records can't be read: {refused.message}"


def _marker_facts(batch: RecordBatch) -> dict[str, Any]:
    """Return the outcome and coordinator epoch of a transaction marker, or {} for any other batch.

    A malformed marker also gives {}, so that its raw bytes are printed.
    """
    try:
        marker = read_marker(batch)
    except RefusedError:
        return {}
    if marker is None:
        return {}
    return {"endTxnMarker": "COMMIT" if marker.commits else "ABORT", "coordinatorEpoch": marker.coordinator_epoch}


def _record_line(record: Record, marker_facts: dict[str, Any]) -> str:
    facts = {
        "offset": record.offset,
        "CreateTime": record.timestamp_ms,
        "keySize": -1 if record.key is None else len(record.key),
        "valueSize": -1 if record.value is None else len(record.value),
        "headerKeys": f"[{','.join(name for name, _ in record.headers)}]",
    }
    line = f"| {_label_text(facts | marker_facts)}"
    if marker_facts:
        return line
    line += "" if record.key is None else f" key: {_content_text(record.key)}"
    return line + ("" if record.value is None else f" payload: {_content_text(record.value)}")


def _content_text(content: bytes) -> str:
    return content.decode(errors="backslashreplace")


def _document(found: InspectedBatch, from_offset: int, *, with_records: bool) -> dict[str, Any]:
    document: dict[str, Any] = {"path": found.path, "position": found.position, "size": found.size_bytes}
    document["state"] = _state(found)
    if found.batch is None:
        return {**document, "reason": found.reason}
    document |= _batch_facts(found, found.batch) | _marker_facts(found.batch)
    if with_records:
        document["records"] = [
            {"error": record} if isinstance(record, str) else _record_document(record)
            for record in _records(found.batch, from_offset)
        ]
    return document


def _record_document(record: Record) -> dict[str, Any]:
    return {
        "offset": record.offset,
        "timestamp": record.timestamp_ms,
        "key": json_value(record.key),
        "value": json_value(record.value),
        "headers": [{"name": name, "value": json_value(value)} for name, value in record.headers],
    }
