"""Choose the network between the nodes: network namespaces if the machine allows them, else proxies."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.faults.harness.cluster import Cluster
from tests.faults.harness.network.links import Links
from tests.faults.harness.network.namespaces import Namespaces, NoNamespacesError, why_not
from tests.faults.harness.network.network import Network

NAMESPACES, PROXIES = KINDS = ("namespaces", "proxies")
Layer = Callable[[Cluster, int], Network]
"""Creates the network of a cluster; the number is a seed."""


@dataclass(frozen=True, slots=True)
class Choice:
    kind: str
    why: str
    lay: Layer


def choose(wanted: str | None = None) -> Choice:
    """Return the wanted kind, or the best one; raises NoNamespacesError if they are wanted and not available."""
    if wanted == PROXIES:
        return Choice(PROXIES, "as asked for; faults are on bytes", Links)
    if (reason := why_not()) is None:
        return Choice(NAMESPACES, "each node in one of its own; faults are on packets", Namespaces)
    if wanted == NAMESPACES:
        raise NoNamespacesError(reason)
    return Choice(PROXIES, f"{reason}; faults are on bytes", Links)
