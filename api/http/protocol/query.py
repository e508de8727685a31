"""Parses query parameters according to their declaration, which is a struct with one field for each parameter.

A field is a `str`, an `int`, a `bool`, `bytes` or a `Literal` of strings. The percent-escapes of a `bytes` parameter
need not be UTF-8. The limits of an integer are in the field's `Meta`. An unknown, repeated or missing parameter, or a
wrong value, is refused with a 400 that names the parameter. So is an empty `str`, unless its type is `AnyText`, because
an unset variable must never select everything.
"""

from __future__ import annotations

import re
from functools import cache, partial
from typing import TYPE_CHECKING, Annotated, Any, Final, Protocol, TypeVar
from urllib.parse import unquote, unquote_to_bytes

from msgspec import Meta, Struct, inspect

from api.http.protocol.errors import bad_request
from metadata.integers import MAX_INT64

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from aiohttp import web
    from yarl import URL

    Reader = Callable[[str, str, str], str | int | bool | bytes]
    """A function that parses one parameter. It takes the name, the decoded text and the whole raw query string."""

INTEGER_DIGITS_MAX: Final = 20
SHOWN_MAX: Final = 64
REQUIRED_IN_DOCUMENT: Final = Meta(extra={"is_required_in_document": True})
"""Marks an optional parameter without which the response has another type than generated clients expect."""
AnyText = Annotated[str, Meta(min_length=0)]
"""A text parameter that may be empty, such as the position before the first page."""
_IS_PLAIN: Final = re.compile(r"[\w=&,.-]*", re.ASCII).fullmatch


class Query(Struct, kw_only=True):
    """The base class of the structs that declare a route's query parameters."""


class LenientQuery(Query):
    """A declaration of query parameters that ignores unknown and repeated parameters instead of refusing them.

    It is for APIs whose clients send parameters that mean nothing to Kraft, such as that of the schema registry.
    """


class HasQuery(Protocol):
    """A request, or one that a client only proposes."""

    @property
    def rel_url(self) -> URL: ...

    @property
    def query(self) -> Mapping[str, str]: ...


Q = TypeVar("Q", bound=Query)


def parse_query(kind: type[Q], request: HasQuery) -> Q:
    """Parse the request's query into an instance of `kind`. Raises ApiError (400) if the query does not fit it."""
    raw = request.rel_url.raw_query_string
    values: dict[str, Any] = {}
    if raw:  # most requests have no query, and parsing one costs microseconds
        readers = _readers(kind)
        # A query without escapes is split here, which takes a third of the time of aiohttp's `request.query`.
        if _IS_PLAIN(raw):
            pairs = [pair.partition("=") for pair in raw.split("&") if pair]
        else:
            pairs = [(name, "=", text) for name, text in request.query.items()]
        for name, _, text in pairs:
            if name not in readers:
                raise unknown_parameter(name, readers)
            attribute, read = readers[name]
            if attribute in values:
                raise bad_request(f"the query parameter {name[:SHOWN_MAX]!r} is given twice: give it once")
            values[attribute] = read(name, text, raw)
    try:
        return kind(**values)
    except TypeError:
        missing = [name for name, field in fields_of(kind).items() if field.required and field.name not in values]
        raise bad_request(f"the query must have {' and '.join(missing)}") from None


def parse_lenient_query(kind: type[Q], request: HasQuery) -> Q:
    """Parse the request's query into a `LenientQuery`. A flag may be in any case here, such as `True` or `False`."""
    if not request.rel_url.raw_query_string:
        return kind()
    given = request.query
    return kind(
        **{
            attribute: read(name, given[name].lower() if read is _flag else given[name], "")
            for name, (attribute, read) in _readers(kind).items()
            if name in given
        }
    )


def check_no_query(request: web.Request) -> None:
    """Raise ApiError (400) if the request has any query parameter. This is for routes that take none."""
    if request.rel_url.raw_query_string:
        for name in request.query:
            raise unknown_parameter(name, {})


