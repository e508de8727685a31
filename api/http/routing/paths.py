"""Finds the topic, the partition, the leader and the broker that a request's path names.

The id of another cluster, an invalid name, an unknown topic and an unknown partition are each refused with their own
error code. Answers name the leader in `X-Leader-Id` and `X-Leader-Url`. With `?redirect=1` the client is redirected to
the leader.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote
from uuid import UUID

from api.http.protocol.errors import (
    NOT_FOUND,
    RETRIABLE,
    TOPIC_NOT_FOUND,
    ApiError,
    StaleRouteError,
    bad_request,
    partition_not_found,
    topic_not_found,
)
from api.http.protocol.node_headers import FORWARDED, TOPIC_ID
from api.http.protocol.query import parse_integer
from metadata.topic_names import check_name
from runtime.background.backoff import poll_until
from wire.identifiers import uuid_from_text, uuid_to_text
from wire.text import AS_JAVA

if TYPE_CHECKING:
    from aiohttp import web

    from api.http.routing.context import Context
    from metadata.image import Broker, Endpoint, Topic

WAIT_S: Final = 0.01
LEADER_ID: Final = "X-Leader-Id"
LEADER_URL: Final = "X-Leader-Url"
ABOUT_LEADER: Final = {
    LEADER_ID: "The broker that leads the partition.",
    LEADER_URL: "The address of the leader's HTTP API, which serves the partition without forwarding.",
}
TOPIC_ID_READ: Final = "Topic-Id"
ABOUT_TOPIC_ID: Final = {
    TOPIC_ID_READ: "The id of the topic that was read. A recreated topic has another id, and other offsets."
}
LOSS_MARK: Final = "Loss-Mark"
ABOUT_LOGS: Final = {
    **ABOUT_TOPIC_ID,
    LOSS_MARK: "Only if a partition may have lost records. When it grows, check your offsets with `positions:check`.",
}


def check_cluster(context: Context, request: web.Request) -> None:
    """Raise ApiError (404) if the path names another cluster. The id `-` stands for this cluster."""
    cluster_id = request.match_info.get("cluster_id", "-")
    if cluster_id not in ("-", context.node.cluster_id):
        raise ApiError(
            404,
            NOT_FOUND,
            f"cluster {cluster_id[:64]!r} is not here: this cluster is {context.node.cluster_id}; '-' stands for it",
        )


def path_text(request: web.Request, name: str) -> str:
    """Return the decoded value of the path parameter `name`. Invalid UTF-8 is replaced as Kafka replaces it.

    A value with a percent sign is decoded again from the raw path. aiohttp's router leaves invalid escapes as they are,
    so that `%25FF` and `%FF` look the same in its text.
    """
    text: str = request.match_info[name]
    resource = request.match_info.route.resource
    if "%" not in text or resource is None:
        return text
    position = resource.canonical.split("/").index(f"{{{name}}}")
    return unquote(request.rel_url.raw_path.split("/")[position], errors=AS_JAVA)


async def find_topic(context: Context, request: web.Request) -> Topic:
    """Return the topic that the request's path names. Raises ApiError (404) if there is no such topic.

    An unknown topic is waited for briefly, because another node may have just created it. Raises StaleRouteError if the
    node that forwarded the request knows the topic under another id (S17).
    """
    name = request.match_info["topic"]
    topic = context.node.image.topic(name) or await topic_by_name_soon(context, name)
    wanted = request.headers.get(TOPIC_ID)
    if wanted is not None and _topic_id(wanted) != topic.topic_id:
        raise StaleRouteError(503, RETRIABLE, f"topic {name!r} has another id here: it was recreated")
    return topic


async def topic_by_name_soon(context: Context, name: str, *, deadline_s: float | None = None) -> Topic:
    """Return the topic with this name. Raises ApiError (404) if it does not appear within a short wait.

    The wait is for a topic that another node has just created. `deadline_s` lets several topics share one wait.
    """
    if (topic := context.node.image.topic(name)) is not None:
        return topic
    check_name(name)
    deadline_s = deadline_s or asyncio.get_running_loop().time() + context.settings.unknown_topic_wait_s
    await poll_until(lambda: context.node.image.topic(name), WAIT_S, deadline_s=deadline_s)
    if (topic := context.node.image.topic(name)) is None:
        raise topic_not_found(name)
    return topic


def check_topic_id(topic: Topic, wanted: str | None) -> None:
    """Raise ApiError (404) if the client has named an id, and the topic has another one (S17)."""
    if wanted not in (None, uuid_to_text(topic.topic_id)):
        raise ApiError(404, TOPIC_NOT_FOUND, f"topic {topic.name!r} has another id: it was recreated")


def topic_id_header(topic: Topic) -> dict[str, str]:
    """Return the header by which a reader without a group notices that its topic was recreated (S17)."""
    return {TOPIC_ID_READ: _text_of(topic.topic_id.int)}


def log_headers(context: Context, topic: Topic) -> dict[str, str]:
    """Return `topic_id_header`, and the header by which such a reader notices a log loss, also one during its read."""
    headers = {TOPIC_ID_READ: _text_of(topic.topic_id.int)}
    present = context.node.image.topics.get(topic.topic_id, topic)
    if present.cut_epochs:
        headers[LOSS_MARK] = str(loss_mark(present))
    return headers


def loss_mark(topic: Topic) -> int:
    """Return a number that grows with each log loss in the topic (G4)."""
    return sum(epochs[-1] for epochs in (topic.cut_epochs or {}).values() if epochs)


@lru_cache(maxsize=1024)
def _text_of(topic_id: int) -> str:
    """Return the text of a topic's id. The cache has its number, because a UUID is hashed in Python."""
    return uuid_to_text(UUID(int=topic_id))


