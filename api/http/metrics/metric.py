"""The types with which `declarations.py` describes a metric."""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple


class Kind(Enum):
    COUNTER = "counter"
    """A value that never falls while the process runs. Its name ends in `_total`."""
    GAUGE = "gauge"
    HISTOGRAM = "histogram"


class Metric(NamedTuple):
    name: str
    kind: Kind
    meaning: str
    """The HELP text, which must be one line without a backslash or a double quote."""
    labels: Sequence[str] = ()
    page: str = ""
    """The section of the manual that says more, if there is one."""
