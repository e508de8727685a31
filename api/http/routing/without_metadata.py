"""Decides what a node answers while it has no metadata, or does not know whether its metadata is the latest.

Until the quorum has a leader, a node with an empty disk has the image of a cluster without topics, users and features.
An answer from that image, such as "this topic does not exist", would be wrong, and clients do not retry such an answer.
So clients get 503 instead, until the node has caught up and knows whether it must enforce ACLs (S35). The Kafka
listeners need no such rule, because they answer no request until the broker is in service.

The same holds while the cluster's metadata version is below the lowest that this release serves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.protocol.errors import RETRIABLE, ApiError, Outcome

if TYPE_CHECKING:
    from api.http.routing.route import Route
    from broker.node import Node

_CLUSTER: Final = "/v3/clusters/{cluster_id}"
ALWAYS_SERVED: Final = frozenset(
    {
        "/",
        "/metrics",
        "/v3/clusters",
        _CLUSTER,
        f"{_CLUSTER}/health",
        f"{_CLUSTER}/quorum",
        f"{_CLUSTER}/quorum:recover",
    }
)
"""The routes that a node serves even without metadata, in addition to the routes that need no login.

An operator needs them to find out what is wrong, and to recover the cluster.
"""
_ABOUT_NODES: Final = tuple(
    f"{_CLUSTER}/{name}" for name in ("brokers", "broker-", "file-defaults", "metadata-version")
)
"""The beginnings of the routes with which an operator finds and removes the brokers that keep the version too low."""


def check_metadata(node: Node, route: Route | None) -> None:
    """Raise 503 if the route needs metadata, and the node has none or does not serve its version."""
    if (node.has_metadata and node.image.is_served) or route is None or not _needs_metadata(route):
        return
    if not node.has_metadata:
        raise _try_again(node, route, "has no metadata yet")
    if not route.path.startswith(_ABOUT_NODES):
        raise _try_again(node, route, "serves nothing until the cluster's metadata version is raised")


def doubt_absence(node: Node, route: Route | None, error: ApiError) -> ApiError:
    """Replace a 404 error with a 503 if this node has not registered yet, and return any other error as it is.

    Such a node's metadata may be outdated, so the missing resource may have been created while the node was down.
    """
    if error.status == 404 and node.broker_epoch is None and route is not None and _needs_metadata(route):
        return _try_again(node, route, "does not have the latest metadata yet")
    return error


def doubt_login(node: Node, route: Route | None, error: ApiError, *, has_password: bool) -> ApiError:
    """Replace a 401 error for a password with a 503 if this node has no metadata, and return other errors as they are.

    Such a node knows no users yet, so the password may be right.
    """
    if error.status == 401 and has_password and not node.has_metadata and route is not None:
        return _try_again(node, route, "has no metadata yet, so it can't check a password")
    return error


def _needs_metadata(route: Route) -> bool:
    return not route.is_open and route.path not in ALWAYS_SERVED


def _try_again(node: Node, route: Route, state: str) -> ApiError:
    message = f"node {node.broker_id} {state}: retry, or ask another node; `kraft status` says what it waits for"
    return ApiError(503, RETRIABLE, message, outcome=Outcome.NOT_WRITTEN if route.is_write else None)
