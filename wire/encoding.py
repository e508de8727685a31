"""Generate the function that encodes one message in one version.

`encoder(message, version)` returns `encode(message) -> buffers`, which raises struct.error, TypeError or AttributeError
for a value that does not fit its field. Record batches are not copied, but become separate buffers in the result. The
first buffer never holds record batches. The generated code writes consecutive fields of constant size, and the length
after them, with a single pack.
"""

import struct
from collections.abc import Callable
from typing import Any, Final
from uuid import UUID

from wire.schema import (
    NUMBERS,
    Array,
    Blob,
    Field,
    Fixed,
    Kind,
    Message,
    Nested,
    RecordBatches,
    Text,
    fields_in,
)
from wire.source import Source

Encoder = Callable[[Any], Any]

PARTS_MAX: Final = 4_096
"""An encoder that works in steps joins its pieces of output into one buffer when it has more than this many.

This saves memory, because the overhead of a small bytes object is larger than its content.
"""
_CONSTANTS: Final = frozenset({"-1", "0", "1"})


def encoder(message: type[Message], version: int, *, flexible: bool, in_steps: bool = False) -> Encoder:
    """Generate `encode(message) -> buffers` for one message class and version.

    With `in_steps`, the generated function is a generator, which yields after each array element that is not a number.
    """
    writer = _EncoderWriter(version, flexible=flexible, in_steps=in_steps)
    if in_steps:
        writer.source.line("yield")
    writer.source.line("buffers = []")
    writer.source.line("parts = []")
    writer.source.line("append = parts.append")
    writer.message(message, "message")
    writer.flush()
    with writer.source.block("if parts or not buffers"):
        writer.source.line('buffers.append(b"".join(parts))')
    writer.source.line("return buffers")
    return writer.source.compile_function("encode(message)", title=f"encode {message.__name__} v{version}")


class _EncoderWriter:
    """Generates the code that writes a message's fields in their order on the wire.

    Consecutive values of constant size are collected in `_run`, so that `flush` can write them with a single pack.
    """

    def __init__(self, version: int, *, flexible: bool, in_steps: bool = False) -> None:
        self._in_steps = in_steps
        self.version = version
        self.flexible = flexible
        self.source = Source()
        self._run: list[tuple[str, str]] = []  # (code, expression)
        self.source.names.update(varint=varint, pack=struct.pack)

    def message(self, message: type[Message], expression: str) -> None:
        present = fields_in(message, self.version)
        for field in present:
            if field.tag is None:
                self.field(field, f"{expression}.{field.name}")
        if self.flexible:
            self.tagged(sorted((f for f in present if f.tag is not None), key=lambda f: f.tag or 0), expression)

    def field(self, field: Field, expression: str) -> None:
        flexible = self.flexible and not field.is_legacy
        self.value(field.kind, field.name, expression, flexible=flexible, is_nullable=field.is_nullable(self.version))

    def value(self, kind: Kind, name: str, expression: str, *, flexible: bool, is_nullable: bool = False) -> None:
        if isinstance(kind, Fixed):
            self._run.append((kind.code, f"{expression}.bytes" if kind.code == "16s" else expression))
            return
        if isinstance(kind, Nested) and not is_nullable:
            self.message(kind.message, expression)
            return
        target = self.source.local(name)
        self.source.line(f"{target} = {expression}")
        if not is_nullable:
            self._whole(kind, name, target, flexible=flexible)
            return
        before = list(self._run)
        # Only one of the two generated branches runs, so each of them must write the values collected so far.
        with self.source.block(f"if {target} is None"):
            self._run.append(_null(kind, flexible=flexible))
            self.flush()
        self._run = before
        with self.source.block("else"):
            self._whole(kind, name, target, flexible=flexible)
            self.flush()

    def _whole(self, kind: Kind, name: str, target: str, *, flexible: bool) -> None:
        """Generate the code that writes the value in the variable `target`, which is not null."""
        match kind:
            case Text():
                self.source.line(f"{target} = {target}.encode()")
                self.length(f"len({target})", flexible=flexible, code="h")
                self.source.line(f"append({target})")
            case Blob():
                self.length(f"len({target})", flexible=flexible, code="i")
                self.source.line(f"append({target})")
            case RecordBatches():
                self.records(target, flexible=flexible)
            case Array(element):
                self.length(f"len({target})", flexible=flexible, code="i")
                self._elements(element, name, target)
            case Nested(message):
                self._run.append(("b", "1"))  # KIP-893
                self.message(message, target)
            case Fixed():
                raise AssertionError("written by value()")

    def records(self, target: str, *, flexible: bool) -> None:
        """Generate the code that ends the current buffer, and adds record batches as buffers without copying them."""
        line = self.source.line
        block = self.source.block
        size = self.source.local("size")
        is_in_parts = self.source.local("is_in_parts")
        line(f"{is_in_parts} = isinstance({target}, (list, tuple))")
        line(f"{size} = sum(map(len, {target})) if {is_in_parts} else len({target})")
        self.length(size, flexible=flexible, code="i")
        with block(f"if {size}"):
            line('buffers.append(b"".join(parts))')
            line("parts.clear()")
            with block(f"if {is_in_parts}"):
                line(f"buffers.extend({target})")
            with block("else"):
                line(f"buffers.append({target})")

    def _elements(self, element: Kind, name: str, target: str) -> None:
        if isinstance(element, Fixed) and element.code in NUMBERS:
            packers = self.source.bind("packers", _PACKERS[element.code])
            with self.source.block(f"if len({target}) < {len(_PACKERS[element.code])}"):
                self.source.line(f"append({packers}[len({target})](*{target}))")
            with self.source.block("else"):
                self.source.line(f'append(pack(f">{{len({target})}}{element.code}", *{target}))')
            return
        item = self.source.local(name)
        with self.source.block(f"for {item} in {target}"):
            self.value(element, name, item, flexible=self.flexible)
            self.flush()
            if self._in_steps:
                with self.source.block(f"if len(parts) > {PARTS_MAX}"):
                    self.source.line('buffers.append(b"".join(parts))')
                    self.source.line("parts.clear()")
                self.source.line("yield")

    def length(self, size: str, *, flexible: bool, code: str) -> None:
        """Generate the code that writes the values collected in `_run`, and then the length or count `size`."""
        if not flexible:
            self._run.append((code, size))
            self.flush()
            return
        counted = self.source.local("size")
        self.source.line(f"{counted} = {size} + 1")
        before = list(self._run)
        with self.source.block(f"if {counted} < 128"):
            self._run.append(("B", counted))
            self.flush()
        self._run = before
        with self.source.block("else"):
            self.flush()
            self.source.line(f"append(varint({counted}))")

    def flush(self) -> None:
        if self._run:
            layout = struct.Struct(">" + "".join(code for code, _ in self._run))
            expressions = [expression for _, expression in self._run]
            if all(expression in _CONSTANTS for expression in expressions):
                self.source.line(f"append({layout.pack(*map(int, expressions))!r})")
            else:
                self.source.line(f"append({self.source.bind('pack', layout.pack)}({', '.join(expressions)}))")
        self._run = []

    def tagged(self, fields: list[Field], expression: str) -> None:
        """Generate the code that writes those tagged fields of a struct that differ from their defaults."""
        if not fields:
            self._run.append(("B", "0"))
            return
        differing = " or ".join(self.differs(field, expression) for field in fields)
        before = self._run
        with self.source.block(f"if {differing}"):
            self._run = list(before)
            self.flush()
            section = self.source.bind("tag_section", _tag_section(fields, self.version))
            self.source.line(f"append({section}({expression}))")
        with self.source.block("else"):
            self._run = [*before, ("B", "0")]
            self.flush()

    def differs(self, field: Field, expression: str) -> str:
        """Return an expression that is true if this field of the struct `expression` differs from its default."""
        value = f"{expression}.{field.name}"
        if field.default == [] or field.default is False:
            return value
        if field.default is None:
            return f"{value} is not None"
        default = self.source.bind("default", field.default)
        if isinstance(field.default, (Message, UUID)):  # mostly the default object itself
            return f"({value} is not {default} and {value} != {default})"
        return f"{value} != {default}"


