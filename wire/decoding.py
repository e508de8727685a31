"""Generate the function that decodes one message in one version.

`decoder(message, version)` returns `decode(buffer, position, limit) -> (message, position)`, which raises DecodeError,
struct.error or IndexError for malformed bytes. The generated code decodes nested structs inline, without recursion. It
reads consecutive fields of constant size, and the length or count after them, with a single unpack.

Invariants: a length is checked against the remaining bytes before it is used. A count is checked against the remaining
bytes and against ELEMENTS_MAX.
"""

import struct
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, NoReturn
from uuid import UUID

from wire.schema import (
    FIXED_BYTES,
    NO_UUID,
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
    fields_of,
    min_bytes,
)
from wire.source import Source
from wire.text import AS_JAVA

Decoder = Callable[[memoryview, int, int], tuple[Any, int]]
RequestDecoder = Callable[[memoryview, int, int], Any]

# The most array elements and tagged fields that one message may have. Arrays of integers do not count. A decoded
# element may need fifty times its encoded size and half a microsecond, so without a limit a frame of 100 MiB would
# take gigabytes and half a minute.
ELEMENTS_MAX: Final = 250_000
TEXT_BYTES_AN_ENTRY: Final = 256
"""A string in a request counts as one more element for each this many bytes of its length.

Long names cost time, because the broker hashes and checks them, and repeats them in its answer.
"""
TEXT_BYTES_MAX: Final = 2**15 - 1
"""The most bytes that a string in a request may have, as in Kafka."""


class DecodeError(ValueError):
    """The bytes are malformed; the connection must close."""

    __slots__ = ()  # without it, the fields of compiled subclasses would overwrite those of this class


class TooManyEntriesError(DecodeError):
    """The message has more array elements than the caller allows."""

    __slots__ = ()


def decoder(message: type[Message], version: int, *, flexible: bool) -> Decoder:
    writer = _DecoderWriter(version, flexible=flexible)
    writer.source.line(f"elements_left = {ELEMENTS_MAX}")
    writer.source.line(f"return {writer.message(message)}, position")
    return writer.source.compile_function(
        "decode(buffer, position, limit)", title=f"decode {message.__name__} v{version}"
    )


def request_decoder(message: type[Message], version: int, *, flexible: bool, in_steps: bool) -> RequestDecoder:
    """Generate `decode(buffer, limit, elements_left) -> message`, which decodes a request with a limit on elements.

    Unlike in `decoder`, integers in arrays and long strings count as elements too. With `in_steps`, the generated
    function is a generator, which yields after each element that is not a number.
    """
    writer = _DecoderWriter(version, flexible=flexible, is_request=True, in_steps=in_steps)
    writer.source.line("position = 0")
    if in_steps:
        # This makes the function a generator even if the message has no array.
        writer.source.line("yield")
    writer.source.line(f"return {writer.message(message)}")
    return writer.source.compile_function(
        "decode(buffer, limit, elements_left)", title=f"decode {message.__name__} v{version}"
    )


