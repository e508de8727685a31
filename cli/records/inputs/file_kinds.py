"""Recognises files that were passed to `kraft produce` in the wrong way, and suggests the right command for them."""

import re
import shlex
from pathlib import Path
from typing import Final

PRINTED_RECORD: Final = re.compile(rb'\{"(topic_name": ?"|topic":"[\w.-]+","partition":|event":"start","id":"\d)')
_PARQUET: Final = (
    """for a record of each row, use duckdb -c "COPY (FROM 'FILE') TO '/dev/stdout' (FORMAT json)" | """
    "kraft produce TOPIC --input json"
)
_WORKBOOK: Final = "save the sheet as CSV, and use kraft produce TOPIC --input csv < FILE"
_BINARY_KINDS: Final = {
    b"PAR1\x15": ("a Parquet file", _PARQUET),
    b"PK\x03\x04": ("a workbook or another ZIP file", _WORKBOOK),
    b"\xd0\xcf\x11\xe0": ("a workbook or another Office file", _WORKBOOK),
    b"\x1f\x8b\x08": ("compressed with gzip", "unpack it with zcat FILE | kraft produce TOPIC"),
    b"\x28\xb5\x2f\xfd": ("compressed with zstd", "unpack it with zstdcat FILE | kraft produce TOPIC"),
    b"Obj\x01": ("an Avro file", "for its records, use fastavro FILE | kraft produce TOPIC --input json"),
}
"""Maps the first bytes of a binary file to a description of the file, and to advice on how to produce its records."""
_INPUTS: Final = {".csv": "csv", ".tsv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json"}


def binary_advice(head: bytes) -> str | None:
    """Return advice if `head`, the start of the input, belongs to a known kind of binary file.

    Otherwise return None.
    """
    for magic, (kind, way) in _BINARY_KINDS.items():
        if head.startswith(magic):
            return f"the input is {kind}, not text: {way}; kraft produce TOPIC -f FILE writes it as one record"
    return None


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
    command, name = f"kraft produce {topic}", shlex.quote(value)
    kind = _INPUTS.get(path.suffix.lower())
    kind = "ndjson" if PRINTED_RECORD.match(head) else kind
    if kind is not None:
        way = f"{command} --input {kind} < {name} writes its records"
    elif b"\0" in head or binary_advice(head):
        way = f"{command} -f {name} writes it as one record"
    else:
        way = f"{command} < {name} writes its lines, and -f {name} the whole file as one record"
    return f"the record is the name {name}, not the contents of that file: {way}"
