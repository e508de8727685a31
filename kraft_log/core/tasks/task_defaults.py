"""Keeps the fields that have their default apart from an argument's JSON, and puts them back in the worker.

A worker waits for newer code if an argument has a field that it does not know. So a producer moves the fields that have
their default into another member of the record, and a new field holds up only the jobs that use it. Of these fields a
worker applies those that its classes have, so a changed default changes no stored job.
"""

import contextlib
import dataclasses
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, Final

import msgspec
from msgspec import Struct

from kraft_log.core.tasks.task_fields import COLLECTIONS, Field, entries_of, fields_of, is_same_constant, without_root

_ATTEMPTS_MAX: Final = 20
"""Each attempt can show the classes of one more level of fields that were left out."""
_parse: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
"""Parses JSON that will be written again. A float would round a `Decimal`."""


class Omitted(Struct, omit_defaults=True):
    """What the JSON of one object lacks. Each key is a name in that JSON, or the place in an array."""

    fields: dict[str, Any] = {}
    attributes: dict[str, str] = {}
    """The name in Python of each of `fields` that has an alias or a place."""
    unset: list[str] = []
    """The fields of a Pydantic model that the caller has not set, by their names in Python."""
    inside: dict[str, "Omitted"] = {}

    def __bool__(self) -> bool:
        return bool(self.fields or self.unset or self.inside)


def split_defaults(document: Any, value: Any, encode: Callable[[Any], bytes], *, removes: bool) -> Omitted:
    """Return what the value's parsed JSON lacks. With `removes`, first take out the fields with a constant default."""
    omitted = Omitted()
    value = without_root(value)
    fields = fields_of(value, document)
    if fields is None:
        fields = dict(enumerate(map(Field, value))) if isinstance(value, COLLECTIONS) else {}
    if hasattr(value, "__pydantic_fields_set__"):
        omitted.unset = [name for name in type(value).model_fields if name not in value.model_fields_set]
        _add_conditional_fields(omitted, document, value, encode)
    entries = dict(entries_of(document))
    if isinstance(value, Struct) and value.__struct_config__.omit_defaults:
        skipped = [name for name, field in fields.items() if name not in entries and field.value is not msgspec.UNSET]
        entries |= {name: msgspec.json.decode(encode(fields[name].value)) for name in skipped}
    for name, entry in reversed(entries.items()):
        if (field := fields.get(name)) is None:
            continue
        if isinstance(entry, dict | list) and (inner := split_defaults(entry, field.value, encode, removes=removes)):
            omitted.inside[str(name)] = inner
        is_stored = name in document if isinstance(document, dict) else name < len(document)
        is_removable = isinstance(document, dict) or name == len(document) - 1  # the others would change their place
        if is_stored and not (removes and is_removable and is_same_constant(field.value, field.default)):
            continue
        if is_stored:
            del document[name]
        omitted.fields[str(name)] = entry
        if field.attribute != name:
            omitted.attributes[str(name)] = field.attribute
    return omitted


def _add_conditional_fields(omitted: Omitted, document: Any, model: Any, encode: Callable[[Any], bytes]) -> None:
    """Add the fields that a Pydantic model's `exclude_if` has left out. `exclude` may mark a secret, so it holds."""
    for attribute, info in type(model).model_fields.items():
        name = info.serialization_alias or attribute
        if getattr(info, "exclude_if", None) and not info.exclude and name not in document:
            omitted.fields[name] = msgspec.json.decode(encode(getattr(model, attribute)))
            if name != attribute:
                omitted.attributes[name] = attribute


