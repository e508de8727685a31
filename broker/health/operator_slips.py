"""What health says about settings that an operator has got wrong, and that would otherwise show only later (pure)."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.health.trouble_reasons import name_nodes
from metadata.dead_letter_topics import dead_letter_topics
from metadata.image import Image
from metadata.locations import location_of
from metadata.remote.topic_rules import CLEANUP_POLICY, is_compacted
from metadata.retention_changes import compacted_letters_text
from metadata.topic_names import is_internal

COMPACTED_NAMED_MAX: Final = 5


def shared_address_reasons(image: Image) -> Iterator[Finding]:
    """Yield a reason for each Kafka address that several running nodes advertise.

    A loopback address counts too, because containers on one machine publish their ports there.
    """
    node_ids: defaultdict[tuple[str, int], set[int]] = defaultdict(set)
    for broker in image.brokers.values():
        if broker.fenced:
            continue
        for endpoint in broker.listeners.values():
            node_ids[location_of(None, endpoint.host).host, endpoint.port].add(broker.broker_id)
    for (host, port), sharing in sorted(node_ids.items()):
        if len(sharing) > 1:
            yield Finding(
                Condition.ADDRESS_SHARED,
                f"{name_nodes(sorted(sharing))} advertise the same Kafka address, port {port} of {host}, so clients "
                "and followers reach only one of them: correct advertised.listeners, and restart the changed node",
            )


def internal_policy_notices(image: Image) -> Iterator[Finding]:
    """Yield a notice for each internal topic to which an earlier release has given another policy than `compact`."""
    for topic in image.topics.values():
        if topic.name[:2] == "__" and is_internal(topic) and topic.configs.get(CLEANUP_POLICY) != "compact":
            yield Finding(
                Condition.INTERNAL_TOPIC_POLICY,
                f"the internal topic {topic.name} lacks {CLEANUP_POLICY}=compact, so retention may have deleted some "
                f"of the cluster's state: `kraft topic config "
                f"{topic.name} -c {CLEANUP_POLICY}=compact`",
            )


def compacted_letter_notices(image: Image, topic_defaults: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a notice for each of the first dead-letter queues that are compacted, and one for all the others."""
    names = sorted(topic.name for topic in dead_letter_topics(image) if is_compacted(topic.configs, topic_defaults))
    for name in names[:COMPACTED_NAMED_MAX]:
        yield Finding(Condition.DEAD_LETTERS_COMPACTED, compacted_letters_text(name))
    if others := names[COMPACTED_NAMED_MAX:]:
        subject = "1 more dead-letter queue is" if len(others) == 1 else f"{len(others):,} more dead-letter queues are"
        yield Finding(Condition.DEAD_LETTERS_COMPACTED, f"{subject} compacted, such as {others[0]}")
