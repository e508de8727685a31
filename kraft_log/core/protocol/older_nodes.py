"""Recognizes a node of an older release than the client's. Nothing else in the client or the command allows for one.

Nodes are upgraded before their clients, so a client uses all routes and fields of its own release. An older node
refuses those that it lacks, and only this module can say why.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from kraft_log.core.protocol.foreign_answers import node_error
from kraft_log.core.release import VERSION

if TYPE_CHECKING:
    from kraft_log.core.protocol.calls import Answer

RELEASE_HEADER: Final = "Kraft-Release"
"""A node names its release wherever it names its cluster, and in each response with one of `UNKNOWN_TO_NODE`."""
UNKNOWN_TO_NODE: Final = frozenset({400, 404, 405, 422})
"""The statuses with which a node may refuse a route, a parameter, a field or a setting that it does not know."""


def older_node_notice(server: object, answer: Answer) -> str | None:
    """Return a sentence for the user if the response shows that its node is older than this client."""
    release = answer.headers.get("kraft-release")
    if release is not None:
        is_older = _series(release) < _series(VERSION)
    else:
        is_older = "kraft-cluster" in answer.headers or (answer.status in UNKNOWN_TO_NODE and bool(node_error(answer)))
    if not is_older:
        return None
    return (
        f"the node at {server} runs an older release than {VERSION}, and may not understand this request: "
        "upgrade the nodes before their clients and commands"
    )


def _series(release: str) -> list[int]:
    """Return the first two numbers of a release. Releases that differ only in the third have the same routes."""
    return [int(number) for number in re.findall(r"\d{1,9}", release)[:2]]
