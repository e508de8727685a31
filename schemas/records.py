"""Encode the registry's changes as records of its log, and decode them.

A record's key is a text that names an entry, such as `schema/7`. The record's value is the entry in JSON. Readers
ignore unknown fields, so a later release may add fields.
"""

from typing import Final

import msgspec

from schemas.model import Change, Entry, HighestId, Removal, RetiredId, StoredSchema, StoredVersion, SubjectSettings

_DECODERS: Final[dict[bytes, msgspec.json.Decoder[Entry]]] = {
    b"schema": msgspec.json.Decoder(StoredSchema),
    b"version": msgspec.json.Decoder(StoredVersion),
    b"retired": msgspec.json.Decoder(RetiredId),
    b"highest": msgspec.json.Decoder(HighestId),
    b"settings": msgspec.json.Decoder(SubjectSettings),
}


def encode_change(change: Change) -> tuple[bytes, bytes | None]:
    """Return the key and the value of the record for a change. A removal has the value None, which is a tombstone."""
    if isinstance(change, Removal):
        return _key_of(change.entry).encode(), None
    return _key_of(change).encode(), msgspec.json.encode(change)


def decode_entry(key: bytes, value: bytes) -> Entry:
    """Return the entry that a record stores. Raise ValueError if the key is unknown or the value is malformed."""
    decoder = _DECODERS.get(key.partition(b"/")[0])
    if decoder is None:
        raise ValueError("the key is of an unknown kind")
    try:
        return decoder.decode(value)
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from None


def _key_of(entry: Entry) -> str:
    match entry:
        case StoredSchema():
            return f"schema/{entry.schema_id}"
        case StoredVersion():
            return f"version/{entry.version}/{entry.subject}"
        case RetiredId():
            return f"retired/{entry.schema_id}"
        case HighestId():
            return "highest"
        case SubjectSettings():
            return f"settings/{entry.subject}"
