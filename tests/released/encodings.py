"""Checks that every struct that is stored or sent is encoded as `encodings.txt` says; `--rewrite` records additions.

    python -m tests.released.encodings [--rewrite]

The record begins with release 0.6.0. It has a line for each msgspec Struct of the product, and for each dataclass,
NamedTuple, TypedDict, enum and Literal inside a Struct, a call's response or a module's decoder. A line has:

- the form: `map`, `array`, Kafka's `message` (a field has its first version and its tag), or `enum` (the values);
- the name, only if it is encoded: a call's class name, or a tag;
- the fields in their order;
- after `#`, the class, as a help for readers. It is not compared, so such a class may be renamed or moved.

The types of fields are not recorded. `--rewrite` never drops anything. Edit a line by hand only if no release has
stored or sent what you change. That includes the name of a field in an array, which is recorded to show its position.
"""

import gc
import importlib
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import is_dataclass
from enum import Enum
from pathlib import Path
from typing import (
    Annotated,
    Any,
    ClassVar,
    Final,
    Literal,
    NamedTuple,
    NewType,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

import msgspec
from msgspec import Struct, structs

from broker.calls.messages import BrokerCall
from wire.schema import Message, fields_of

RECORDED: Final = Path(__file__).with_suffix(".txt")
PACKAGES: Final = (
    *("api", "archive", "broker", "cli", "kraft", "logstore", "metadata", "runtime", "schemas", "wire"),
    "kraft_log.core.hosting",
)
NEVER_ENCODED: Final = (
    "api.http.access.login.Login",
    "api.http.reads.leader_reads.Batches",
    "api.http.writes.joined_writes._Write",
    "api.http.writes.leader_appends.AppendedRecords",
    "api.http.writes.leader_appends.ProduceOptions",
    "api.http.writes.request_writes.Produce",
    "api.http.writes.request_writes.WriteResult",
    "logstore.log_answers.AppendResult",
    "logstore.log_answers.LogSlice",
    "metadata.delta.Delta",
    "runtime.background.client_tasks.ClientRequest",
    "wire.connection.EncodedAnswer",
    "wire.connection.RequestFrame",
)
"""Classes that are Structs only for speed. One that becomes a part of an encoded struct is recorded nevertheless."""
NO_NAME: Final = "-"
DECODERS: Final = (msgspec.json.Decoder, msgspec.msgpack.Decoder)


class Encoding(NamedTuple):
    form: str
    name: str
    fields: tuple[str, ...]
    label: str

    def __str__(self) -> str:
        return f"{' '.join((self.form, self.name, *self.fields))}  # {self.label}"

    @classmethod
    def parse(cls, line: str) -> "Encoding":
        text, _, label = line.rpartition("  # ")
        form, name, *fields = text.split(" ")
        return cls(form, name, tuple(fields), label)

    def keeps(self, old: "Encoding") -> bool:
        """Whether this encoding is the old one, with additions at most. An array can grow only at its end."""
        if (self.form, self.name) != (old.form, old.name):
            return False
        if self.form == "array":
            return self.fields[: len(old.fields)] == old.fields
        remaining = iter(self.fields)
        return all(field in remaining for field in old.fields)


def product_types() -> Iterator[Any]:
    """Import all modules, and yield their Structs and the types that their decoders read."""
    project = Path(sys.modules["wire"].__path__[0]).parent
    for path in sorted(path for package in PACKAGES for path in (project / package.replace(".", "/")).rglob("*.py")):
        if path.stem == "__main__":
            continue
        module = ".".join(path.relative_to(project).with_suffix("").parts).removesuffix(".__init__")
        for value in list(vars(importlib.import_module(module)).values()):
            tabled = value.values() if isinstance(value, dict) else ()
            for one in (value, getattr(value, "__self__", None), *tabled):  # also `Decoder(...).decode`
                if isinstance(one, DECODERS):
                    yield one.type
    for struct in set(_subclasses(Struct)):
        if (
            struct.__module__.startswith(tuple(f"{package}." for package in PACKAGES))
            and _path_of(struct) not in NEVER_ENCODED
        ):
            yield struct
            for base in vars(struct).get("__orig_bases__", ()):
                yield from get_args(base)  # the response to a call, or the result of a job


def _subclasses(base: type) -> Iterator[type]:
    for subclass in base.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)


