"""Which branch of a union a plain JSON value means, if it fits several.

Our JSON leaves out the name of the branch where it can. A value that fits several branches takes the one that changes
it least. Two records, enums or fixed that take it equally well differ only in their meaning, so it has to name one.
"""

import sys
from collections import Counter
from typing import Any, Final

from schemas.formats.avro_logical_types import is_decimal, is_time
from schemas.formats.avro_types import AvroType

_WHOLE: Final = ("int", "long")
_FRACTIONAL: Final = ("float", "double")


def rank_for_number(branch: AvroType, number: float) -> int:
    """Whole numbers come first, and last the branches that may round this number."""
    if branch.kind == "double":
        text = str(number)
        return 2 if len(text) > sys.float_info.dig and text != repr(float(text)) else 1
    if branch.kind in _WHOLE and "logicalType" not in branch.attributes:
        return 0
    return 3 if branch.kind == "float" else 1


def _rank_for_text(branch: AvroType) -> int:
    """Strings, enums and times come first. Bytes come last, since many words are valid base64 by chance."""
    if branch.kind in _FRACTIONAL or is_decimal(branch):
        return 1
    return 2 if branch.kind in ("bytes", "fixed") else 0


def _json_types(branch: AvroType) -> tuple[type, ...]:
    """The types of the numbers and texts that a branch may take."""
    if branch.kind in _FRACTIONAL or is_decimal(branch):
        return int, float, str  # "NaN" is a text
    if branch.kind in _WHOLE:
        return (int, str) if is_time(branch) else (int,)
    return (str,) if branch.kind in ("string", "enum", "bytes", "fixed") else ()


class UnionRules:
    """What is known of a union before any value comes, so that most unions cost nothing for each value."""

    def __init__(self, union: AvroType) -> None:
        branches = self._branches = union.parts
        self.text_order = sorted(range(len(branches)), key=lambda at: _rank_for_text(branches[at]))
        """The indexes of the branches, in the order in which a text tries them."""
        counts = Counter(branch.kind for branch in branches)
        self.twins = {kind for kind, count in counts.items() if count > 1}
        """The kinds of which the union has several: record, enum or fixed."""
        self.doubtful = self._doubtful_scalars()
        """The pairs of a branch's index and a type of JSON whose plain values might be read back as another branch."""
        self.doubtful |= self._doubtful_objects(has_map="map" in counts)

    def _doubtful_scalars(self) -> set[tuple[int, type]]:
        branches, doubtful = self._branches, set[tuple[int, type]]()
        for json_type in (int, float, str):
            order = self.text_order
            if json_type is not str:
                order = sorted(range(len(branches)), key=lambda at: rank_for_number(branches[at], 0))
            takers = [at for at in order if json_type in _json_types(branches[at])]
            doubtful.update((at, json_type) for at in takers if at != takers[0] or branches[at].kind in self.twins)
        return doubtful

    def _doubtful_objects(self, *, has_map: bool) -> set[tuple[int, type]]:
        """The JSON of a record has all its fields, so only a map or a record with the same fields is its rival."""
        names = {
            at: frozenset(field.name for field in branch.fields)
            for at, branch in enumerate(self._branches)
            if branch.kind == "record"
        }
        counts = Counter(names.values())
        doubtful = {at for at in names if has_map or counts[names[at]] > 1}
        if doubtful or self.doubtful:
            # Some values of this union name their branch, and an object with one key could be taken for such a value.
            labels = {branch.label for branch in self._branches}
            doubtful.update(at for at in names if len(names[at]) == 1 and names[at] <= labels)
            doubtful.update(at for at, branch in enumerate(self._branches) if branch.kind == "map")
        return {(at, dict) for at in doubtful}


def best_twins(twins: list[AvroType], value: Any) -> list[AvroType]:
    """Of several named types that take a value, return the best: a record that adds no default beats one that does."""
    exact = [twin for twin in twins if twin.kind == "record" and len(twin.fields) == len(value)]
    return exact or twins
