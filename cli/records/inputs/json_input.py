"""`kraft produce --input json`: makes a record of each element of an array, or of each value in a series of values.

JSON lines are such a series, and are parsed in blocks. A block with anything unusual is parsed again, element by
element. That gives the same records, and alone reports errors. Only a piece of the input is in memory at a time.

Invariant: a record is the element's own text without the blanks between its tokens, so numbers keep their digits. Input
that is not JSON, including NaN, is refused with its line number.
"""

import json
import re
from collections.abc import Callable, Generator
from contextlib import suppress
from itertools import repeat
from operator import attrgetter
from typing import Final, NoReturn, cast

import msgspec

from cli.records.inputs.file_kinds import PRINTED_RECORD
from cli.records.inputs.line_runs import InputRun, Line
from cli.records.inputs.needed_options import options_for
from cli.records.inputs.record_times import TimeField
from cli.records.inputs.text_input import RECORD_CHARACTERS_MAX, Records, TextInput
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable

_BLANKS: Final = re.compile("[ \t\r\n\ufeff\x1e\x1a]*")
"""Matches what is skipped between values.

Besides whitespace, that is the byte-order marks of concatenated files, the separator of JSON sequences (RFC 7464) and
the end-of-file mark of DOS.
"""
_TOKEN_REST: Final = re.compile(r"[^\s,\]]*")
_PARTIAL_TOKEN: Final = re.compile(r"[^\r\n]{0,12}\Z")
"""Matches a short rest at the end of the text, which may be a number, word or escape that is not complete yet."""
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_text: Final = msgspec.json.Decoder(str).decode
_decode_texts: Final = msgspec.json.Decoder(list[str]).decode
_FOUND: Final = attrgetter("found")
_BLOCK_CHARACTERS: Final = 1 << 17
"""About how much text is parsed at once. An unusual line makes only its own block slow."""


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number of JSON: write null in its place")


# Only the end of each value is wanted, so numbers are not converted.
_find_value: Final = json.JSONDecoder(parse_int=len, parse_float=len, parse_constant=_refuse_constant).raw_decode


