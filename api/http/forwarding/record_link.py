"""Decides whether records go to another node over the record link, or in an HTTP request (`forwarder.py`).

HTTP is used if the link can't be opened, and if the leader's ACLs refuse a client that this node's ACLs allow. In that
last case, the leader's HTTP API waits for newer metadata, or refuses the request and writes the audit log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from api.http.protocol.errors import ApiError, StaleRouteError
from broker.access.audit import REQUESTER
from broker.access.identity import ANONYMOUS, Identity
from broker.calls.record_links import NoLinkError
from wire.errors import ErrorCode

if TYPE_CHECKING:
    from api.http.routing.context import Context
    from wire.errors import RefusedError

_NO_CLIENT: Final = Identity(ANONYMOUS, "")


class RelayedError(Struct, frozen=True, array_like=True, tag=1):
    """A leader's ApiError for a fetch, as it is sent over the record link. The forwarding node raises it again."""

    status: int
    error_code: int
    message: str
    details: dict[str, Any]
    is_stale_route: bool

    @staticmethod
    def of(error: ApiError) -> RelayedError:
        # A 404 means that the topic was deleted after the forwarding node had looked it up.
        is_stale_route = isinstance(error, StaleRouteError) or error.status == 404
        return RelayedError(error.status, error.error_code, error.message, error.details, is_stale_route)

    def as_error(self) -> ApiError:
        kind = StaleRouteError if self.is_stale_route else ApiError
        return kind(self.status, self.error_code, self.message, details=self.details)


def current_client() -> Identity:
    """Return the client whose request is being handled."""
    return REQUESTER.get() or _NO_CLIENT


def may_use_link(context: Context) -> bool:
    """Return whether records may use the record link. They may not if HTTP has TLS but the link has none."""
    return context.settings.scheme == "http" or context.node.replication_tls is not None


def needs_http(refused: RefusedError) -> bool:
    """Return whether a call on the record link that got this refusal must be sent again as an HTTP request."""
    return isinstance(refused, NoLinkError) or refused.code in (
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.UNSUPPORTED_VERSION,  # the leader's HTTP API has not started yet
    )
