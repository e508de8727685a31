"""Divides the body of a log shipper's request into the values of records: its lines, or its JSON values (pure).

A body may have millions of values, so they come in short lists, between which the caller may pause. A list may be
empty.

JSON is divided but not validated, because one NaN or half a surrogate pair must not cost the rest of a batch. The fast
decoder divides a slice of valid JSON. A scanner that knows only strings, brackets and commas divides all other slices.

Invariant: the values do not depend on the pieces in which the bytes arrive.
"""

import re
from collections.abc import Callable, Generator, Iterator
from typing import Final, TypeAlias

import msgspec

SLICE_BYTES: Final = 16 * 1024
"""About how much of a body is divided in one step."""
_MARK_COST_BYTES: Final = 64
"""A bracket shortens the scanner's step by this much, because it takes a turn of a loop in Python."""

_Search: TypeAlias = Generator[list[bytes], None, int]
"""Returns a position in the body, and yields an empty list after each slice that it has passed."""

_STRING_CONTENT: Final = rb'[^"\\]*(?:\\.[^"\\]*)*'
_IN_STRING: Final = re.compile(_STRING_CONTENT, re.DOTALL)
_UP_TO_BRACKET: Final = re.compile(rb'[^"\[\]{}]*(?:"%b"[^"\[\]{}]*)*' % _STRING_CONTENT, re.DOTALL)
_UP_TO_COMMA: Final = re.compile(rb'[^"\[\]{},]*(?:"%b"[^"\[\]{},]*)*' % _STRING_CONTENT, re.DOTALL)
_SPACE: Final = re.compile(rb"\s*")
_ELEMENT_ENDS: Final = ((b"}", b",{"), (b"}", b","), (b"", b","))
_OBJECT_ENDS: Final = ((b"}", b"\n{"), (b"}", b"{"), (b"}", b""))
"""What usually stands before and after the end of a value, the surest sign first."""
_array_decoder: Final = msgspec.json.Decoder(list[msgspec.Raw])
_series_decoder: Final = msgspec.json.Decoder(msgspec.Raw)


class OtherShapeError(Exception):
    """The body is neither one JSON array nor a series of JSON objects."""


class LineSplitter:
    """Splits bytes into lines as they arrive. It skips blank lines, and leaves out those above `line_bytes_max`."""

    def __init__(self, line_bytes_max: int) -> None:
        self.line_bytes_max = line_bytes_max
        self.left_out_count = 0
        self.left_out_bytes_max = 0
        """The size of the longest line that was left out."""
        self._unfinished = bytearray()
        """The line whose end has not arrived. Of a line that is too long, only the last byte is kept."""
        self._dropped_bytes = 0

    @property
    def held_bytes(self) -> int:
        return len(self._unfinished)

    def feed(self, piece: bytes) -> Iterator[list[bytes]]:
        """Yield the lines that end in this piece, without their LF or CRLF."""
        for start in range(0, len(piece), SLICE_BYTES):
            text = piece[start : start + SLICE_BYTES]
            head, line_end, tail = text.partition(b"\n")
            self._extend(head)
            if not line_end:
                yield []
                continue
            if self._unfinished.endswith(b"\r"):
                del self._unfinished[-1]
            first = self.finish()
            if b"\r" in tail:
                tail = tail.replace(b"\r\n", b"\n")
            lines = tail.split(b"\n")
            self._extend(lines.pop())
            if len(tail) > self.line_bytes_max:
                lines = self.without_too_long(lines)
            yield first + list(filter(bytes.strip, lines))

    def finish(self) -> list[bytes]:
        """End the unfinished line, and return it unless it is blank or too long. Do not call this for a cut body."""
        size_bytes = self._dropped_bytes + len(self._unfinished)
        line = bytes(self._unfinished)
        self._unfinished.clear()
        self._dropped_bytes = 0
        if size_bytes > self.line_bytes_max:
            self._leave_out(size_bytes)
            return []
        return [line] if line and not line.isspace() else []

    def without_too_long(self, values: list[bytes]) -> list[bytes]:
        """Return the values that are within the limit, and count the others as left out."""
        if max(map(len, values), default=0) <= self.line_bytes_max:
            return values
        for value in values:
            if len(value) > self.line_bytes_max:
                self._leave_out(len(value))
        return [value for value in values if len(value) <= self.line_bytes_max]

    def _extend(self, text: bytes) -> None:
        self._unfinished += text
        # One byte more than the limit may be the CR of the line's end.
        if self._dropped_bytes or len(self._unfinished) > self.line_bytes_max + 1:
            self._dropped_bytes += len(self._unfinished) - 1
            del self._unfinished[:-1]

    def _leave_out(self, size_bytes: int) -> None:
        self.left_out_count += 1
        self.left_out_bytes_max = max(self.left_out_bytes_max, size_bytes)


