"""Recognises files that were passed to `kraft produce` in the wrong way, and suggests the right command for them."""

import os
import re
import shlex
from pathlib import Path
from typing import Final

from cli.terminal.command_line import input_file, shell_line, typed_arguments
from cli.terminal.failure import Failure
from kraft_log.core.access.saved_text import MARKED_ENCODINGS
from wire.file_magics import COMPRESSIONS, ZIP_MAGIC, compression_of, may_become_magic

PRINTED_RECORD: Final = re.compile(rb'\{"(topic_name": ?"|topic":"[\w.-]+","partition":|event":"start","id":"\d)')
_PARQUET: Final = (
    """for a record of each row, use duckdb -c "COPY (FROM 'FILE') TO '/dev/stdout' (FORMAT json)" | """
    "kraft produce TOPIC --input json"
)
_WORKBOOK: Final = "save the sheet as CSV, and use kraft produce TOPIC --input csv < FILE"
_BINARY_KINDS: Final = {
    b"PAR1\x15": ("a Parquet file", _PARQUET),
    ZIP_MAGIC: ("a workbook or another ZIP file", f"pipe unzip -p FILE into the command, or {_WORKBOOK}"),
    b"\xd0\xcf\x11\xe0": ("a workbook or another Office file", _WORKBOOK),
    b"Obj\x01": ("an Avro file", "for its records, use fastavro FILE | kraft produce TOPIC --input json"),
}
"""Maps the first bytes of a binary file to a description of the file, and to advice on how to produce its records."""
MAGICS: Final = (*_BINARY_KINDS, *COMPRESSIONS)
_TAR: Final = re.compile(rb"(?s).{256}\0ustar[\0 ]")
_INPUTS: Final = {".csv": "csv", ".tsv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json"}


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
    whole = "kraft produce TOPIC -f FILE writes it as one record"
    for magic, (kind, way) in _BINARY_KINDS.items():
        if head.startswith(magic):
            raise Failure(f"the input is {kind}, not text: {way}; {whole}")
    if program := compression_of(head):
        kind = f"compressed with {program}"
        unpacking = f"{program} -dc"
    elif _TAR.match(head):
        kind = "a tar archive"
        unpacking = "tar -xOf -"
    else:
        return head
    pipe = f"{unpacking} < {file}" if (file := input_file(descriptor)) else f"... | {unpacking}"
    command = f"{pipe} | {shell_line(typed_arguments())}"
    raise Failure(f"the input is {kind}, not text. {whole}, and this writes its records: {command}")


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
    elif b"\0" in head or head.startswith(MAGICS):
        way = f"{command} -f {name} writes it as one record"
    else:
        way = f"{command} < {name} writes its lines, and -f {name} the whole file as one record"
    return f"the record is the name {name}, not the contents of that file: {way}"
