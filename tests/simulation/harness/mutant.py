"""A bug that is put into real nodes, with the kind of run that must find it."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from tests.simulation.harness.kinds import REPLICATION

SEEDS_MAX = 500
"""Seeds within which a bug must be found. Most bugs need fewer than five, but the rarest has needed about ninety."""
MASKED_SEEDS_MAX = 60
"""A masked bug uses up all its seeds."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """`what` describes the bug. `killed_by`: the invariants it may violate; any other finding must be examined.

    `is_masked`: other guards of whole nodes hide the bug, so the model cluster's long test and the scenario tests must
    find it.
    """

    name: str
    what: str
    breaks: Callable[[], AbstractContextManager[None]]
    killed_by: frozenset[str]
    seeds: int = SEEDS_MAX
    kind: str = REPLICATION
    is_masked: bool = False


class Mutants(list[Mutant]):
    def add(
        self, what: str, *killed_by: str, kind: str = REPLICATION, is_masked: bool = False
    ) -> Callable[[Callable[[], Iterator[None]]], None]:
        """Add a generator that yields once as a mutant with the generator's name."""

        def add(breaks: Callable[[], Iterator[None]]) -> None:
            seeds = MASKED_SEEDS_MAX if is_masked else SEEDS_MAX
            name = breaks.__name__
            self.append(Mutant(name, what, contextmanager(breaks), frozenset(killed_by), seeds, kind, is_masked))

        return add
