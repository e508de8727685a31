"""Passes many texts to a statement as single parameters, because the drivers have no common way to pass a list."""

from collections.abc import Iterable, Iterator
from typing import Final

PARAMETERS_MAX: Final = 500


def parameter_lists(texts: Iterable[str]) -> Iterator[tuple[list[str], dict[str, object]]]:
    """Divide the distinct texts among statements. Yield the placeholders and the parameters of each statement."""
    distinct = list(dict.fromkeys(texts))
    for start in range(0, len(distinct), PARAMETERS_MAX):
        part = distinct[start : start + PARAMETERS_MAX]
        parameters: dict[str, object] = {f"item_{index}": text for index, text in enumerate(part)}
        yield [f":{name}" for name in parameters], parameters