def _tag_section(fields: list[Field], version: int) -> Callable[[Any], bytes]:
    """Generate a function that encodes the tagged fields which differ from their defaults, with their count first."""
    writer = _EncoderWriter(version, flexible=True)
    source = writer.source
    source.line("tags = []")
    for field in fields:
        with source.block(f"if {writer.differs(field, 'message')}"):
            source.line("parts = []")
            source.line("append = parts.append")
            source.line("buffers = []")
            assert not isinstance(field.kind, RecordBatches), (
                "Kafka has no tagged records, and these buffers are dropped"
            )
            writer.field(field, f"message.{field.name}")
            writer.flush()
            source.line('body = b"".join(parts)')
            source.line(f"tags.append({varint(field.tag or 0)!r} + varint(len(body)) + body)")
    source.line('return varint(len(tags)) + b"".join(tags)')
    return source.compile_function("tag_section(message)", title=f"tagged fields v{version}")


def _null(kind: Kind, *, flexible: bool) -> tuple[str, str]:
    """Return the `struct` code and the constant that encode null for this kind of value."""
    if isinstance(kind, Nested):
        return "b", "-1"
    if flexible:
        return "B", "0"
    return ("h" if isinstance(kind, Text) else "i"), "-1"


# ---- called by the generated functions


# Prepared functions that pack short arrays, by `struct` code and array length. Most arrays are short, because they
# list the replicas of a partition. Without these functions, encoding a Metadata response takes twice as long.
_PACKERS: Final = {code: [struct.Struct(f">{count}{code}").pack for count in range(16)] for code in NUMBERS}
_ONE_BYTE: Final = [bytes([value]) for value in range(128)]


def varint(value: int) -> bytes:
    """Encode an unsigned varint."""
    if value < 1 << 7:
        return _ONE_BYTE[value]
    if value < 1 << 14:
        return bytes((value & 0x7F | 0x80, value >> 7))
    if value < 1 << 21:
        return bytes((value & 0x7F | 0x80, value >> 7 & 0x7F | 0x80, value >> 14))
    return bytes((value & 0x7F | 0x80,)) + varint(value >> 7)
