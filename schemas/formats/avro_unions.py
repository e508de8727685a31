"""The rules for choosing the branch of an Avro union when a plain JSON value fits several branches.

Kraft's JSON leaves out the name of the branch where it can. A value that fits several branches gets the branch that
changes the value least. If two records, enums or fixed types fit equally well, they differ only in their meaning, so
the writer must name the branch.
"""

import sys
from collections import Counter
from typing import Any, Final

from schemas.formats.avro_logical_types import is_decimal, is_time
from schemas.formats.avro_types import AvroType

_WHOLE: Final = ("int", "long")
_FRACTIONAL: Final = ("float", "double")


def rank_for_number(branch: AvroType, number: float) -> int:
    """Return the rank of a branch for a JSON number. Branches with a lower rank are tried first.

    Plain ints and longs come first, and the branches that may round this number come last.
    """
    if branch.kind == "double":
        text = str(number)
        return 2 if len(text) > sys.float_info.dig and text != repr(float(text)) else 1
    if branch.kind in _WHOLE and "logicalType" not in branch.attributes:
        return 0
    return 3 if branch.kind == "float" else 1


def _rank_for_text(branch: AvroType) -> int:
    """Return the rank of a branch for a JSON string. Branches with a lower rank are tried first.

    Strings, enums and times come first. Bytes come last, because many words are valid base64 by chance.
    """
    if branch.kind in _FRACTIONAL or is_decimal(branch):
        return 1
    return 2 if branch.kind in ("bytes", "fixed") else 0


def json_types(branch: AvroType) -> tuple[type, ...]:
    """Return which of the types int, float and str a JSON value may have if this branch is to accept it."""
    if branch.kind in _FRACTIONAL or is_decimal(branch):
        return int, float, str  # "NaN" is a text
    if branch.kind in _WHOLE:
        return (int, str) if is_time(branch) else (int,)
    return (str,) if branch.kind in ("string", "enum", "bytes", "fixed") else ()


class UnionRules:
    """Facts about one union that help to choose its branches.

    They are computed once for the union, so that most unions need no extra work for each value.
    """

    def __init__(self, union: AvroType) -> None:
        branches = self._branches = union.parts
        self.text_order = sorted(range(len(branches)), key=lambda at: _rank_for_text(branches[at]))
        """The indexes of the branches, in the order in which they are tried for a JSON string."""
        counts = Counter(branch.kind for branch in branches)
        self.twins = {kind for kind, count in counts.items() if count > 1}
        """The kinds (record, enum or fixed) of which the union has more than one branch."""
        self.doubtful = self._doubtful_scalars()
        """The cases in which a value without its branch's name might be written back to a different branch.

        Each case is a pair of the branch's index and the Python type of the JSON value.
        """
        self.doubtful |= self._doubtful_objects(has_map="map" in counts)

    def _doubtful_scalars(self) -> set[tuple[int, type]]:
        """Return the cases of `doubtful` for numbers and strings: the branch is not tried first, or it has a twin."""
        branches = self._branches
        doubtful = set[tuple[int, type]]()
        for json_type in (int, float, str):
            order = self.text_order
            if json_type is not str:
                order = sorted(range(len(branches)), key=lambda at: rank_for_number(branches[at], 0))
            takers = [at for at in order if json_type in json_types(branches[at])]
            doubtful.update((at, json_type) for at in takers if at != takers[0] or branches[at].kind in self.twins)
        return doubtful

    def _doubtful_objects(self, *, has_map: bool) -> set[tuple[int, type]]:
        """Return the cases of `doubtful` for records and maps.

        The JSON of a record has all its fields, so it can be confused only with a map, or with a record that has the
        same field names.
        """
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
    """Return the best of several named types that all accept `value`. More than one result means a tie.

    A record whose fields are all in `value` is better than a record that has to fill in a default.
    """
    exact = [twin for twin in twins if twin.kind == "record" and len(twin.fields) == len(value)]
    return exact or twins