class _DecoderWriter:
    """Generates the code that reads a message's fields in their order on the wire.

    Consecutive fields of constant size are collected in `_run`, so that `flush` can read them with a single unpack.
    """

    def __init__(self, version: int, *, flexible: bool, is_request: bool = False, in_steps: bool = False) -> None:
        self.version = version
        self.flexible = flexible
        self._is_request = is_request
        self._in_steps = in_steps
        self.source = Source()
        self._run: list[tuple[str, str]] = []  # (code, local)
        for name, value in (
            ("uuid_of", uuid_of),
            ("longer_varint", longer_varint),
            ("skip_tagged", skip_tagged),
            ("truncated", truncated),
            ("null", null),
            ("wrong_count", wrong_count),
            ("wrong_size", wrong_size),
            ("too_many_elements", too_many_elements),
            ("count_text", count_text),
            ("unpack_from", struct.unpack_from),
        ):
            self.source.names[name] = value

    def message(self, message: type[Message]) -> str:
        """Generate the code that reads a struct's fields, and return the expression that constructs the struct."""
        present = fields_in(message, self.version)
        values = {field.name: self.field(field) for field in present if field.tag is None}
        if self.flexible:
            values |= self.tagged([field for field in present if field.tag is not None])
        else:
            self.flush()
        every = fields_of(message)
        # Trailing fields that this version lacks need no argument, because the constructor has their defaults.
        while every and every[-1].name not in values:
            every = every[:-1]
        arguments = [values[field.name] if field.name in values else self.default(field) for field in every]
        return f"{self.source.bind(message.__name__, message)}({', '.join(arguments)})"

    def field(self, field: Field) -> str:
        flexible = self.flexible and not field.is_legacy
        is_nullable = field.is_nullable(self.version)
        return self.value(field.kind, field.name, flexible=flexible, is_nullable=is_nullable)

    def default(self, field: Field) -> str:
        return "[]" if field.default == [] else self.source.bind("default", field.default)

    def value(self, kind: Kind, name: str, *, flexible: bool, is_nullable: bool = False) -> str:
        """Generate the code that reads one value, and return the expression for that value.

        The expression stays valid until the end of the enclosing struct.
        """
        match kind:
            case Fixed(code):
                target = self.take(code, name)
                return f"uuid_of({target})" if code == "16s" else target
            case Text() | Blob() | RecordBatches():
                return self.sized(kind, name, flexible=flexible, is_nullable=is_nullable)
            case Array(element):
                return self.array(element, name, flexible=flexible, is_nullable=is_nullable)
            case Nested(message):
                return self.nested(message, name, is_nullable=is_nullable)

    def take(self, code: str, name: str) -> str:
        """Add a field of constant size to `_run`. Return the variable that has its value after the next `flush`."""
        target = self.source.local(name)
        self._run.append((code, target))
        return target

    def flush(self) -> None:
        """Generate the code that reads all fields collected in `_run`, and empty `_run`."""
        if [code for code, _ in self._run] == ["B"]:
            self.source.line(f"{self._run[0][1]} = buffer[position]")
            self.source.line("position += 1")
        elif self._run:
            layout = struct.Struct(">" + "".join(code for code, _ in self._run))
            targets = ", ".join(target for _, target in self._run)
            unpack = self.source.bind("unpack", layout.unpack_from)
            self.source.line(f"{targets}, = {unpack}(buffer, position)")
            self.source.line(f"position += {layout.size}")
        self._run.clear()

    def varint(self, name: str) -> str:
        target = self.take("B", name)
        self.flush()
        with self.source.block(f"if {target} > 127"):
            self.source.line(f"{target}, position = longer_varint(buffer, position, {target})")
        return target

    def length(self, name: str, *, flexible: bool, code: str, is_nullable: bool) -> tuple[str, str]:
        """Generate the code that reads the length of a string or bytes, or the count of an array.

        Return the name of the variable with the length (-1 for null), and a new variable name for the value itself.
        """
        if flexible:
            # Flexible versions send the length plus 1, so that 0 can mean null (KIP-482).
            size = self.varint(name + "_length")
            self.source.line(f"{size} -= 1")
        else:
            size = self.take(code, name + "_length")
            self.flush()
        if not is_nullable:
            with self.source.block(f"if {size} < 0"):
                self.source.line(f"null({name!r}, {size})")
        elif not flexible:
            with self.source.block(f"if {size} < -1"):
                self.source.line(f"null({name!r}, {size})")
        return size, self.source.local(name)

    def sized(self, kind: Kind, name: str, *, flexible: bool, is_nullable: bool) -> str:
        code = "h" if isinstance(kind, Text) else "i"
        size, target = self.length(name, flexible=flexible, code=code, is_nullable=is_nullable)
        if is_nullable:
            with self.source.block(f"if {size} < 0"):
                self.source.line(f"{target} = None")
            with self.source.block("else"):
                self._octets(kind, name, size, target)
        else:
            self._octets(kind, name, size, target)
        return target

    def _octets(self, kind: Kind, name: str, size: str, target: str) -> None:
        self.source.line(f"end = position + {size}")
        with self.source.block("if end > limit"):
            self.source.line(f"truncated({name!r}, {size}, limit - position)")
        match kind:
            case Text():
                if self._is_request:
                    with self.source.block(f"if {size} >= {TEXT_BYTES_AN_ENTRY}"):
                        self.source.line(f"elements_left = count_text({name!r}, {size}, elements_left)")
                expression = f'str(buffer[position:end], "utf-8", "{AS_JAVA}")'
            case Blob():
                expression = "bytes(buffer[position:end])"
            case _:
                expression = "buffer[position:end]"
        self.source.line(f"{target} = {expression}")
        self.source.line("position = end")

    def array(self, element: Kind, name: str, *, flexible: bool, is_nullable: bool) -> str:
        size, target = self.length(name, flexible=flexible, code="i", is_nullable=is_nullable)
        if is_nullable:
            with self.source.block(f"if {size} < 0"):
                self.source.line(f"{target} = None")
            with self.source.block("else"):
                self._elements(element, name, size, target)
        else:
            self._elements(element, name, size, target)
        return target

    def _elements(self, element: Kind, name: str, size: str, target: str) -> None:
        least = min_bytes(element, self.version, flexible=self.flexible)
        with self.source.block(f"if {size} * {least} > limit - position"):
            self.source.line(f"wrong_count({name!r}, {size}, limit - position)")
        if isinstance(element, Fixed) and element.code in NUMBERS:
            if self._is_request:
                self._count_elements(size)
            unpackers = self.source.bind("unpackers", _UNPACKERS[element.code])
            with self.source.block(f"if {size} < {len(_UNPACKERS[element.code])}"):
                self.source.line(f"{target} = list({unpackers}[{size}](buffer, position))")
            with self.source.block("else"):
                self.source.line(f'{target} = list(unpack_from(f">{{{size}}}{element.code}", buffer, position))')
            self.source.line(f"position += {size} * {FIXED_BYTES[element.code]}")
            return
        self._count_elements(size)
        self.source.line(f"{target} = []")
        with self.source.block(f"for _ in range({size})"):
            expression = self.value(element, name, flexible=self.flexible)
            self.flush()
            self.source.line(f"{target}.append({expression})")
            if self._in_steps:
                self.source.line("yield")

    def _count_elements(self, count: str) -> None:
        self.source.line(f"elements_left -= {count}")
        with self.source.block("if elements_left < 0"):
            self.source.line("too_many_elements()")

    def nested(self, message: type[Message], name: str, *, is_nullable: bool) -> str:
        if not is_nullable:
            return self.message(message)
        marker = self.take("b", name + "_marker")  # KIP-893
        self.flush()
        target = self.source.local(name)
        with self.source.block(f"if {marker} < 0"):
            self.source.line(f"{target} = None")
        with self.source.block("else"):
            expression = self.message(message)
            self.source.line(f"{target} = {expression}")
        return target

    def tagged(self, fields: list[Field]) -> dict[str, str]:
        """Generate the code that reads the tagged fields at a struct's end. Return their variables by field name."""
        source = self.source
        count = self.take("B", "tags")
        self.flush()
        if not fields:
            with source.block(f"if {count}"):
                source.line(f"position, elements_left = skip_tagged(buffer, position, {count}, elements_left)")
            return {}
        values = {field.name: source.local(field.name) for field in fields}
        for field in fields:
            source.line(f"{values[field.name]} = {self.default(field)}")
        with source.block(f"if {count}"):
            with source.block(f"if {count} > 127"):
                source.line(f"{count}, position = longer_varint(buffer, position, {count})")
            self._count_elements(count)
            with source.block(f"for _ in range({count})"):
                number = self.varint("tag")
                size = self.varint("size")
                end = source.local("end")
                source.line(f"{end} = position + {size}")
                with source.block(f"if {end} > limit"):
                    source.line(f'truncated("a tagged field", {size}, limit - position)')
                self._known_tags(fields, values, number, end)
        return values

    def _known_tags(self, fields: list[Field], values: dict[str, str], number: str, end: str) -> None:
        for position, field in enumerate(fields):
            with self.source.block(f"{'elif' if position else 'if'} {number} == {field.tag}"):
                expression = self.field(field)
                self.flush()
                self.source.line(f"{values[field.name]} = {expression}")
                with self.source.block(f"if position != {end}"):
                    self.source.line(f"wrong_size({field.name!r})")
        with self.source.block("else"):
            self.source.line(f"position = {end}")


