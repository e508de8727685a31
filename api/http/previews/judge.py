"""The judge, which turns proposed changes into one list of consequences."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec import structs

from api.http.previews import cluster_rules, group_rules, record_rules, topic_rules
from api.http.previews.setting_rules import judge_group_settings
from api.http.routing import consequences as declared
from api.http.routing.consequences import Consequence, Proposal
from broker.node import Node
from broker.steps import Pace, gather

_RULES: Final[Mapping[type[Proposal], Callable[[Node, Sequence[Any]], Awaitable[list[Consequence]]]]] = {
    declared.TopicCreation: topic_rules.judge_topic_creations,
    declared.TopicSettings: topic_rules.judge_topic_settings,
    declared.BrokerSettings: topic_rules.judge_broker_settings,
    declared.GroupSettings: judge_group_settings,
    declared.AddedPartitions: record_rules.judge_added_partitions,
    declared.Emptying: record_rules.judge_emptyings,
    declared.Trimming: record_rules.judge_trims,
    declared.Skipping: record_rules.judge_skips,
    declared.GroupDeletion: group_rules.judge_group_deletions,
    declared.BrokerRemoval: cluster_rules.judge_broker_removals,
    declared.VersionRise: cluster_rules.judge_version_rises,
}
"""Each rule gets all proposals of its type at once, so that it asks each node only once."""


async def judge(node: Node, proposals: Iterable[Proposal], known: Iterable[Consequence] = ()) -> list[Consequence]:
    """Return the `known` consequences and those of the proposals, in the order of the changes. Equal ones are merged.

    Each change is judged against the cluster as it is, and not as the changes before it would leave it.
    """
    by_type = defaultdict[type[Proposal], list[Proposal]](list)
    for proposal in proposals:
        by_type[type(proposal)].append(proposal)

    async def apply_rule(kind: type[Proposal]) -> list[Consequence]:
        return await _RULES[kind](node, by_type[kind])

    merged: dict[str, Consequence] = {}
    pace = Pace()
    for found in (known, *await gather(map(apply_rule, by_type))):
        for consequence in found:
            first = merged.setdefault(consequence.sentence, structs.replace(consequence, change_indexes=[]))
            first.change_indexes += consequence.change_indexes
            first.is_destructive |= consequence.is_destructive
            await pace.pause_if_due()
    for consequence in merged.values():
        consequence.change_indexes = sorted(set(consequence.change_indexes))
    return sorted(merged.values(), key=lambda consequence: consequence.change_indexes[0])