class Restoration:
    """Decodes one argument together with its omitted fields.

    Only a decoded value shows which classes the worker has, and which member of a union it chooses. So the value of
    each attempt guides the next one, until the JSON stays the same. With the producer's classes, one attempt is enough.
    """

    def __init__(self, decode_as: Callable[[Any, Any], Any]) -> None:
        """`decode_as(kind, content)` converts JSON to a class."""
        self._decode_as = decode_as
        self._keeps_unknown = True
        """Whether the fields that no class has are passed too, because a validator may read them."""
        self._unset: list[tuple[Any, list[str]]] = []

    def decode(self, content: msgspec.Raw | bytes, omitted: Omitted, decode: Callable[[Any], Any]) -> Any:
        """Return the argument, or raise the decoder's error."""
        stored = _parse(content)
        document = self._merged(stored, omitted, None)
        try:
            value = decode(msgspec.json.encode(document))
        except (ValueError, msgspec.ValidationError) as error:  # a class may refuse the fields that it lacks
            self._keeps_unknown = False
            document = stored
            try:
                value = decode(msgspec.json.encode(document))
            except (ValueError, msgspec.ValidationError):
                raise error from None
        for _ in range(_ATTEMPTS_MAX):
            self._unset.clear()
            guided = self._merged(stored, omitted, value)
            if guided == document:
                return value
            document = guided
            value = decode(msgspec.json.encode(document))
        raise ValueError("its stored defaults fit none of its classes")

    def mark_unset(self) -> None:
        """Tell the argument's Pydantic models which of their fields the caller has not set."""
        for model, names in self._unset:
            model.model_fields_set.difference_update(names)

    def _merged(self, stored: Any, omitted: Omitted, guide: Any) -> Any:
        """Return a copy of the JSON with the omitted fields that `guide` reads, or with all if it has no fields."""
        if not isinstance(stored, dict | list):
            return stored
        guide = without_root(guide)
        kind: type = type(guide)
        names = _read_names(kind)
        entries = stored.copy() if isinstance(stored, dict) else {str(place): item for place, item in enumerate(stored)}
        renamed = {}
        for name, entry in omitted.fields.items():
            own_name = name if names is None else self._own_name(name, omitted, names, guide)
            if own_name == name or (own_name is not None and isinstance(stored, dict)):
                entries.setdefault(own_name, entry)
                renamed[name] = own_name
        if omitted.unset and hasattr(guide, "__pydantic_fields_set__"):
            self._unset.append((guide, omitted.unset))
        if omitted.inside:
            inside = {renamed.get(name, name): inner for name, inner in omitted.inside.items()}
            self._merge_inside(entries, inside, guide, _parts_of(guide, names, stored))
        if isinstance(stored, dict):
            return entries
        places = list(map(str, range(len(entries))))
        if entries.keys() != set(places):
            raise ValueError("its stored defaults do not follow its last item")
        return [entries[place] for place in places]

    def _merge_inside(
        self, entries: dict[str, Any], inside: dict[str, Omitted], guide: Any, parts: dict[str, Any]
    ) -> None:
        members = {member: member for member in guide} if isinstance(guide, set | frozenset) else {}
        kinds = set(map(type, members))
        for name, inner in inside.items():
            if name in entries:  # someone may have edited the arguments
                part = self._member(entries[name], inner, members, kinds) if members else parts.get(name)
                entries[name] = self._merged(entries[name], inner, part)

    def _own_name(self, name: str, omitted: Omitted, names: dict[str, str], guide: Any) -> str | None:
        """Return the name under which the guide's class gets an omitted field, or None if it must not get the field."""
        attribute = omitted.attributes.get(name, name)
        if names.get(name) == attribute:
            return name
        other_name = next((own_name for own_name in names if names[own_name] == attribute), None)
        is_array = isinstance(guide, tuple) or (isinstance(guide, Struct) and guide.__struct_config__.array_like)
        if is_array and other_name is not None:
            raise ValueError(f"{type(guide).__name__}.{attribute} is stored by its place, which has changed")
        if name in names:
            return name
        if other_name is not None:
            return other_name
        adopts_unknown = getattr(guide, "__pydantic_extra__", None) is not None
        return name if self._keeps_unknown and not adopts_unknown else None

    def _member(self, stored: Any, omitted: Omitted, members: dict[Any, Any], kinds: set[type]) -> Any:
        """Return the member of a set that this JSON becomes. A set has no order, so the JSON is decoded alone."""
        found = None
        for kind in kinds:
            with contextlib.suppress(TypeError, ValueError, msgspec.ValidationError):
                decode = partial(self._decode_as, kind)
                found = Restoration(self._decode_as).decode(msgspec.json.encode(stored), omitted, decode)
                if found in members:
                    return members[found]
        return found


@lru_cache(maxsize=1024)
def _read_names(kind: Any) -> dict[str, str] | None:
    """Return the attribute for each name or place that a class reads, or None if the class has no fields."""
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return {str(place): name for place, name in enumerate(kind._fields)}
    if issubclass(kind, Struct) and (config := kind.__struct_config__).array_like:
        first_place = 0 if config.tag_field is None else 1
        return {str(place): name for place, name in enumerate(kind.__struct_fields__, first_place)}
    if issubclass(kind, Struct):
        return dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True))
    if hasattr(kind, "__pydantic_fields_set__"):
        return _model_names(kind)
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", None)
    return None if fields is None else {field.name: field.name for field in fields}


def _model_names(model: Any) -> dict[str, str]:
    names = {}
    config = model.model_config
    for name, info in model.model_fields.items():
        for alias in getattr(info.validation_alias, "choices", [info.validation_alias or name]):
            path = getattr(alias, "path", [alias])
            if len(path) == 1 and config.get("validate_by_alias") is not False:
                names[path[0]] = name
        if config.get("populate_by_name") or config.get("validate_by_name"):
            names.setdefault(name, name)
    return names


def _parts_of(value: Any, names: dict[str, str] | None, stored: Any) -> dict[str, Any]:
    """Return the fields or the items of a value, by their names or places in its JSON."""
    if names is not None:
        return {name: getattr(value, attribute, None) for name, attribute in names.items()}
    if isinstance(value, COLLECTIONS):
        return {str(place): item for place, item in enumerate(value)}
    return {name: field.value for name, field in (fields_of(value, stored) or {}).items()}