def cut_line(line: bytes, piece_bytes_max: int) -> list[bytes]:
    """Cut a line into pieces of at most this size. If the line is UTF-8, so is each piece."""
    pieces = []
    start = 0
    while start < len(line):
        end = start + piece_bytes_max
        # A character has at most three further bytes, which begin with the bits 10. Other data is cut anywhere.
        boundaries = (at for at in range(end, end - 4, -1) if at >= len(line) or line[at] & 0xC0 != 0x80)
        end = next(boundaries, end)
        pieces.append(line[start:end])
        start = end
    return pieces


def json_values(body: bytes) -> Iterator[list[bytes]]:
    """Yield the text of each element of one JSON array, or of each object in a series of JSON objects.

    Raises OtherShapeError for any other body, perhaps only at its end.
    """
    start = yield from _skip_space(body, 0)
    if body.startswith(b"[", start):
        yield from _array_elements(body, start + 1)
    else:
        yield from _series_objects(body, start)


def _array_elements(body: bytes, start: int) -> Iterator[list[bytes]]:
    while True:
        values, end = _decode_slice(body, start, _ELEMENT_ENDS, _decode_elements)
        if values:
            start = end + 1
            yield values
            continue
        slice_end = start + SLICE_BYTES
        while start < slice_end:
            end = yield from _find_end(body, start, _UP_TO_COMMA)
            if value := body[start:end].strip():
                values.append(value)
            start = end + 1
            if not body.startswith(b",", end):
                after_array = yield from _skip_space(body, start)
                if not body.startswith(b"]", end) or after_array < len(body):
                    raise OtherShapeError
                yield values
                return
        yield values


def _series_objects(body: bytes, start: int) -> Iterator[list[bytes]]:
    while start < len(body):
        values, end = _decode_slice(body, start, _OBJECT_ENDS, _decode_objects)
        if values:
            start = yield from _skip_space(body, end)
            yield values
            continue
        slice_end = min(start + SLICE_BYTES, len(body))
        while start < slice_end:
            if not body.startswith(b"{", start):
                raise OtherShapeError
            end = yield from _find_end(body, start + 1, _UP_TO_BRACKET)
            values.append(body[start : end + 1])
            start = yield from _skip_space(body, end + 1)
        yield values


def _decode_slice(
    body: bytes, start: int, ends: tuple[tuple[bytes, bytes], ...], decode: Callable[[bytes], list[bytes]]
) -> tuple[list[bytes], int]:
    """Return the whole values in the slice at `start` and the position of their end, or no values.

    The end is guessed. If the text before it is valid JSON, the guess can't lie inside a value.
    """
    for before, after in ends:
        if (found := body.rfind(before + after, start, start + SLICE_BYTES)) < 0:
            continue
        end = found + len(before)
        try:
            return decode(body[start:end]), end
        except (msgspec.DecodeError, RecursionError):
            continue
    return [], start


def _decode_elements(text: bytes) -> list[bytes]:
    return list(map(bytes, _array_decoder.decode(b"[%b]" % text)))


def _decode_objects(text: bytes) -> list[bytes]:
    values = list(map(bytes, _series_decoder.decode_lines(text)))
    if not all(value.startswith(b"{") for value in values):
        raise OtherShapeError
    return values


def _find_end(body: bytes, start: int, outermost: re.Pattern[bytes]) -> _Search:
    """Find the first closing bracket without an opening one. With `_UP_TO_COMMA`, a comma outside brackets counts."""
    depth = 0
    position = start
    pause_position = start + SLICE_BYTES
    while True:
        position = _match_end(_UP_TO_BRACKET if depth else outermost, body, position)
        mark = body[position : position + 1]
        if not mark:
            raise OtherShapeError
        if mark == b'"':
            position = yield from _skip_string(body, position)
        elif mark in b"[{":
            depth += 1
            position += 1
        elif mark in b"]}" and depth:
            depth -= 1
            position += 1
        elif mark in b"]}" or (mark == b"," and not depth and outermost is _UP_TO_COMMA):
            return position
        pause_position -= _MARK_COST_BYTES
        if position >= pause_position:
            pause_position = position + SLICE_BYTES
            yield []


def _skip_string(body: bytes, start: int) -> _Search:
    """Find the position after the string that opens at `start`."""
    position = start + 1
    while not body.startswith(b'"', end := _match_end(_IN_STRING, body, position)):
        if end == position:
            raise OtherShapeError
        position = end
        yield []
    return end + 1


def _skip_space(body: bytes, start: int) -> _Search:
    while (end := _match_end(_SPACE, body, start)) == start + SLICE_BYTES:
        start = end
        yield []
    return end


def _match_end(pattern: re.Pattern[bytes], body: bytes, start: int) -> int:
    """Match within one slice, because a match of many megabytes would block the event loop."""
    found = pattern.match(body, start, start + SLICE_BYTES)
    assert found is not None, "the pattern also matches nothing"
    return found.end()