def _path_of(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def encodings_of(types: Iterable[Any]) -> list[Encoding]:
    """Return the encodings of these types and of all types inside them."""
    found: dict[object, Encoding] = {}
    left = list(types)
    while left:
        kind = left.pop()
        cls, arguments = get_origin(kind) or kind, get_args(kind)
        if cls is Literal:
            found[_values(arguments)] = Encoding("enum", NO_NAME, _values(arguments), "Literal")
            continue
        left += arguments[:1] if cls is Annotated else arguments
        if isinstance(cls, NewType):
            left.append(cls.__supertype__)
        elif not isinstance(cls, type) or cls in found:
            continue
        elif issubclass(cls, Enum):
            found[cls] = Encoding("enum", NO_NAME, _values(cls), cls.__name__)
        elif issubclass(cls, Struct):
            found[cls] = _encoding_of(cls)
            left += [field.type for field in structs.fields(cls)]
        elif (is_array := hasattr(cls, "_fields")) or is_dataclass(cls) or is_typeddict(cls):
            hints = {name: hint for name, hint in get_type_hints(cls).items() if get_origin(hint) is not ClassVar}
            found[cls] = Encoding("array" if is_array else "map", NO_NAME, tuple(hints), cls.__name__)
            left += hints.values()
    return sorted(found.values(), key=lambda one: (one.label, one))


def _values(values: Iterable[object]) -> tuple[str, ...]:
    return tuple(sorted(msgspec.json.encode(value).decode().replace(" ", r"\u0020") for value in values))


def _encoding_of(cls: Any) -> Encoding:
    if issubclass(cls, Message):
        fields = (f"{one.name}@{one.first}" + ("" if one.tag is None else f":{one.tag}") for one in fields_of(cls))
        # The HTTP API shows the class name of a key in `__consumer_offsets` as the record's type.
        is_shown = cls.__module__.startswith("broker.groups.") and cls.__name__.endswith("Key")
        name = f"type={cls.__name__}" if is_shown and not cls.__name__.startswith("_") else NO_NAME
        return Encoding("message", name, tuple(fields), cls.__name__)
    names, config = [], cls.__struct_config__
    if issubclass(cls, BrokerCall) and not cls.__parameters__:  # a class that is still generic is only a base
        names.append(f"call={cls.__name__}")
    if config.tag is not None:
        names.append(f"{config.tag_field}={config.tag}")
    form = "array" if config.array_like else "map"
    return Encoding(form, ",".join(names) or NO_NAME, cls.__struct_encode_fields__, cls.__name__)


def unmatched(recorded: list[Encoding], current: list[Encoding]) -> list[Encoding]:
    """Return the recorded encodings that no current one keeps.

    Each needs a current one of its own, so that a change is not hidden by another struct with the same fields.
    """
    old, new = _without(recorded, current), _without(current, recorded)
    matches: dict[int, Encoding] = {}

    def match(wanted: Encoding, tried: set[int]) -> bool:
        for at, one in enumerate(new):
            if at not in tried and one.keeps(wanted):
                tried.add(at)
                if at not in matches or match(matches[at], tried):
                    matches[at] = wanted
                    return True
        return False

    return [one for one in old if not match(one, set())]


def _without(these: list[Encoding], those: list[Encoding]) -> list[Encoding]:
    """Remove one of `these` for each equal one of `those`. Labels only decide which of several equal ones remains."""
    own, other = Counter(these), Counter(those)
    spare = Counter(one._replace(label="") for one in (other - own).elements())
    left = []
    for one in (own - other).elements():
        spare[unlabelled := one._replace(label="")] -= 1
        if spare[unlabelled] < 0:
            left.append(one)
    return left


def check(current: list[Encoding], record: Path, *, rewrites: bool) -> str | None:
    """Return what is wrong, or None. With `rewrites`, record the current encodings unless something would be lost."""
    recorded = [Encoding.parse(line) for line in record.read_text(encoding="utf-8").splitlines()]
    if lost := unmatched(recorded, current):
        return "\n".join(["Stored data or older nodes need these encodings, so undo their change:", *map(str, lost)])
    if rewrites:
        record.write_text("".join(f"{one}\n" for one in current), encoding="utf-8")
    elif added := _without(current, recorded):
        return "\n".join(["Record these with `python -m tests.released.encodings --rewrite`:", *map(str, added)])
    return None


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["--rewrite"]):
        sys.exit(__doc__)
    gc.disable()  # it would take a large part of the time of the imports
    sys.exit(check(encodings_of(product_types()), RECORDED, rewrites=bool(sys.argv[1:])))
