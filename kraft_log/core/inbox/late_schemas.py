"""Decodes the keys and values of parked records whose schema has become readable only after they were read.

A read leaves such a key as it is, so the key's later records arrive with another key: the decoded one.

Invariant (P9): before a record with a decoded key runs, the parked records of that key have the decoded key too.
"""

from __future__ import annotations

import base64
import contextlib
import uuid
from collections import defaultdict
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeVar

import msgspec

from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError, Refused
from kraft_log.records import SCHEMA_PREFIX_BYTES, schema_id_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from kraft_log.api_types import DecodeRequest
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Record

Name = TypeVar("Name")
Part = Literal["key", "value"]

_GUID_MARK: Final = 1
_GUID_PREFIX_BYTES: Final = 17


class Encoded(NamedTuple):
    """A key or value that seems to have a schema."""

    schema: int | uuid.UUID
    has_prefix: bool
    """Whether it names its schema itself. Otherwise a header of its record does."""
    payload: bytes


def encoded_part(record: Record, part: Part) -> Encoded | None:
    """Return the record's key or value if it names a schema and is not decoded."""
    content = record.key if part == "key" else record.value
    if content is None:
        return None
    if not (header := record.headers.get(f"__{part}_schema_id") if record.all_headers else None):
        schema_id = schema_id_of(content)
        payload = content[SCHEMA_PREFIX_BYTES:]
        return None if schema_id is None else Encoded(schema_id, has_prefix=True, payload=payload)
    if _is_json(content):  # a read leaves the header in place
        return None
    if header[0] == _GUID_MARK and len(header) >= _GUID_PREFIX_BYTES:
        guid = uuid.UUID(bytes=header[1:_GUID_PREFIX_BYTES])
        return Encoded(guid, has_prefix=False, payload=header[_GUID_PREFIX_BYTES:] + content)
    if (schema_id := schema_id_of(header)) is None:
        return None
    return Encoded(schema_id, has_prefix=False, payload=header[SCHEMA_PREFIX_BYTES:] + content)


def _is_json(content: bytes) -> bool:
    try:
        msgspec.json.decode(content, type=msgspec.Raw)
    except msgspec.DecodeError:
        return False
    return True


class LateSchemas:
    """Has a node decode what it would decode in a read of the topic now."""

    def __init__(self, session: Session, topic: str) -> None:
        self._session = session
        self._topic = topic

    def decoded(
        self, parts: Mapping[Name, Encoded], part: Part, readable_ids: Collection[int] = ()
    ) -> dict[Name, bytes]:
        """Return those of the keys or values that can be decoded, as JSON under the same names.

        Raises KraftError if no node responds, or if it lacks one of `readable_ids`, which a read has just used.
        """
        groups: dict[tuple[int | uuid.UUID, bool], list[Encoded]] = defaultdict(list)
        for encoded in parts.values():
            groups[encoded.schema, encoded.has_prefix].append(encoded)
        found: dict[Encoded, bytes] = {}
        for (schema, _), group in groups.items():
            try:
                found |= self._decode(group, part)
            except Refused:
                if schema in readable_ids:
                    raise
        return {name: found[encoded] for name, encoded in parts.items() if encoded in found}

    def for_retry(self, records: Sequence[Record], part: Part) -> dict[int, bytes]:
        """Return the keys or values that can be decoded now, by their record's index. The others stay as they were."""
        parts = ((index, encoded_part(record, part)) for index, record in enumerate(records))
        with contextlib.suppress(KraftError):
            return self.decoded({index: encoded for index, encoded in parts if encoded is not None}, part)
        return {}

    def _decode(self, group: Iterable[Encoded], part: Part) -> dict[Encoded, bytes]:
        """Decode payloads that name one schema in one way. Raises KraftError."""
        left = list(group)
        found = {}
        while left:
            call = CALLS.decode_records(self._topic, _request_for(left, part))._replace(is_write=False)
            results = run(self._session.ask(call, patient=False, retry=False))["results"]
            for encoded, result in zip(left, results, strict=False):
                if "data" in result:
                    found[encoded] = base64.b64decode(result["data"])
            del left[: len(results)]
        return found


def _request_for(group: list[Encoded], part: Part) -> DecodeRequest:
    request: DecodeRequest = {"payloads": [base64.b64encode(encoded.payload).decode() for encoded in group]}
    schema, has_prefix, _ = group[0]
    if isinstance(schema, int):
        request["schema_id"] = schema
    else:
        request["schema_guid"] = str(schema)
    if has_prefix:
        request["prefixed_part"] = part
    return request
