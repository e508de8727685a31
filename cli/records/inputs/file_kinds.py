"""Recognises files that were passed to `kraft produce` in the wrong way, and suggests the right command for them."""

import os
import re
import shlex
from pathlib import Path
from typing import Final

from cli.terminal.command_line import input_file, shell_line, typed_arguments
from cli.terminal.failure import Failure
from kraft_log.core.access.saved_text import MARKED_ENCODINGS
from wire.file_magics import AVRO, MAGICS, OFFICE, PARQUET, ZIP, binary_file_of, may_become_magic

PRINTED_RECORD: Final = re.compile(
    rb'\{\s*"(topic_name":\s*"|topic":\s*"[\w.-]+",\s*"partition":|event":\s*"start",\s*"id":\s*"\d)'
)
_PARQUET: Final = "for a record of each row, use kraft produce TOPIC --input parquet FILE"
_WORKBOOK: Final = "save the sheet as CSV, and use kraft produce TOPIC --input csv < FILE"
_WAYS: Final = {
    PARQUET: _PARQUET,
    ZIP: f"pipe unzip -p FILE into the command, or {_WORKBOOK}",
    OFFICE: _WORKBOOK,
    AVRO: "for its records, use fastavro FILE | kraft produce TOPIC --input json",
}
"""How to produce the records of each kind of binary file that has no unpacker."""
_INPUTS: Final = {
    ".csv": "csv",
    ".parquet": "parquet",
    ".tsv": "csv",
    ".json": "json",
    ".jsonl": "json",
    ".ndjson": "json",
}


def read_head(descriptor: int, size_bytes: int) -> bytes:
    """Read the first piece of an input that must be text. Raise Failure for a known kind of binary or compressed file.

    It waits for more bytes only while the piece may be the start of such a file or of a byte-order mark,
    which no typed line is.
    """
    head = b""
    while not head or may_become_magic(head, (*MAGICS, *MARKED_ENCODINGS)):
        if not (more := os.read(descriptor, size_bytes)):
            break
        head += more
    if (kind := binary_file_of(head)) is None:
        return head
    whole = "kraft produce TOPIC -f FILE writes it as one record"
    if kind.unpacker is None:
        raise Failure(f"the input is {kind.description}, not text: {_WAYS[kind]}; {whole}")
    pipe = f"{kind.unpacker} < {file}" if (file := input_file(descriptor)) else f"... | {kind.unpacker}"
    command = f"{pipe} | {shell_line(typed_arguments())}"
    raise Failure(f"the input is {kind.description}, not text. {whole}, and this writes its records: {command}")


def file_name_advice(topic: str, value: str) -> str | None:
    """Return a notice if VALUE is the name of a file, since its contents were probably meant."""
    path = Path(value)
    try:
        if not path.is_file():
            return None
        with path.open("rb") as file:
            head = file.read(512)
    except OSError:  # also for a value that is too long for a name
        return None
    command = f"kraft produce {topic}"
    name = shlex.quote(value)
    kind = _INPUTS.get(path.suffix.lower())
    kind = "ndjson" if PRINTED_RECORD.match(head) else kind
    if kind is not None:
        way = f"{command} --input {kind} < {name} writes its records"
    elif b"\0" in head or binary_file_of(head):
        way = f"{command} -f {name} writes it as one record"
    else:
        way = f"{command} < {name} writes its lines, and -f {name} the whole file as one record"
    return f"the record is the name {name}, not the contents of that file: {way}"
