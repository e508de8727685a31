"""When records go to another node over the record link, and when as an HTTP request (`forwarding.py`).

HTTP remains for nodes of earlier releases, for a link that cannot be opened, and for a client whom the leader's ACLs
judge otherwise than this node's: there the leader waits for newer metadata, or refuses and writes the audit log.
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
    """The leader's error for a read, which the node that forwarded it raises as its own."""

    status: int
    error_code: int
    message: str
    details: dict[str, Any]
    is_stale_route: bool

    @staticmethod
    def of(error: ApiError) -> RelayedError:
        is_stale_route = isinstance(error, StaleRouteError) or error.status == 404  # the topic was deleted meanwhile
        return RelayedError(error.status, error.error_code, error.message, error.details, is_stale_route)

    def as_error(self) -> ApiError:
        kind = StaleRouteError if self.is_stale_route else ApiError
        return kind(self.status, self.error_code, self.message, details=self.details)


def current_client() -> Identity:
    """Return the client whose request is being handled."""
    return REQUESTER.get() or _NO_CLIENT


def may_use_link(context: Context) -> bool:
    """Return False if the link would carry in plain text what HTTP encrypts."""
    return context.settings.scheme == "http" or context.node.replication_tls is not None


def needs_http(refused: RefusedError) -> bool:
    """Return whether a call that was refused so must be sent again as an HTTP request."""
    return isinstance(refused, NoLinkError) or refused.code in (
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.UNSUPPORTED_VERSION,  # the leader's HTTP API has not started yet
    )
