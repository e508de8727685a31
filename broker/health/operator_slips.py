"""What health says about settings that an operator has got wrong, and that would otherwise show only later (pure)."""

from collections import defaultdict
from collections.abc import Iterator

from broker.health.conditions import Condition, Finding
from broker.health.trouble_reasons import name_nodes
from metadata.image import Image
from metadata.locations import location_of
from metadata.remote.topic_rules import CLEANUP_POLICY
from metadata.topic_names import is_internal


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
                f"of the cluster's state, and nodes before release 0.11.0 still delete it: `kraft topic config "
                f"{topic.name} -c {CLEANUP_POLICY}=compact`",
            )
