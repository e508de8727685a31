"""Says where a client gets in without a login, for the warnings about ACLs. `access/login.py` has the rule for HTTP.

A node knows only its own listeners. Of the other nodes, it knows whether their settings differ.
"""

from typing import Final, NamedTuple

from api.http.access.login import is_login_possible
from api.http.routing.context import Context
from broker.configuration.config_values import is_loopback
from metadata.access.acls import ANY_NAME
from metadata.access.file_access import access_files

_LOGIN_SETTINGS: Final = (
    "listeners",
    "ssl.client.auth",
    "http.ssl.client.auth",
    "http.anonymous",
    "insecure.listeners",
)
"""The stated access settings that decide which clients need a login."""


class WaysWithoutLogin(NamedTuple):
    """Its methods return the places, in words, at which an ACL for a host lets in clients without a login."""

    kafka_listeners: list[str]
    is_http_open: bool
    """Whether no client that reaches the HTTP listeners needs a login."""
    is_http_open_locally: bool
    may_waive_http_login: bool
    """Whether an ACL that names `ANONYMOUS` lets in the other HTTP clients, once ACLs are enforced."""
    do_nodes_differ: bool

    def of_every_user(self, host: str) -> list[str]:
        return self._places(host, is_http_open=self.is_http_open)

    def of_anonymous(self, host: str) -> list[str]:
        return self._places(host, is_http_open=self.is_http_open or self.may_waive_http_login)

    def _places(self, host: str, *, is_http_open: bool) -> list[str]:
        places = [f"at the Kafka listener {name}" for name in self.kafka_listeners]
        if is_http_open:
            places.append("over HTTP")
        elif self.is_http_open_locally and (host == ANY_NAME or is_loopback(host)):
            places.append("over HTTP from a node's own machine")
        if self.do_nodes_differ:
            places.append("possibly at the nodes whose listeners or logins differ from this node's")
        return places


def ways_without_login(context: Context) -> WaysWithoutLogin:
    node = context.node
    config = node.config
    settings = context.settings
    files = access_files(node.image.file_defaults).values()
    return WaysWithoutLogin(
        kafka_listeners=[listener.name for listener in config.kafka_listeners if config.is_anonymous(listener.name)],
        is_http_open=not settings.needs_login,
        is_http_open_locally=settings.trusts_own_machine or not is_login_possible(node, settings),
        may_waive_http_login=settings.acls_may_waive_login and not node.authorizer.allows_everyone,
        do_nodes_differ=any(len({file.get(name) for file in files}) > 1 for name in _LOGIN_SETTINGS),
    )
