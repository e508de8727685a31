"""The words with which `kraft status` and `kraft top` sum up a cluster's health."""

from collections.abc import Collection
from typing import Final

WELL: Final = "All well"
NOT_KNOWN: Final = "NOT KNOWN YET"
NOT_WELL: Final = "NOT WELL"
VERDICT_COLORS: Final = {WELL: "green", NOT_KNOWN: "yellow", NOT_WELL: "red"}


def verdict_of(reasons: Collection[str]) -> str:
    """Return the verdict for these reasons. It is `NOT_KNOWN` if they only name checks that have not run yet (H4)."""
    if not reasons:
        return WELL
    return NOT_KNOWN if all(reason.startswith("not known yet: ") for reason in reasons) else NOT_WELL
