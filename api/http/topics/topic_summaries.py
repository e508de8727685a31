"""`GET C/topics/-/summaries`: a short summary of each topic, for listing the topics of clusters with many thousands.

Only a partition's leader knows its size, so each broker is asked once for the sizes of all topics.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from api.http.access.needs import SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ask_others
from api.http.forwarding.unanswered import silent_controller
from api.http.protocol.answers import Answer, PartialListing
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links
from broker.node import Node
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image, Topic
from metadata.remote.topic_rules import has_remote_storage
from metadata.topic_configs import MIRROR_SOURCE, in_force
from metadata.topic_names import is_internal
from runtime.background.client_tasks import pause

PATH: Final = "/topics/-/summaries"
AT_ONCE: Final = 500
"""How many topics or replicas are processed before other requests get a turn."""


class TopicSummary(Answer):
    topic_name: str
    is_internal: bool
    partitions_count: int
    replication_factor: int
    leaderless_partitions_count: int
    under_replicated_partitions_count: int
    size_bytes: int | None
    """The size of the topic's records on its leaders, without the followers' copies.

    Null if a leader did not respond.
    """
    remote_size_bytes: int | None
    """The size of the topic's records in tiered storage, or null unless the topic has `remote.storage.enable`."""
    cleanup_policy: str | None
    """The setting `cleanup.policy`. It and the retention fields are null if the client may not read the settings."""
    retention_ms: int | None
    """How long records are kept, or -1 if they are kept for ever."""
    retention_bytes: int | None
    """How many bytes each partition keeps, or -1 if there is no limit."""
    mirror_source: str | UnsetType = UNSET
    """The setting `mirror.source`. It is present only while the topic is a read-only copy."""


class TopicSummaryList(PartialListing, tag="KraftTopicSummaryList"):
    data: list[TopicSummary]


class LedTopic(Struct):
    """How many partitions of one topic a broker leads, and their total size."""

    topic_name: str
    partitions_count: int = 0
    size_bytes: int = 0


class _Answered(Struct):
    data: list[LedTopic]


_decoder: Final = msgspec.json.Decoder(_Answered)


@route(
    "GET", CLUSTER + "/topics/-/summaries", "listKraftTopicSummaries", needs=SEE_TOPICS, answers={200: TopicSummaryList}
)
async def list_summaries(request: web.Request, context: Context) -> web.Response:
    """List all topics with size, retention and state."""
    led = await _led_topics(context.node)
    if is_forwarded(request):
        return json_reply(_Answered(list(led.values())))
    answers, _ = await ask_others(request, PATH, _decoder)
    for answer in answers:
        for part in answer.data:
            led[part.topic_name].partitions_count += part.partitions_count
            led[part.topic_name].size_bytes += part.size_bytes
    rights = client_rights()
    image = context.node.image
    data = list[TopicSummary]()
    for number, topic in enumerate(sorted(image.topics.values(), key=lambda topic: topic.name), start=1):
        if rights.may_see(ResourceType.TOPIC, topic.name):
            summary = _summary(image, topic, led[topic.name])
            if rights.may(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name):
                _add_settings(summary, topic, context.node.topic_defaults)
            data.append(summary)
        if number % AT_ONCE == 0:
            await pause()
    unanswered = silent_controller(context) + [f"topic {row.topic_name}" for row in data if row.size_bytes is None]
    return json_reply(Links(request).list_of(TopicSummaryList, PATH, data, unanswered=unanswered))


class _LedTopics(dict[str, LedTopic]):
    def __missing__(self, name: str) -> LedTopic:
        led = self[name] = LedTopic(name)
        return led


async def _led_topics(node: Node) -> _LedTopics:
    found = _LedTopics()
    replicas = node.replicas()
    rights = client_rights()
    for start in range(0, len(replicas), AT_ONCE):
        for replica in replicas[start : start + AT_ONCE]:
            name = replica.log.topic_name
            if replica.is_leader and rights.may_see(ResourceType.TOPIC, name):
                found[name].partitions_count += 1
                found[name].size_bytes += replica.log.size_bytes
        await pause()
    return found


def _summary(image: Image, topic: Topic, led: LedTopic) -> TopicSummary:
    partitions = topic.partitions
    remote = image.remote.topics.get(topic.topic_id, {})
    return TopicSummary(
        topic_name=topic.name,
        is_internal=is_internal(topic),
        partitions_count=len(partitions),
        replication_factor=len(partitions[0].replicas),
        leaderless_partitions_count=sum(image.leader_of(topic, index) is None for index in range(len(partitions))),
        under_replicated_partitions_count=sum(partition.is_under_replicated for partition in partitions),
        size_bytes=led.size_bytes if led.partitions_count == len(partitions) else None,
        remote_size_bytes=sum(remote_log.size_bytes for remote_log in remote.values())
        if has_remote_storage(topic.configs)
        else None,
        cleanup_policy=None,
        retention_ms=None,
        retention_bytes=None,
        mirror_source=topic.configs.get(MIRROR_SOURCE, UNSET),
    )


def _add_settings(summary: TopicSummary, topic: Topic, defaults: Mapping[str, str]) -> None:
    summary.cleanup_policy = in_force("cleanup.policy", topic.configs, defaults)
    summary.retention_ms = int(in_force("retention.ms", topic.configs, defaults))
    summary.retention_bytes = int(in_force("retention.bytes", topic.configs, defaults))