def unknown_parameter(name: str, known: Mapping[str, Any]) -> Exception:
    takes = f"this route takes {', '.join(known)}" if known else "this route takes none"
    return bad_request(f"unknown query parameter {name[:SHOWN_MAX]!r}: {takes}")


@cache
def fields_of(kind: type[Query]) -> dict[str, inspect.Field]:
    """Return the declared parameters by name."""
    declared = inspect.type_info(kind)
    assert isinstance(declared, inspect.StructType)
    return {field.encode_name: field for field in declared.fields}


def type_of(field: inspect.Field) -> inspect.Type:
    """Return the type of a parameter's value, without the None or UNSET that stands for a missing parameter."""
    kind = field.type.type if isinstance(field.type, inspect.Metadata) else field.type
    return kind.types[0] if isinstance(kind, inspect.UnionType) else kind


def integer_limits(kind: inspect.IntType) -> tuple[int, int]:
    """Return the lowest and the highest value of an integer parameter. The defaults are 0 and `MAX_INT64`."""
    return 0 if kind.ge is None else kind.ge, MAX_INT64 if kind.le is None else kind.le


@cache
def _readers(kind: type[Query]) -> dict[str, tuple[str, Reader]]:
    """Return the attribute of each parameter of `kind` and the function that parses it, by the parameter's name."""
    return {
        name: (field.name, _reader_of(field, is_lenient=issubclass(kind, LenientQuery)))
        for name, field in fields_of(kind).items()
    }


def _reader_of(field: inspect.Field, *, is_lenient: bool) -> Reader:
    match type_of(field):
        case inspect.IntType() as kind:
            return partial(_integer, *integer_limits(kind))
        case inspect.BoolType():
            return _flag
        case inspect.BytesType():
            return _octets
        case inspect.LiteralType(values=allowed):
            return lambda name, text, _raw: _choice(name, text, allowed)
        case inspect.StrType(min_length=None) if not is_lenient:
            return _text
    return lambda _name, text, _raw: text


def _text(name: str, text: str, _raw: str) -> str:
    if not text:
        raise bad_request(f"{name} is empty: give it a value, or leave it out")
    return text


def _choice(name: str, text: str, allowed: Collection[Any]) -> str:
    if text not in allowed:
        raise bad_request(f"{name} must be one of {', '.join(map(str, allowed))}, not {text[:SHOWN_MAX]!r}")
    return text


def _integer(minimum: int, maximum: int, name: str, text: str, _raw: str) -> int:
    value = parse_integer(text)
    if value is None:
        raise bad_request(f"{name} must be an integer, not {text[:SHOWN_MAX]!r}")
    if not minimum <= value <= maximum:
        raise bad_request(f"{name} is {value}: it must be between {minimum} and {maximum}")
    return value


def _flag(name: str, text: str, _raw: str) -> bool:
    if text in ("0", "false"):
        return False
    if text in ("1", "true", ""):
        return True
    raise bad_request(f"{name} must be 1 or 0, not {text[:SHOWN_MAX]!r}")


def _octets(name: str, text: str, raw: str) -> bytes:
    """Return the exact bytes of a parameter, even if its percent-escapes are not valid UTF-8."""
    if "\N{REPLACEMENT CHARACTER}" not in text:
        return text.encode(errors="surrogatepass")
    # Decoding may have replaced invalid bytes in `text`, so the value is taken from the raw query instead.
    pairs = (pair.partition("=") for pair in raw.split("&"))
    return next(unquote_to_bytes(value.replace("+", " ")) for key, _, value in pairs if unquote(key) == name)


def parse_integer(text: str) -> int | None:
    """Return the integer in `text`, or None unless it consists of 1 to 20 ASCII digits after an optional minus.

    `int` alone is too lenient: it accepts `1_0`, ` 1` and the digits of other scripts.
    """
    digits = text.removeprefix("-")
    if not (digits.isascii() and digits.isdigit()) or len(digits) > INTEGER_DIGITS_MAX:
        return None
    return int(text)
