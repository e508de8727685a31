"""Check whether a reader's JSON Schema accepts every document that a writer's schema accepts.

The verdicts are meant to equal those of Confluent's registry, so that a subject can move between the two registries.
One verdict surprises: an open object allows any value under a name that it does not declare, so declaring a new
property is a restriction. Like Confluent's registry, this module compares keywords one by one, and does not look into
`if`, `format`, `propertyNames` and `contains`.
"""

import re
from collections.abc import Iterator
from fractions import Fraction
from typing import Any, Final, NamedTuple

from schemas.formats.json_shapes import ANYTHING, COMBINATIONS, NOTHING, Shape
from schemas.formats.parsed import canonical_json, quote

PROBLEMS_MAX: Final = 20
_LIMITS: Final = {
    "string": ("minLength", "maxLength"),
    "number": ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"),
    "array": ("minItems", "maxItems", "minContains", "maxContains"),
    "object": ("minProperties", "maxProperties"),
}
_OPEN: Final = (
    "the writer's object is open, so it may have any value here, and the reader restricts it: to add a property, set "
    "the subject's level to FORWARD"
)
_CLOSED: Final = (
    "the reader's object is closed and lacks this property: keep a property that you wanted to remove, or set the "
    "subject's level to BACKWARD to add one"
)


class Problem(NamedTuple):
    path: str
    reason: str


Problems = Iterator[Problem]


def problems_between(reader: Shape, writer: Shape) -> list[str]:
    """Return the reasons why `reader` may refuse a document that `writer` accepts, each with its path."""
    failed: dict[tuple[Shape, Shape], list[Problem]] = {}
    while True:
        # In a recursive schema, a pair of shapes is met again while it is being compared, and is then assumed to be
        # compatible. If such a pair turns out to be incompatible, the comparison is repeated with that knowledge.
        comparison = _Comparison(failed)
        problems = comparison.compare(reader, writer)
        failed = {pair: found for pair, found in comparison.results.items() if found}
        if problems or not comparison.assumed & failed.keys():
            return [f"#{problem.path}: {problem.reason}" for problem in problems]