# ---- called by the generated functions


# Prepared functions that unpack short arrays, by `struct` code and array length. See _PACKERS in wire/encoding.py.
_UNPACKERS: Final = {
    code: [struct.Struct(f">{count}{code}").unpack_from for count in range(16)] for code in FIXED_BYTES
}


@lru_cache(maxsize=4096)
def uuid_of(raw: bytes) -> UUID:
    """Return the UUID with these 16 bytes.

    The result is cached, because making a UUID costs more than decoding the rest of a partition's entry.
    """
    value = UUID(bytes=raw)
    return NO_UUID if value == NO_UUID else value


def longer_varint(buffer: memoryview, position: int, first: int) -> tuple[int, int]:
    """Read the rest of an unsigned varint whose first byte is `first`. Return its value and the position after it."""
    byte = buffer[position]
    value = first & 0x7F | (byte & 0x7F) << 7
    if byte < 0x80:
        return value, position + 1
    byte = buffer[position + 1]
    value |= (byte & 0x7F) << 14
    if byte < 0x80:
        return value, position + 2
    byte = buffer[position + 2]
    value |= (byte & 0x7F) << 21
    if byte < 0x80:
        return value, position + 3
    byte = buffer[position + 3]
    if byte > 0x0F:
        raise DecodeError("a varint has more than 32 bits")
    return value | byte << 28, position + 4


