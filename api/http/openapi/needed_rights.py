"""Describes the rights that a route needs in sentences, for the route's description in the OpenAPI document."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.access.needs import Place
from metadata.access.acls import ResourceType

if TYPE_CHECKING:
    from api.http.access.needs import Need, Needs


def needs_text(needs: Needs) -> str:
    """Return the sentences that say which rights a route with these needs requires, or "" if it requires none."""
    required = [_required(need) for need in needs if need.place is not Place.ANSWER]
    hidden = [_hidden(need) for need in needs if need.place is Place.ANSWER]
    return " ".join([f"Needs {' and '.join(required)}."] * bool(required) + hidden)


def _required(need: Need) -> str:
    if need.or_login:
        return f"a login, or `{need.operation.name}` on the cluster"
    kind = need.resource_type.name.lower()
    resources = {
        Place.BODY: f"each {kind} that the request names",
        Place.OFFSETS: f"each {kind} in `offsets`",
        Place.CREATED: f"a {kind} that the request creates",
        Place.DEAD_LETTERS: "a topic other than `dlq.GROUP` that the request names for dead letters",
        Place.SUBJECT: "the topic of the subject",
        Place.SCHEMA: "the topic of a subject that has the schema or refers to it",
        Place.ANY: f"any {kind}",
    }
    resource = resources.get(need.place, f"the {kind}")
    return f"`{need.operation.name}` on {resource}{_or_on_cluster(need)}"


def _hidden(need: Need) -> str:
    assert need.resource_type is not ResourceType.CLUSTER, "there is one cluster, which no answer hides"
    kind = need.resource_type.name.lower()
    return f"Shows each {kind} on which the client has `{need.operation.name}`{_or_on_cluster(need)}."


def _or_on_cluster(need: Need) -> str:
    return "" if need.or_on_cluster is None else f", or `{need.or_on_cluster.name}` on the cluster"
