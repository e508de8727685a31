"""Random histories of a topic: versions of an Avro schema that the registry calls compatible, and values for them."""

import copy
import datetime as dt
import itertools
import uuid
from decimal import Decimal

from tests.schemas.examples import record

LOGICAL = {
    "uuid": {"type": "string"},
    "time-millis": {"type": "int"},
    "time-micros": {"type": "long"},
    "timestamp-nanos": {"type": "long"},
    "date": {"type": "int"},
    "decimal": {"type": "bytes", "precision": 9, "scale": 2},
}
PROMOTIONS = {"int": ["long", "float", "double"], "long": ["float", "double"], "float": ["double"]}
VALUES = {
    "boolean": [False, True],
    "int": [0, -7, 2**31 - 1],
    "long": [3, 2**40 + 1, 2**40 + 1, -(2**53) - 1],
    "float": [2.75, -0.5],
    "double": [2.75, 16777217.25, 0.1],
    "string": ["", "007", "crème"],
    "uuid": [str(uuid.UUID(int=2**127 + 7))],
    "date": [dt.date(1969, 7, 20)],
    "decimal": [Decimal("-1.50")],
}
STORED_AND_TEXT = {
    "time-millis": (86_399_999, "23:59:59.999"),
    "time-micros": (1, "00:00:00.000001"),
    "timestamp-nanos": (1_767_225_600_123_456_789, "2026-01-01T00:00:00.123456789Z"),
}


class History:
    def __init__(self, chance):
        self._chance = chance
        self._names = (f"f{number}" for number in itertools.count())
        self.versions = [record(("id", "int"), *((next(self._names), self._type(2)) for _ in range(5)))]

    def _type(self, depth):
        match self._chance.randrange(7 if depth else 4):
            case 0 | 1:
                return self._chance.choice(list(PROMOTIONS))
            case 2:
                return self._chance.choice(["boolean", "double", "string"])
            case 3:
                name = self._chance.choice(list(LOGICAL))
                return LOGICAL[name] | {"logicalType": name}
            case 4:
                return {"type": "array", "items": self._type(depth - 1)}
        return record(*((next(self._names), self._type(depth - 1)) for _ in range(2)), name=next(self._names))

    def change(self):
        """Add a version that can read the one before."""
        schema = copy.deepcopy(self.versions[-1])
        for _ in range(2):
            fields = self._chance.choice(list(_records_in(schema)))["fields"]
            field = self._chance.choice(fields)
            holder, name = field, "type"
            while isinstance(holder[name], dict) and "items" in holder[name]:
                holder, name = holder[name], "items"
            if isinstance(holder[name], str) and holder[name] in PROMOTIONS:
                holder[name] = self._chance.choice(PROMOTIONS[holder[name]])
            elif len(fields) > 1 and self._chance.random() < 0.3:
                fields.remove(field)
            else:
                added = {"name": next(self._names), "type": ["null", self._type(1)], "default": None}
                fields.insert(self._chance.randrange(len(fields) + 1), added)
        self.versions.append(schema)

    def draw(self, schema):
        """Return a value as an encoder takes it, and as a reader of the table should get it."""
        if isinstance(schema, list):
            return (None, None) if self._chance.random() < 0.3 else self.draw(schema[1])
        kind = schema if isinstance(schema, str) else schema.get("logicalType", schema["type"])
        if kind == "record":
            pairs = {field["name"]: self.draw(field["type"]) for field in schema["fields"]}
            return tuple({name: pair[side] for name, pair in pairs.items()} for side in (0, 1))
        if kind == "array":
            pairs = [self.draw(schema["items"]) for _ in range(self._chance.randrange(3))]
            return tuple([pair[side] for pair in pairs] for side in (0, 1))
        return STORED_AND_TEXT.get(kind) or (self._chance.choice(VALUES[kind]),) * 2


def _records_in(schema):
    if isinstance(schema, list):
        yield from _records_in(schema[1])
    elif isinstance(schema, dict) and "items" in schema:
        yield from _records_in(schema["items"])
    elif isinstance(schema, dict) and "fields" in schema:
        yield schema
        for field in schema["fields"]:
            yield from _records_in(field["type"])
