"""The judge, which turns proposed changes into one list of consequences, within a bound on its memory."""

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import Any, Final
from uuid import UUID

from msgspec import structs

from api.http.previews import cluster_rules, group_rules, record_rules, topic_rules
from api.http.previews.setting_rules import judge_group_settings
from api.http.previews.usage import partitions_count, too_large, too_many_partitions
from api.http.routing import consequences as declared
from api.http.routing.consequences import Consequence, Proposal
from broker.node import Node
from broker.shares.usage.readers import PARTITIONS_MAX
from broker.steps import Pace, gather

LISTED_BYTES_MAX: Final = 12 << 20
"""About how much memory the consequences of one preview may take."""
_CONSEQUENCE_BYTES: Final = 500
"""About how much a consequence takes besides its sentence and its indexes."""
_INDEX_BYTES: Final = 16
_UNLISTED: Final = "There are more consequences than a preview can list."

_RULES: Final[Mapping[type[Proposal], Callable[[Node, Sequence[Any]], AsyncIterator[Consequence]]]] = {
    declared.TopicCreation: topic_rules.judge_topic_creations,
    declared.TopicSettings: topic_rules.judge_topic_settings,
    declared.BrokerSettings: topic_rules.judge_broker_settings,
    declared.GroupSettings: judge_group_settings,
    declared.AddedPartitions: record_rules.judge_added_partitions,
    declared.Emptying: record_rules.judge_emptyings,
    declared.Trimming: record_rules.judge_trims,
    declared.Skipping: group_rules.judge_skips,
    declared.Replaying: group_rules.judge_replays,
    declared.CommitReplacement: group_rules.judge_commit_replacements,
    declared.GroupDeletion: group_rules.judge_group_deletions,
    declared.BrokerRemoval: cluster_rules.judge_broker_removals,
}
"""Each rule gets all proposals of its type at once, so that it can ask each node only once."""


class Judge:
    """Collects what the changes of one preview declare, and judges each against the cluster as it is.

    Beyond a limit, a preview of several changes is refused with 413, so that the client can split it. A single change
    can't be split, and gets unknown counts or a shorter list instead.
    """

    def __init__(self, node: Node, *, may_be_split: bool) -> None:
        self._node = node
        self._may_be_split = may_be_split
        self._proposals = defaultdict[type[Proposal], list[Proposal]](list)
        self._partitions_count = 0
        self._trimmed_ids = set[UUID]()
        self._listed: dict[str, Consequence] = {}
        self._listed_bytes = 0

    def propose(self, proposal: Proposal) -> None:
        self._partitions_count += self._partitions_of(proposal)
        if self._partitions_count > PARTITIONS_MAX and self._may_be_split:
            raise too_many_partitions()
        self._proposals[type(proposal)].append(proposal)

    def add(self, consequence: Consequence) -> None:
        """List a consequence, or merge it with an equal one."""
        sentence = consequence.sentence
        if self._listed_bytes > LISTED_BYTES_MAX:
            if self._may_be_split:
                raise too_large("these changes have more consequences than a preview can list")
            consequence = structs.replace(consequence, sentence=_UNLISTED, counts={})
            sentence = _UNLISTED
        if sentence not in self._listed:
            self._listed[sentence] = structs.replace(consequence, change_indexes=[])
            self._listed_bytes += _CONSEQUENCE_BYTES + 2 * len(sentence)
        first = self._listed[sentence]
        first.is_destructive |= consequence.is_destructive
        first.needs_confirmation |= consequence.needs_confirmation
        if first.change_indexes[-1:] != consequence.change_indexes:
            first.change_indexes += consequence.change_indexes
            self._listed_bytes += _INDEX_BYTES * len(consequence.change_indexes)

    async def verdict(self) -> list[Consequence]:
        """Apply the rules, and return all consequences in the order of the changes."""

        async def apply_rule(kind: type[Proposal]) -> None:
            pace = Pace()
            async for consequence in _RULES[kind](self._node, self._proposals[kind]):
                self.add(consequence)
                await pace.pause_if_due()

        await gather(map(apply_rule, self._proposals))
        for consequence in self._listed.values():
            consequence.change_indexes = sorted(set(consequence.change_indexes))
        return sorted(self._listed.values(), key=lambda consequence: consequence.change_indexes[0])

    def _partitions_of(self, proposal: Proposal) -> int:
        """Return how many partitions a proposal counts for. The rules add those that only a coordinator knows."""
        match proposal:
            case declared.TopicSettings(topic) | declared.Emptying(topic) | declared.AddedPartitions(topic):
                return len(topic.partitions)
            case declared.Trimming(topic) if topic.topic_id not in self._trimmed_ids:
                self._trimmed_ids.add(topic.topic_id)
                return len(topic.partitions)
            case declared.Trimming():
                return 0
            case declared.Seeking(partitions=[*partitions]):
                return len(partitions)
            case declared.BrokerSettings():
                return partitions_count(self._node.image.topics.values())
        return 1


async def judge(node: Node, proposals: Iterable[Proposal]) -> list[Consequence]:
    """Return the consequences of the proposals of a single change."""
    single = Judge(node, may_be_split=False)
    for proposal in proposals:
        single.propose(proposal)
    return await single.verdict()
