"""Collects the types of one schema, and gives each its index in `SchemaTypes.types`."""

from collections.abc import Callable, Hashable

from schemas.value_types import ValueType


class TypeTable:
    def __init__(self) -> None:
        self.types: list[ValueType] = []
        self._indexes: dict[Hashable, int] = {}

    def add(self, value_type: ValueType) -> int:
        """Return the index of a type, which equal types share."""
        return self.define(value_type, lambda: value_type)

    def define(self, source: Hashable, make: Callable[[], ValueType]) -> int:
        """Return the index of the type that stands for `source`, and call `make` only the first time.

        The index is known before `make` runs, so that a type can contain itself.
        """
        if source not in self._indexes:
            index = self._indexes[source] = len(self.types)
            self.types.append(ValueType(kind="any"))
            self.types[index] = make()
        return self._indexes[source]