class _Comparison:
    def __init__(self, failed: dict[tuple[Shape, Shape], list[Problem]]) -> None:
        self.results: dict[tuple[Shape, Shape], list[Problem] | None] = dict(failed)
        """The problems of each pair of a reader's and a writer's shape. None while the pair is being compared."""
        self.assumed: set[tuple[Shape, Shape]] = set()

    def compare(self, reader: Shape, writer: Shape) -> list[Problem]:
        pair = reader, writer
        if pair not in self.results:
            self.results[pair] = None
            self.results[pair] = list(self._problems(reader, writer))[:PROBLEMS_MAX]
        if (found := self.results[pair]) is None:
            self.assumed.add(pair)
        return found or []

    def _below(self, path: str, reader: Shape, writer: Shape) -> Problems:
        return (Problem(f"/{path}{problem.path}", problem.reason) for problem in self.compare(reader, writer))

    def _problems(self, reader: Shape, writer: Shape) -> Problems:
        if reader.kind == ANYTHING or writer.kind == NOTHING:
            return
        if reader.kind in COMBINATIONS or writer.kind in COMBINATIONS:
            yield from self._combinations(reader, writer)
        elif _family(reader) != _family(writer):
            if not reader.keywords.get("connect.type") == writer.keywords.get("connect.type") == "bytes":
                yield _other_kind(reader, writer)
        else:
            yield from _limits(reader, writer)
            yield from _values(reader, writer)
            if reader.kind == "object":
                yield from self._objects(reader, writer)
            elif reader.kind == "array":
                yield from self._arrays(reader, writer)
            elif reader.kind == "not" and self.compare(
                *(shape.inner(shape.keywords["not"]) for shape in (writer, reader))
            ):
                yield Problem("/not", "the reader excludes more than the writer")

    # ---- combinations

    def _combinations(self, reader: Shape, writer: Shape) -> Problems:
        readers = reader.parts()
        writers = writer.parts()
        if writer.kind not in COMBINATIONS:
            if len(readers) == 1 or reader.kind != "allOf":
                yield from self._any_of([(part, writer) for part in readers], reader, writer)
            else:
                yield _other_kind(reader, writer)
        elif reader.kind not in COMBINATIONS:
            if len(writers) == 1 or writer.kind == "allOf":
                yield from self._any_of([(reader, part) for part in writers], reader, writer)
            else:
                yield _other_kind(reader, writer)
        elif not _may_replace(reader, writer):
            yield _other_kind(reader, writer)
        elif len(readers) > len(writers) and reader.kind == "allOf":
            yield Problem("", "the reader makes more demands than the writer")
        elif len(readers) < len(writers) and writer.kind != "allOf":
            yield Problem("", "the reader has fewer alternatives than the writer")
        else:
            yield from self._match(reader, readers, writers)

    def _any_of(self, pairs: list[tuple[Shape, Shape]], reader: Shape, writer: Shape) -> Problems:
        """Yield no problem if at least one of the `pairs` is compatible.

        Otherwise yield the problems of the first pair whose shapes are of the same kind, because these help most. If
        there is no such pair, report that `reader` and `writer` differ in kind.
        """
        if all(self.compare(*pair) for pair in pairs):
            alike = next((pair for pair in pairs if _family(pair[0]) == _family(pair[1])), None)
            yield from [_other_kind(reader, writer)] if alike is None else self.compare(*alike)

    def _match(self, reader: Shape, readers: list[Shape], writers: list[Shape]) -> Problems:
        """Pair the members of two combinations, and yield problems if that fails.

        Each member of the shorter list needs a compatible partner in the other list, and no partner may be used twice.
        """
        partners: dict[int, int] = {}

        # This is bipartite matching: a writer's member may take a partner that is in use, if the member that has this
        # partner can get another one. `partners` maps a reader's index to a writer's index.
        def assign(written: int, tried: set[int]) -> bool:
            for offset in range(len(readers)):
                read = (written + offset) % len(readers)
                if read not in tried and not self.compare(readers[read], writers[written]):
                    tried.add(read)
                    if read not in partners or assign(partners[read], tried):
                        partners[read] = written
                        return True
            return False

        left = [part for index, part in enumerate(writers) if not assign(index, set())]
        if len(partners) < min(len(readers), len(writers)):
            free = [part for index, part in enumerate(readers) if index not in partners]
            alike = ((free_part, other) for other in left for free_part in free if _family(free_part) == _family(other))
            if (pair := next(alike, None)) is None:
                yield Problem("", f"no member of the reader's {reader.kind} accepts the writer's {left[0].kind}")
            else:
                yield from self.compare(*pair)

    # ---- objects

    def _objects(self, reader: Shape, writer: Shape) -> Problems:
        read = _mapping(reader, "properties")
        written = _mapping(writer, "properties")
        now_required = set(_list(reader, "required")) - set(_list(writer, "required"))
        for name in {**written, **read}:
            path = f"properties/{name}"
            shape = reader.inner(read[name]) if name in read else _undeclared(reader, name)
            former = writer.inner(written[name]) if name in written else _undeclared(writer, name)
            if name not in written and _is_open(writer):
                if shape.kind != ANYTHING:
                    yield Problem(f"/{path}", _OPEN)
                continue
            if name not in read and not _is_open(reader) and _undeclared_schema(reader, name) is None:
                if former.kind != NOTHING:
                    yield Problem(f"/{path}", _CLOSED)
                continue
            yield from self._below(path, shape, former)
            is_required = name in now_required or (name not in written and name in _list(reader, "required"))
            if name in read and is_required and "default" not in shape.keywords:
                yield Problem(f"/{path}", "only the reader requires it: make it optional, or give it a default")
        yield from self._dependencies(reader, writer)
        yield from self._rest(reader, writer, "additionalProperties")
        yield from self._rest(reader, writer, "unevaluatedProperties")

    def _dependencies(self, reader: Shape, writer: Shape) -> Problems:
        for keyword in ("dependencies", "dependentRequired", "dependentSchemas"):
            for name, demand in _mapping(reader, keyword).items():
                kinds = "dependencies", "dependentRequired" if isinstance(demand, list) else "dependentSchemas"
                former = {**_mapping(writer, kinds[0]), **_mapping(writer, kinds[1])}.get(name)
                if former is None or isinstance(former, list) != isinstance(demand, list):
                    yield Problem(f"/{keyword}/{name}", "only the reader has this dependency")
                elif not isinstance(demand, list):
                    yield from self._below(f"{keyword}/{name}", reader.inner(demand), writer.inner(former))
                elif added := [required for required in demand if required not in former]:
                    yield Problem(f"/{keyword}/{name}", f"only the reader requires {quote(added)} with it")

    def _rest(self, reader: Shape, writer: Shape, keyword: str) -> Problems:
        """Compare what two schemas allow for the properties or items that they do not declare, as `keyword` says."""
        yield from self._rests(keyword, reader, writer, reader.keywords.get(keyword), writer.keywords.get(keyword))

    def _rests(self, keyword: str, reader: Shape, writer: Shape, read: Any, written: Any) -> Problems:
        if read is None or read is True or written is False:
            return
        if read is False or written is None or written is True:
            yield Problem(
                f"/{keyword}", f"the reader {'forbids' if read is False else 'restricts'} what the writer allows"
            )
        else:
            yield from self._below(keyword, reader.inner(read), writer.inner(written))

    # ---- arrays

    def _arrays(self, reader: Shape, writer: Shape) -> Problems:
        read, read_rest, read_all = _items(reader)
        written, written_rest, written_all = _items(writer)
        if read_all is not None and written_all is None:
            yield Problem("/items", "only the reader restricts the items")
        elif read_all is not None:
            yield from self._below("items", reader.inner(read_all), writer.inner(written_all))
        for index in range(max(len(read), len(written))):
            shape = reader.inner(read[index] if index < len(read) else _further_items(reader, read_rest))
            former = writer.inner(written[index] if index < len(written) else _further_items(writer, written_rest))
            yield from self._below(f"items/{index}", shape, former)
        yield from self._rests("additionalItems", reader, writer, read_rest, written_rest)
        yield from self._rest(reader, writer, "unevaluatedItems")
        if reader.keywords.get("uniqueItems") and not writer.keywords.get("uniqueItems"):
            yield Problem("/uniqueItems", "only the reader demands that items differ")


