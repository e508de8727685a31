"""Read and write Avro's binary encoding with fastavro.

fastavro gets a simplified schema that has the same encoding as the real one. The simplified schema has no logical
types, and has an int for each enum. Each branch of a union is wrapped in a record, whose only field has the branch's
index as its name. So neither fastavro nor its caller has to guess the branch of a value.

The reader limits the number of values that take no bytes, such as nulls, because ten bytes can announce 2^60 of them.
"""

import hashlib
from functools import cached_property
from io import BytesIO
from typing import Any, Final

import fastavro

from schemas.errors import MismatchError, shorten
from schemas.formats.avro_types import AvroType

EMPTY_VALUES_MAX: Final = 100_000
"""How many values that take no bytes a payload may have. Each byte of the payload allows ten more."""
MARK_BYTES: Final = 8
_EMPTY: Final = {"logicalType": "without-bytes"}
"""A made-up logical type for values that take no bytes. It makes fastavro call `_EmptyValues.count` for each one."""
_EMPTY_FIXED: Final = {"type": "null", "logicalType": "empty-fixed"}
"""Stands for a fixed of size 0, which Avro allows and fastavro refuses. It is read as empty bytes."""


class _Union(list[Any]):
    """The branches of a union, as a list that refuses a negative index.

    With a plain list, fastavro would accept a negative branch index in a payload, and count it from the end.
    """

    def __len__(self) -> int:
        """Return 0, because fastavro's compiled code adds the length to a negative index before `__getitem__`."""
        return 0

    def __getitem__(self, index: Any) -> Any:
        if not 0 <= index < list.__len__(self):
            raise IndexError(f"its union has no branch {index}")
        return list.__getitem__(self, index)


class _EmptyValues:
    """Counts the values without bytes in the payload that is being read, and raises MismatchError at the limit."""

    left = 0

    @classmethod
    def count(cls, value: Any, *_: Any) -> Any:
        cls.left -= 1
        if cls.left < 0:
            raise MismatchError(f"it has more than {EMPTY_VALUES_MAX:,} values that take no bytes")
        return value


for _kind in ("null", "record"):
    fastavro.read.LOGICAL_READERS[f"{_kind}-without-bytes"] = _EmptyValues.count
fastavro.read.LOGICAL_READERS["null-empty-fixed"] = lambda *_: _EmptyValues.count(b"")


class AvroPayloads:
    def __init__(self, kind: AvroType) -> None:
        self.names: dict[AvroType, str] = {}
        """The name of each named type and each union in the simplified schema that fastavro gets."""
        self._type = self._plain(kind)
        # The type is wrapped in a record, because fastavro parses any other kind of schema again for each payload.
        self._schema = _parsed(_record("root", {"value": self._type}))

    @cached_property
    def _marked_values(self) -> Any:
        """The schema for `read_together`: a record with an array of values, each followed by a mark."""
        marked = _record("marked", {"value": self._type, "mark": {"type": "fixed", "name": "mark", "size": MARK_BYTES}})
        return _parsed(_record("root", {"all": {"type": "array", "items": marked}}))

    def _plain(self, kind: AvroType) -> Any:
        """Return the simplified schema of a type, as the module's docstring describes it."""
        if kind.kind == "union":
            name = self._new_name(kind)
            branches = ("null" if part.kind == "null" else self._plain(part) for part in kind.parts)
            return [_record(f"{name}_{at}", {str(at): branch}) for at, branch in enumerate(branches)]
        if kind.parts:
            return {"type": kind.kind, "items" if kind.kind == "array" else "values": self._plain(kind.parts[0])}
        if kind in self.names:
            return self.names[kind]
        if kind.kind == "record":
            return _record(self._new_name(kind), {field.name: self._plain(field.type) for field in kind.fields})
        if kind.kind == "fixed":
            size = kind.attributes["size"]
            return {"type": "fixed", "name": self._new_name(kind), "size": size} if size else _EMPTY_FIXED
        return {"null": {"type": "null", **_EMPTY}, "enum": "int"}.get(kind.kind, kind.kind)

    def _new_name(self, kind: AvroType) -> str:
        return self.names.setdefault(kind, f"t{len(self.names)}")

    def write(self, value: Any) -> bytes:
        payload = BytesIO()
        fastavro.schemaless_writer(payload, self._schema, {"value": value})
        return payload.getvalue()

    def read(self, payload: bytes) -> Any:
        """Decode a payload by the simplified schema. Raise MismatchError if it does not fit, or if bytes are left."""
        source = BytesIO(payload)
        _EmptyValues.left = EMPTY_VALUES_MAX + 10 * len(payload)
        try:
            found: Any = fastavro.schemaless_reader(source, self._schema)
        except EOFError:
            raise MismatchError("the payload ends before the schema does") from None
        except (ValueError, IndexError, OverflowError) as error:
            raise MismatchError(f"byte {source.tell()} of the payload does not fit: {shorten(str(error))}") from None
        if (left := len(payload) - source.tell()) > 0:
            raise MismatchError(f"{left} bytes of the payload are left after the end of the schema")
        return found["value"]

    def read_together(self, payloads: list[bytes]) -> list[Any] | None:
        """Decode the payloads in one call of fastavro. Return None, or raise any exception, if one does not fit.

        They are read as an array. Each is followed by a mark, which shows that its value has ended with it. The mark is
        a hash of all payloads, so none of them can contain it.
        """
        mark = hashlib.sha256(b"".join(payloads)).digest()[:MARK_BYTES]
        fastavro.schemaless_writer(count := BytesIO(), "long", len(payloads))
        source = BytesIO(count.getvalue() + mark.join(payloads) + mark + b"\0")
        _EmptyValues.left = EMPTY_VALUES_MAX
        found: Any = fastavro.schemaless_reader(source, self._marked_values)
        values = [item["value"] for item in found["all"] if item["mark"] == mark]
        return values if len(values) == len(found["all"]) == len(payloads) else None


def _parsed(root: dict[str, Any]) -> Any:
    parsed: Any = fastavro.parse_schema(root)
    for named in (parsed, *parsed["__named_schemas"].values()):
        for field in named.get("fields", ()):
            field["type"] = _with_unions(field["type"])
    return parsed


def _with_unions(parsed: Any) -> Any:
    """Replace each list of branches in a type that fastavro has parsed by a `_Union`, but not inside named types."""
    if isinstance(parsed, list):
        return _Union(parsed)
    if isinstance(parsed, dict):
        for key in parsed.keys() & {"items", "values"}:
            parsed[key] = _with_unions(parsed[key])
    return parsed


def _record(name: str, types: dict[str, Any]) -> dict[str, Any]:
    fields = [{"name": field, "type": kind} for field, kind in types.items()]
    return {"type": "record", "name": name, "fields": fields, **({} if fields else _EMPTY)}