def _topic_id(text: str) -> UUID:
    try:
        return uuid_from_text(text)
    except ValueError:
        raise bad_request(f"{TOPIC_ID} must be a topic id of 22 characters, not {text[:64]!r}") from None


def find_partition(request: web.Request, topic: Topic) -> int:
    text = request.match_info["partition"]
    partition = parse_integer(text)
    if partition is None:
        raise bad_request(f"partition_id must be an integer, not {text[:64]!r}")
    return check_partition(topic, partition)


def check_partition(topic: Topic, partition: int) -> int:
    if not 0 <= partition < len(topic.partitions):
        raise partition_not_found(topic.name, partition, len(topic.partitions))
    return partition


def find_broker(context: Context, request: web.Request) -> Broker:
    """Return the broker that the request's path names. Raise 404 if it is not registered."""
    text = request.match_info["broker_id"]
    broker_id = parse_integer(text)
    if broker_id is None:
        raise bad_request(f"broker_id must be an integer, not {text[:64]!r}")
    broker = context.node.image.brokers.get(broker_id)
    if broker is None:
        raise ApiError(404, NOT_FOUND, f"broker {broker_id} is not registered: GET .../brokers lists those that are")
    return broker


def broker_url(context: Context, broker: Broker) -> str:
    return _url(context.settings.scheme, broker.http)


@lru_cache(maxsize=1024)
def _url(scheme: str, at: Endpoint) -> str:
    return f"{scheme}://{url_host(at.host)}:{at.port}"


def url_host(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def leader_headers(context: Context, leader: Broker | None) -> dict[str, str]:
    if leader is None:
        return {}
    return {LEADER_ID: str(leader.broker_id), LEADER_URL: _url(context.settings.scheme, leader.http)}


def is_forwarded(request: web.Request) -> bool:
    return FORWARDED in request.headers


def redirect_to_leader(context: Context, request: web.Request, topic: Topic, partition: int) -> None:
    """Redirect the client to the partition's leader, by raising ApiError (307), if another node leads.

    The new location has the same path and query, without the parameter `redirect`. A partition that the topic lacks has
    no leader, so the caller goes on to refuse the request as it does without a redirect.
    """
    leader = context.node.image.leader_of(topic, partition) if 0 <= partition < len(topic.partitions) else None
    if leader is None or leader.broker_id == context.node.broker_id:
        return
    query = "&".join(part for part in request.rel_url.raw_query_string.split("&") if part.split("=")[0] != "redirect")
    location = f"{broker_url(context, leader)}{request.rel_url.raw_path}{'?' + query if query else ''}"
    raise ApiError(
        307,
        307,
        f"broker {leader.broker_id} leads partition {partition} of topic {topic.name!r}",
        headers={"Location": location, **leader_headers(context, leader)},
    )