def _family(shape: Shape) -> str:
    return "number" if shape.kind == "integer" else shape.kind


def _other_kind(reader: Shape, writer: Shape) -> Problem:
    return Problem("", f"the reader's {_name(reader)} does not accept the writer's {_name(writer)}")


def _name(shape: Shape) -> str:
    if shape.kind in COMBINATIONS:
        return f"{shape.kind} ({', '.join(part.kind for part in shape.parts()[:5])})"
    return {ANYTHING: "schema without restrictions", NOTHING: "schema false"}.get(shape.kind, shape.kind)


def _may_replace(reader: Shape, writer: Shape) -> bool:
    """Return whether the reader's kind of combination (allOf, anyOf or oneOf) may replace the writer's kind."""
    if reader.kind in (writer.kind, "anyOf"):
        return True
    if len(writer.members) == 1:
        return len(reader.members) == 1 or reader.kind == "oneOf"
    return len(reader.members) == 1 and writer.kind == "allOf"


def _limits(reader: Shape, writer: Shape) -> Problems:
    for keyword in _LIMITS.get(_family(reader), ()):
        limit = reader.keywords.get(keyword)
        former = writer.keywords.get(keyword)
        if type(limit) not in (int, float):
            continue
        if type(former) not in (int, float):
            yield Problem(f"/{keyword}", "only the reader has this limit")
        elif limit > former if "min" in keyword.lower() else limit < former:  # type: ignore[operator]  # both are numbers
            yield Problem(f"/{keyword}", f"the reader's {limit} is stricter than the writer's {former}")


def _values(reader: Shape, writer: Shape) -> Problems:
    read = reader.keywords
    written = writer.keywords
    if reader.kind == "string" and read.get("pattern") not in (None, written.get("pattern")):
        yield Problem("/pattern", "the writer does not have the reader's pattern")
    elif reader.kind == "const" and _value(read["const"]) != _value(written["const"]):
        yield Problem("/const", f"the reader has {quote(read['const'])}, the writer {quote(written['const'])}")
    elif reader.kind == "enum":
        allowed = set(map(_value, _list(reader, "enum")))
        if missing := [value for value in _list(writer, "enum") if _value(value) not in allowed]:
            yield Problem("/enum", f"the reader lacks {quote(missing)}")
    elif _family(reader) == "number":
        if (reader.kind, writer.kind) == ("integer", "number"):
            yield _other_kind(reader, writer)
        step = read.get("multipleOf")
        former = written.get("multipleOf")
        if step and (not former or Fraction(str(former)) % Fraction(str(step))):
            yield Problem("/multipleOf", f"the writer's numbers need not be multiples of {step}")


def _value(value: Any) -> object:
    """Return a key by which JSON values can be compared and hashed. 1 equals 1.0, but does not equal true."""
    return value if type(value) in (int, float) else canonical_json(value)


def _mapping(shape: Shape, keyword: str) -> dict[str, Any]:
    found = shape.keywords.get(keyword)
    return found if isinstance(found, dict) else {}


def _list(shape: Shape, keyword: str) -> list[Any]:
    found = shape.keywords.get(keyword)
    return found if isinstance(found, list) else []


def _is_open(shape: Shape) -> bool:
    """Return whether an object's schema allows any value under every name that it does not declare."""
    return (
        shape.keywords.get("additionalProperties", True) is True
        and not _mapping(shape, "patternProperties")
        and shape.inner(shape.keywords.get("unevaluatedProperties", True)).kind == ANYTHING
    )


def _undeclared_schema(shape: Shape, name: str) -> Any:
    """Return the schema that an object applies to the undeclared property `name`, or None if it has no such schema."""
    for pattern, schema in _mapping(shape, "patternProperties").items():
        try:
            if re.search(pattern, name):
                return schema
        except re.error:  # Python lacks some syntax of JSON Schema's patterns: assume the stricter case
            return schema
    rest = shape.keywords.get("additionalProperties", True)
    rest = shape.keywords.get("unevaluatedProperties") if rest is True else rest
    return rest if isinstance(rest, dict) else None


def _undeclared(shape: Shape, name: str) -> Shape:
    schema = _undeclared_schema(shape, name)
    return shape.inner(_is_open(shape) if schema is None else schema)


def _items(shape: Shape) -> tuple[list[Any], Any, Any]:
    """Return an array's schemas: a list for its first items, one for the items after them, and one for all items.

    If the array does not have such a schema, the list is empty or the value is None.
    """
    keywords = shape.keywords
    if "prefixItems" in keywords:
        return _list(shape, "prefixItems"), keywords.get("items"), None
    if isinstance(keywords.get("items"), list):
        return keywords["items"], keywords.get("additionalItems"), None
    return [], keywords.get("additionalItems"), keywords.get("items")


def _further_items(shape: Shape, rest: Any) -> Any:
    return shape.keywords.get("unevaluatedItems", True) if rest is None or rest is True else rest
