"""Converts a task's arguments to JSON and back, by the annotations of its function.

Invariant: a worker with the same code gets arguments that equal those of the caller, or else `to_json` raises. A
worker with other code gives each field the caller's value. It drops only the fields that had their default, unless the
task or a Pydantic model says so.
"""

import contextlib
import dataclasses
import datetime as dt
import inspect
import math
import warnings
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from functools import cached_property
from types import SimpleNamespace
from typing import Any, Final, get_type_hints

import msgspec

from kraft_log.core.producing.rows import application_level
from kraft_log.core.queues.handlers import signature_of
from kraft_log.core.tasks.task_calls import bind_arguments
from kraft_log.core.tasks.task_defaults import Omitted, Restoration, split_defaults
from kraft_log.core.tasks.task_fields import unknown_fields
from kraft_log.records import real_type, unfrozen

_CONVERSION_ERRORS: Final = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
_NOT_FINITE: Final = "JSON can't store NaN or infinity: pass None or a text instead"
_parse_outline: Final = msgspec.json.Decoder(float_hook=str).decode
"""Parses JSON of which only the names matter. A `Decimal` may be too large for a float."""


class Parameters:
    """The parameters of one task."""

    def __init__(self, task_name: str, function: Callable[..., object], ignore_fields: Sequence[str] = ()) -> None:
        """Raise TypeError if the function has a parameter whose argument can't be passed by name."""
        if isinstance(ignore_fields, str) or not all(isinstance(name, str) for name in ignore_fields):
            raise TypeError(f"ignore_fields must be a list such as ['Refund.reason'], not {ignore_fields!r}")
        self._ignored_fields = frozenset(ignore_fields)
        self._task_name = task_name
        self._function = function
        self.signature = signature_of(function)
        self.required_names = {
            name for name, parameter in self.signature.parameters.items() if parameter.default is parameter.empty
        }
        for parameter in self.signature.parameters.values():
            if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                raise TypeError(
                    f"the task {task_name} can't have the {parameter.kind.description} parameter {parameter.name}, "
                    "because arguments are stored by name: use ordinary parameters, and functools.wraps in a decorator"
                )
        try:
            with contextlib.suppress(ValueError):  # a wrapper that is written in C has no signature
                signature_of(function, follow_wrapped=False).bind(**self.signature.parameters)
        except TypeError as error:
            raise TypeError(
                f"a decorator of the task {task_name} can't take its arguments by name ({error}): let its wrapper take "
                "*args and **kwargs"
            ) from None
        self._refusal = ""
        """Why no call can be stored. Raising at the import would stop an application that never enqueues the task."""
        if (first := next(iter(self.signature.parameters), None)) in ("self", "cls") and _is_in_class(function):
            self._refusal = (
                f"the task {task_name} is a method, and no worker could pass {first} to it: use a function or a static "
                "method, and pass the object's id"
            )
            warnings.warn(self._refusal, RuntimeWarning, stacklevel=application_level())

    @cached_property
    def decoders(self) -> dict[str, Callable[[Any], Any]]:
        """The decoder of each parameter. Raises TypeError for an annotation that can't be used.

        They are created at their first use, because an annotation may name a class that is defined after the task.
        """
        decoders: dict[str, Callable[[Any], Any]] = {}
        namespace = getattr(inspect.unwrap(self._function), "__globals__", {})
        for name, parameter in signature_of(self._function).parameters.items():
            # Each annotation is evaluated alone, so that the return type may be known only to type checkers.
            holder = SimpleNamespace(
                __annotations__={name: Any if parameter.annotation is parameter.empty else parameter.annotation}
            )
            try:
                hint = get_type_hints(holder, namespace, include_extras=True)[name]
                decoders[name] = msgspec.json.Decoder(hint, dec_hook=_to_model).decode
            except (NameError, AttributeError, SyntaxError, TypeError) as error:
                problem = f"the task {self._task_name} can't use the annotation of {name}: {error}"
                advice = ". Define or import it at the top level of its module, and not under TYPE_CHECKING."
                raise TypeError(problem + advice if isinstance(error, NameError) else problem) from None
        return decoders

    def to_json(
        self, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> tuple[dict[str, msgspec.Raw], dict[str, Omitted]]:
        """Return the given arguments by name, and apart from them their fields that an older worker need not know."""
        if self._refusal:
            raise TypeError(self._refusal)
        stored = {}
        omitted_fields = {}
        decoders = self.decoders
        for name, value in bind_arguments(self._task_name, self.signature, args, kwargs).items():
            try:
                stored[name], omitted = _to_stored(value, decoders[name])
            except _CONVERSION_ERRORS as error:
                # The encoder writes such a number as null, so the error would name a null that the caller never passed.
                raise self._unfitting(name, _NOT_FINITE if _has_non_finite_float(value) else error) from None
            if omitted is not None:
                omitted_fields[name] = omitted
        return stored, omitted_fields

    def from_json(
        self, args: Sequence[msgspec.Raw], kwargs: Mapping[str, msgspec.Raw], omitted_fields: Mapping[str, Omitted]
    ) -> dict[str, Any]:
        """Return the arguments for the function by name. Raises TypeError if they do not fit."""
        values = {}
        decoders = self.decoders
        if args or not self.required_names <= kwargs.keys() <= decoders.keys():  # binding is slow, and seldom needed
            kwargs = bind_arguments(self._task_name, self.signature, args, kwargs)
        for name, content in kwargs.items():
            try:
                if name in omitted_fields:
                    restoration = Restoration(_decode_as)
                    values[name] = restoration.decode(content, omitted_fields[name], decoders[name])
                    self._check_fields(content, values[name])
                    restoration.mark_unset()  # only now, because the check asks a model which names it has read
                else:
                    values[name] = decoders[name](content)
                    self._check_fields(content, values[name])
            except _CONVERSION_ERRORS as error:
                raise self._unfitting(name, error) from None
        return values

    def _check_fields(self, content: msgspec.Raw, value: object) -> None:
        """Raise ValueError if the value lacks a field of its JSON, which newer code may have added."""
        if value is None or isinstance(value, str | int | float):
            return
        ignored = self._ignored_fields
        dropped = unknown_fields(_parse_outline(content), value)
        unknown = {field for field in dropped if field not in ignored and field.partition(".")[2] not in ignored}
        if unknown:  # a model's serializer may write other names than those of its fields
            unknown -= unknown_fields(_parse_outline(_encode(value)), value)
        if unknown:
            raise ValueError(
                f"this worker has no field {', '.join(sorted(unknown))}: deploy the code that has it, or name a "
                "removed field in the task's ignore_fields"
            )

    def _unfitting(self, name: str, error: Exception | str) -> TypeError:
        return TypeError(f"the argument {name} of the task {self._task_name} does not fit: {error}")


def _to_stored(value: object, decode: Callable[[Any], Any]) -> tuple[msgspec.Raw, Omitted | None]:
    """Return the value's JSON, and what that omits. Raises one of `_CONVERSION_ERRORS` unless it arrives equal."""
    content = msgspec.Raw(_encode(value))
    is_simple = value is None or isinstance(value, str | int | float)
    for removes in () if is_simple else (True, False):  # a default may be what selects the member of a union
        with contextlib.suppress(*_CONVERSION_ERRORS):
            document = msgspec.json.decode(content)
            if not (omitted := split_defaults(document, value, _encode, removes=removes)):
                break
            shorter = msgspec.Raw(_encode(document)) if removes else content
            _check_equal(value, decode(shorter))  # for a worker that knows none of the omitted fields
            _check_equal(value, Restoration(_decode_as).decode(shorter, omitted, decode))
            return shorter, omitted
    _check_equal(value, decode(content))
    return content, None


def _decode_as(kind: Any, content: bytes) -> Any:
    return msgspec.json.decode(content, type=kind, dec_hook=_to_model)


def _is_in_class(function: object) -> bool:
    """Return whether this is a function from the body of a class, and neither a bound nor a static method."""
    return inspect.isfunction(function) and function.__qualname__.split(".")[-2:-1] not in ([], ["<locals>"])


def _from_model(value: object) -> object:
    if (real := unfrozen(value)) is not value:
        return real
    if not hasattr(value, "model_dump"):
        raise TypeError(f"a {type(value).__name__} can't be stored as JSON: pass its id or its text instead")
    return value.model_dump(mode="json", by_alias=True, round_trip=True)


_encode: Final = msgspec.json.Encoder(enc_hook=_from_model).encode


def _to_model(kind: type, value: object) -> object:
    if kind is object:
        return value
    if (real := real_type(kind)) is not kind:  # the annotation was evaluated while the time was frozen
        return msgspec.convert(value, real)
    if not hasattr(kind, "model_validate_json"):
        raise TypeError(f"JSON can't be converted to a {kind.__name__}: use another annotation, such as str")
    try:
        return kind.model_validate_json(_encode(value))  # a strict model of Pydantic takes a date's text only from JSON
    except ValueError as error:
        if not hasattr(error, "errors"):
            raise
        # Pydantic's own text quotes the values, which would then be in the worker's log.
        problems = (
            f"{'.'.join(map(str, (kind.__name__, *problem['loc'])))}: {problem['msg']}" for problem in error.errors()
        )
        raise ValueError("; ".join(problems)) from None


def _check_equal(given: Any, arrived: Any) -> None:
    """Raise ValueError unless the values are equal. The error names only types, because values may be secret.

    `==` alone would refuse a class without `__eq__`, and a time in the hour that repeats when summer time ends.
    """
    kind = type(given)
    is_equal = type(given) is type(arrived)
    if isinstance(given, dt.datetime):
        is_equal = real_type(kind) is real_type(type(arrived)) and given.isoformat() == arrived.isoformat()
    elif isinstance(given, dt.time):  # without a date, a named zone has no offset that could be stored
        is_equal = given == arrived and (given.tzinfo is None) == (arrived.tzinfo is None)
    elif isinstance(given, Enum):  # a member may equal its plain value, which lacks the member's attributes
        is_equal = given is arrived
    elif isinstance(given, str | int | float) or (parts := _parts_of(given)) is None:
        is_equal = given == arrived
    elif is_equal := is_equal or (isinstance(given, dict) and isinstance(arrived, dict)):
        arrived_parts = _parts_of(arrived) or {}
        has_lost_order = isinstance(given, OrderedDict) and list(parts) != list(arrived_parts)
        if is_equal := parts.keys() == arrived_parts.keys() and not has_lost_order:
            arrived_keys = {key: key for key in arrived_parts}
            for key, part in parts.items():
                if isinstance(key, Enum):
                    _check_equal(key, arrived_keys[key])
                _check_equal(part, arrived_parts[key])
    if not is_equal:
        change = "changed" if kind is type(arrived) else f"as a {type(arrived).__name__}"
        raise ValueError(f"a {kind.__name__} would arrive {change}: annotate its exact type, or convert it")


def _has_non_finite_float(value: object) -> bool:
    """Return whether the value is NaN or infinite, or has such a part. The value may contain itself."""
    pending = [value]
    seen = {}  # keeps the parts alive, so that their ids stay unique
    while pending:
        part = pending.pop()
        if isinstance(part, float) and not math.isfinite(part):
            return True
        if id(part) not in seen and not isinstance(part, type):
            seen[id(part)] = part
            parts = _parts_of(part) or {}
            pending += [*parts.keys(), *parts.values()]
    return False


def _parts_of(value: Any) -> Mapping[Any, Any] | None:
    """Return the items or the fields of a value, or None if it has none."""
    if isinstance(value, dict | list | tuple):
        return value if isinstance(value, dict) else dict(enumerate(value))
    if isinstance(value, set | frozenset):
        return dict.fromkeys(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if isinstance(value, msgspec.Struct):
        return msgspec.structs.asdict(value)
    if hasattr(value, "__pydantic_extra__"):
        fields = {name: getattr(value, name) for name in type(value).model_fields}
        return fields | (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})
    return None
