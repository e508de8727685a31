"""Writes the usual JSON values straight to Avro's binary encoding, several times faster than `avro_values.py` does.

A value is usual if it fits its type, and its JSON type alone selects the branch of each union. Recursive types are not
usual either. Everything else is left to `avro_values.py`, which also explains what does not fit.

Invariant (C4): a payload from here is the same as that from `avro_values.py`.
"""

import struct
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from schemas.errors import MismatchError
from schemas.formats.avro_logical_types import from_logical
from schemas.formats.avro_types import AvroField, AvroType
from schemas.formats.avro_unions import json_types
from schemas.formats.avro_values import octets
from schemas.formats.json_numbers import to_float
from schemas.formats.parsed import WrittenNumber
from wire.records import encode_varint

_Write: TypeAlias = Callable[[Any], bytes]
_Writes: TypeAlias = dict[type, _Write]
"""The functions that write one Avro type, by the Python type of the JSON value."""

_END: Final = b"\0"
_SMALL_END: Final = 1 << 13
_SMALL: Final = [encode_varint(number) for number in range(_SMALL_END)]
_NUMBERS: Final = (int, float, WrittenNumber)
_CONTAINERS_AND_CONSTANTS: Final = {"null": type(None), "boolean": bool, "array": list, "map": dict, "record": dict}


class _UnusualError(Exception):
    """The value is not written here. A KeyError from a table of functions means the same."""


class PlainWriter:
    """Writes the values of one schema, from Kraft's own JSON form or from that of v2."""

    def __init__(self, root: AvroType, *, is_v2: bool) -> None:
        self._root = root
        self._is_v2 = is_v2
        self._defaults = self if is_v2 else PlainWriter(root, is_v2=True)
        self._made: dict[AvroType, _Writes] = {}
        self._of_root: _Writes | None = None

    def write(self, value: Any) -> bytes | None:
        """Return the payload, or None if the value is not usual."""
        try:
            if self._of_root is None:
                self._of_root = {}  # it stays so if the types are nested too deeply
                self._of_root = self.writes_of(self._root)
            return self._of_root[type(value)](value)
        except (KeyError, _UnusualError, MismatchError, UnicodeEncodeError, RecursionError):
            return None

    def writes_of(self, kind: AvroType) -> _Writes:
        if kind not in self._made:
            self._made[kind] = {}  # what a type gets that is part of itself
            writes = self._make(kind)
            is_logical = not self._is_v2 and "logicalType" in kind.attributes
            self._made[kind] = _with_logical(kind, writes) if is_logical else writes
        return self._made[kind]

    def _make(self, kind: AvroType) -> _Writes:
        match kind.kind:
            case "int" | "long":
                return {int: _whole_number(32 if kind.kind == "int" else 64)}
            case "float" | "double":
                return dict.fromkeys(_NUMBERS, _fraction(32 if kind.kind == "float" else 64))
            case "bytes" | "fixed":
                return dict.fromkeys((str, bytes), self._octets(kind))
            case "enum":
                indexes = {symbol: encode_varint(index) for index, symbol in enumerate(kind.attributes["symbols"])}
                return {str: indexes.__getitem__}
            case "array":
                return {list: _array(self.writes_of(kind.parts[0]))}
            case "map":
                return {dict: _map(self.writes_of(kind.parts[0]))}
            case "record":
                return {dict: self._record(kind)}
            case "union":
                return self._union(kind)
        return _SIMPLE[kind.kind]

    def _octets(self, kind: AvroType) -> _Write:
        def write(value: str | bytes) -> bytes:
            content = octets(kind, value, is_v2=self._is_v2)
            return content if kind.kind == "fixed" else encode_varint(len(content)) + content

        return write

    def _record(self, kind: AvroType) -> _Write:
        fields = [(field.name, self.writes_of(field.type), field) for field in kind.fields]

        def write(value: dict[str, Any]) -> bytes:
            pieces = []
            unused_count = len(value)
            for name, writes, field in fields:
                if name in value:
                    member = value[name]
                    pieces.append(writes[type(member)](member))
                    unused_count -= 1
                else:
                    pieces.append(self._default_of(field))
            if unused_count:
                raise _UnusualError
            return b"".join(pieces)

        return write

    def _default_of(self, field: AvroField) -> bytes:
        default = field.attributes["default"]
        return self._defaults.writes_of(field.type)[type(default)](default)

    def _union(self, union: AvroType) -> _Writes:
        takers: dict[type, list[int]] = {}
        for at, branch in enumerate(union.parts):
            own = _CONTAINERS_AND_CONSTANTS.get(branch.kind)
            for json_type in json_types(branch) if own is None else (own,):
                takers.setdefault(json_type, []).append(at)
        takers[WrittenNumber] = takers.get(float, [])
        labels = frozenset(branch.label for branch in union.parts)
        writes: _Writes = {}
        for json_type, indexes in takers.items():
            if len(indexes) == 1 and (write := self.writes_of(union.parts[indexes[0]]).get(json_type)):
                writes[json_type] = _branch(indexes[0], _unless_named(labels, write) if json_type is dict else write)
        return writes


def _string(text: str) -> bytes:
    content = text.encode()
    size = len(content)
    return (_SMALL[size] if size < _SMALL_END else encode_varint(size)) + content


_SIMPLE: Final[dict[str, _Writes]] = {
    "null": {type(None): lambda _: b""},
    "boolean": {bool: lambda truth: b"\1" if truth else b"\0"},
    "string": {str: _string},
}


def _whole_number(bits: int) -> _Write:
    end = 1 << bits - 1

    def write(number: int) -> bytes:
        if 0 <= number < _SMALL_END:
            return _SMALL[number]
        if not -end <= number < end:
            raise _UnusualError
        return encode_varint(number)

    return write


def _fraction(bits: int) -> _Write:
    pack = struct.Struct("<f" if bits == 32 else "<d").pack
    return lambda number: pack(to_float(number, bits))


def _array(of_items: _Writes) -> _Write:
    def write(items: list[Any]) -> bytes:
        pieces = [of_items[type(item)](item) for item in items]
        return b"".join([encode_varint(len(pieces)), *pieces, _END]) if pieces else _END

    return write


def _map(of_values: _Writes) -> _Write:
    def write(members: dict[str, Any]) -> bytes:
        pieces = [_string(key) + of_values[type(member)](member) for key, member in members.items()]
        return b"".join([encode_varint(len(pieces)), *pieces, _END]) if pieces else _END

    return write


def _branch(index: int, write: _Write) -> _Write:
    prefix = encode_varint(index)
    return lambda value: prefix + write(value)


def _unless_named(labels: frozenset[str], write_object: _Write) -> _Write:
    def write(members: dict[str, Any]) -> bytes:
        if len(members) == 1 and not labels.isdisjoint(members):  # its key may name a branch
            raise _UnusualError
        return write_object(members)

    return write


def _with_logical(kind: AvroType, writes: _Writes) -> _Writes:
    def write(value: Any) -> bytes:
        plain = from_logical(kind, value)
        stored = value if plain is None else plain
        return writes[type(stored)](stored)

    return writes | dict.fromkeys((str, *_NUMBERS), write)