class JsonReader:
    """Converts one JSON input to records, taking each key from the field `key_field` if that is given.

    A key that is a JSON string loses its quotes. With `key_is_json` it keeps them, because a key schema needs JSON.
    """

    def __init__(
        self,
        source: TextInput,
        *,
        key_field: str | None,
        key_is_json: bool,
        notice: Callable[[str], None],
        time_field: TimeField | None = None,
    ) -> None:
        self._source = source
        self._key_field = key_field
        self._key_is_json = key_is_json
        self._time_field = time_field
        self._notice = notice
        self._text = ""
        self._position = 0
        self._dropped_lines = 0
        self._count = 0
        self._unusual_end = 0
        """Where the last block ends that must be parsed element by element."""
        self._decode_keyed = _field_decoder(key_field)
        self._decode_timed = _field_decoder(None if time_field is None else time_field.name)

    def records(self) -> Records:
        """Yield the records, numbered from 1."""
        if (yield from self._peek()) != "[":
            line = None
            while (yield from self._peek()):
                # The first element may need a hint.
                if self._count and (block := self._block()) is not None:
                    yield block
                else:
                    line = yield from self._element()
                    yield line
            if self._count == 1 and line is not None:
                self._advise_on_wrapper(line.value or b"")
            return
        arrays = 0
        while character := (yield from self._peek()):
            if character != "[":
                raise self._fault("there is more after the end of the array")
            if (arrays := arrays + 1) == 2:
                self._notice("the input has several arrays, and each element is a record; without --input each line is")
            yield from self._array()

    def _block(self) -> InputRun | None:
        """Take the next complete lines if each is one valid element. Otherwise take nothing, and return None."""
        start = self._position
        if start < self._unusual_end or self._decode_keyed is None or self._decode_timed is None:
            return None
        end = self._text.rfind("\n", start, start + _BLOCK_CHARACTERS)
        self._unusual_end = start + _BLOCK_CHARACTERS if end < 0 else end
        if end < 0:
            return None
        format_json = msgspec.json.format
        try:
            values = [format_json(text, indent=-1) for text in self._text[start:end].encode().split(b"\n") if text]
            keys = None
            if self._key_field is not None:
                keys = self._keys_from(list(map(_FOUND, map(self._decode_keyed, values))))
            times_ms = None
            if self._time_field is not None:
                times_ms = [_timestamp_from(self._time_field, _FOUND(self._decode_timed(value))) for value in values]
        except (ValueError, RecursionError, msgspec.DecodeError):
            return None
        numbers = range(self._count + 1, self._count + 1 + len(values))
        self._position = end
        self._count += len(values)
        if times_ms is not None:
            return InputRun.of(list(map(Line, numbers, keys or repeat(None), values, repeat(()), times_ms)))
        if keys is not None and None in keys:
            return InputRun.of(list(map(Line, numbers, keys, values)))
        return InputRun(numbers, cast("list[bytes] | None", keys), values)

    def _keys_from(self, fields: list[msgspec.Raw]) -> list[bytes | None]:
        """Do what `_key_from` does, for many fields at once."""
        if not self._key_is_json:
            with suppress(msgspec.ValidationError):  # the keys are not all strings
                return list(map(str.encode, _decode_texts(b"[%b]" % b",".join(fields))))
        return list(map(self._key_from, map(bytes, fields)))

    def _array(self) -> Records:
        self._position += 1
        character = yield from self._peek()
        while character != "]":
            yield (yield from self._element())
            character = yield from self._peek()
            if character == ",":
                self._position += 1
                if (yield from self._peek()) == "]":
                    raise self._fault("JSON allows no comma after the last element")
            elif character != "]":
                raise self._fault("expected , or ]" if character else "the input ends before the ] of its array")
        self._position += 1

    def _peek(self) -> Generator[None, None, str]:
        """Skip blanks and return the next character without consuming it, or "" at the end of the input."""
        while True:
            self._position = _end_of(_BLANKS, self._text, self._position)
            if self._position < len(self._text) or self._source.is_over:
                return self._text[self._position : self._position + 1]
            yield from self._read_more()

    def _read_more(self) -> Generator[None, None, None]:
        rest = self._text[self._position :]
        if len(rest) > RECORD_CHARACTERS_MAX:
            raise self._fault(
                f"the element is longer than {RECORD_CHARACTERS_MAX >> 20} MiB: if it has the records in a list, pick "
                "that with jq -c '.NAME[]'"
            )
        yield None
        self._dropped_lines += self._text.count("\n", 0, self._position)
        # An unfinished element is parsed again from its start. Doubling the text each time keeps that linear.
        added = self._source.read()
        while len(added) < min(len(rest), RECORD_CHARACTERS_MAX - len(rest)) and self._source.has_more:
            added += self._source.read()
        self._text = rest + added
        self._unusual_end = 0
        self._position = 0

    def _element(self) -> Generator[None, None, Line]:
        while (end := self._find_end()) is None:
            yield from self._read_more()
        try:
            value = msgspec.json.format(self._text[self._position : end].encode(), indent=-1)
            key = timestamp_ms = None
            if self._key_field is not None:
                key = self._key_from(self._field_of(value, self._key_field, "--key-field"))
            if (time_field := self._time_field) is not None:
                timestamp_ms = _timestamp_from(time_field, self._field_of(value, time_field.name, "--time-field"))
        except (ValueError, msgspec.DecodeError, RecursionError) as error:
            failure = self._fault(str(error))
            failure.needed_options = options_for(error)
            raise failure from None
        if self._count == 0 and PRINTED_RECORD.match(value):
            self._notice("the input has records of kraft consume, kcat or a stream: --input ndjson converts such lines")
        self._position = end
        self._count += 1
        return Line(self._count, key, value, timestamp_ms=timestamp_ms)

    def _find_end(self) -> int | None:
        """Return where the next element ends; None if more input is needed to know that."""
        text = self._text
        may_go_on = not self._source.is_over
        try:
            _, end = _find_value(text, self._position)
        except json.JSONDecodeError as error:
            is_truncated = error.msg.startswith("Unterminated string") or error.pos == len(text)
            if may_go_on and (is_truncated or _PARTIAL_TOKEN.match(text, error.pos)):
                return None
            if is_truncated:
                raise self._fault("the input ends before the element does") from None
            raise self._not_json(error.pos, error.msg.removesuffix(" at")) from None
        except RecursionError:
            raise self._fault("the element is nested too deeply") from None
        except ValueError as error:
            raise self._fault(str(error)) from None
        if text[self._position] in "{[":
            return end
        # The parser takes the 2024 of 2024-01-31 for a number, and the 12 of a 123 whose last digit is still to come.
        token_end = _end_of(_TOKEN_REST, text, end)
        if token_end == len(text) and may_go_on:
            return None
        if token_end > end:
            raise self._not_json(self._position, "Expecting value")
        return end

    def _field_of(self, value: bytes, name: str, option: str) -> bytes:
        if not value.startswith(b"{"):
            raise self._fault(f"the element is not an object, so it has no field {name!r} for {option}")
        fields = _decode_fields(value)
        if name not in fields:
            raise self._fault(f"the element has no field {name!r} for {option}: it has {', '.join(fields)[:200]}")
        return bytes(fields[name])

    def _key_from(self, field: bytes) -> bytes | None:
        if field == b"null":
            return None
        return _decode_text(field).encode() if field[:1] == b'"' and not self._key_is_json else field

    def _advise_on_wrapper(self, value: bytes) -> None:
        """Print a hint if the only value is an object with a list of objects, as many APIs wrap their records."""
        if value.startswith(b"{"):
            lists = [name for name, field in _decode_fields(value).items() if bytes(field).startswith(b"[{")]
            if lists:
                path = printable(f".[{json.dumps(lists[0])}]")
                self._notice(f"the input is one object, so it is one record: jq '{path}' picks the list in it")

    def _not_json(self, position: int, cause: str) -> Failure:
        excerpt = self._text[position : position + 30].partition("\n")[0]
        return self._fault(f"not JSON at {excerpt!r}: {cause}", position)

    def _fault(self, cause: str, position: int | None = None) -> Failure:
        line = self._dropped_lines + self._text.count("\n", 0, self._position if position is None else position) + 1
        return Failure(f"element {self._count + 1}, line {line}: {cause}")


def _timestamp_from(time_field: TimeField, field: bytes | msgspec.Raw) -> int:
    """Return the timestamp for the JSON of a field. Raise ValueError if that is no time."""
    document = bytes(field)
    if document == b"null":
        return time_field.timestamp_ms(None)
    return time_field.timestamp_ms(_decode_text(document) if document.startswith(b'"') else document.decode())


def _field_decoder(name: str | None) -> Callable[[bytes], object] | None:
    """Return a decoder that finds only this field of an object, as `found`, or None if msgspec refuses the name."""
    try:
        struct = msgspec.defstruct("OneField", [("found", msgspec.Raw)], rename={"found": name or ""}, gc=False)
    except ValueError:  # it has a quote, a backslash or a control character
        return None
    return msgspec.json.Decoder(struct).decode


def _end_of(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    assert match is not None, "the pattern matches the empty text too"
    return match.end()