def skip_tagged(buffer: memoryview, position: int, count: int, elements_left: int) -> tuple[int, int]:
    """Skip the tagged fields of a struct that declares none. Return the position after them and `elements_left`.

    `count` is the first byte of the varint that gives their number. Each skipped field reduces `elements_left` by 1.
    """
    if count > 127:
        count, position = longer_varint(buffer, position, count)
    elements_left -= count
    if elements_left < 0:
        too_many_elements()
    for _ in range(count):
        tag = buffer[position]
        position += 1
        if tag > 127:
            _, position = longer_varint(buffer, position, tag)
        size = buffer[position]
        position += 1
        if size > 127:
            size, position = longer_varint(buffer, position, size)
        position += size
        if position > len(buffer):
            truncated("a tagged field", size, len(buffer) - position + size)
    return position, elements_left


def count_text(name: str, size: int, elements_left: int) -> int:
    """Count a long string of `size` bytes against a request's limit on elements, and return the elements left."""
    if size > TEXT_BYTES_MAX:
        raise DecodeError(f"{name} has {size} bytes, a string may have {TEXT_BYTES_MAX}")
    elements_left -= size // TEXT_BYTES_AN_ENTRY
    if elements_left < 0:
        too_many_elements()
    return elements_left


def truncated(name: str, size: int, left: int) -> NoReturn:
    raise DecodeError(f"{name} has a length of {size} bytes, {left} are left")


def wrong_count(name: str, count: int, left: int) -> NoReturn:
    raise DecodeError(f"{name} has a count of {count} elements, {left} bytes are left")


def wrong_size(name: str) -> NoReturn:
    raise DecodeError(f"the tagged field {name} does not have its stated size")


def too_many_elements() -> NoReturn:
    raise TooManyEntriesError("too many elements")


def null(name: str, size: int) -> NoReturn:
    raise DecodeError(f"{name} has the length {size} and may not be null")
