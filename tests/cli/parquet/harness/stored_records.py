"""Writes records with exactly the bytes that a test names."""

import base64
import io
import json

import fastavro


def framed(schema_id, schema, value):
    """Encode a value with another library than the one under test."""
    payload = io.BytesIO()
    fastavro.schemaless_writer(payload, schema, value)
    return b"\0" + schema_id.to_bytes(4) + payload.getvalue()


def write(site, topic, *records):
    """Write records, each a value or a dict as in `--input ndjson`."""
    documents = (one if isinstance(one, dict) else {"value": one} for one in records)
    lines = (
        json.dumps(one, default=lambda content: {"base64": base64.b64encode(content).decode()}) for one in documents
    )
    site.kraft("produce", topic, "--input", "ndjson", stdin="\n".join(lines).encode())
