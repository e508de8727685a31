"""Finds the member that an earlier coordinator has run for an HTTP consumer, so that the consumer can resume (G7).

The member's id holds all that the next coordinator must know. Both kinds of consumer groups store that id in Kafka's
own format, and keep it when one kind is converted to the other. The id is `NAME-OWNER-LOGS-RANDOM`:
- OWNER is a digest of the principal that has created the consumer instance, and of a random value from that creation.
  So neither another principal nor another instance of the same name finds the member.
- LOGS is a digest of the ids and log losses of the member's topics, and of the offsets topic. If it no longer fits, the
  consumer's positions may belong to records that are gone (G4, S17), or the group may have forgotten a later owner.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from broker.groups.classic.facts import ClassicFacts
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer_protocol import decode_assignment
from broker.groups.group import Group, GroupState
from broker.groups.offsets import TopicPartition
from metadata.image import Image
from metadata.topic_names import OFFSETS_TOPIC
from wire.codec import DecodeError


class StoredMember(NamedTuple):
    """What a `Membership` needs to go on as a member that the group has already."""

    member_id: str
    generation_id: int
    assignment: frozenset[TopicPartition]
    partition_counts: dict[str, int]
    """If the member is the group's leader: how many partitions of each subscribed topic it has assigned."""


class Claim(NamedTuple):
    """Says whose member an HTTP consumer is: the instance's name, its principal, and the value from its creation."""

    name: str
    principal: str
    origin: str

    def id_prefix(self, image: Image, topics: Iterable[str]) -> str:
        """Return the member id, without its random end, for a member that begins to read these topics now."""
        logs = [
            name if (topic := image.topic(name)) is None else (topic.topic_id.hex, topic.cut_epochs or {})
            for name in sorted({*topics, OFFSETS_TOPIC})
        ]
        return f"{self._owner_prefix()}{_digest(logs)[:12]}-"

    def member_ids(self, group: Group | None) -> list[str]:
        """Return the ids of the group's members that belong to this consumer, whether or not it may resume them."""
        prefix = self._owner_prefix()
        if group is None:
            return []
        return [member.member_id for member in group.members if member.member_id.startswith(prefix)]

    def find(self, group: Group | None, image: Image, topics: Iterable[str]) -> StoredMember | None:
        """Return the member as which the consumer may go on reading these topics, or None.

        A group gives a member's partitions to others only after the member has released them or was removed, and it
        stores the new assignment first. So the partitions of a member that is found here have had no later owner.
        """
        member_ids = self.member_ids(group)
        if len(member_ids) != 1 or not member_ids[0].startswith(self.id_prefix(image, topics)):
            return None
        [member_id] = member_ids
        if isinstance(group, ConsumerGroup) and (member := group.members.get(member_id)) is not None:
            return StoredMember(
                member_id, member.current_assignment.epoch, frozenset(group.assignment_of(member_id)), {}
            )
        try:
            return _classic_member(group, member_id) if isinstance(group, ClassicFacts) else None
        except DecodeError:
            return None

    def _owner_prefix(self) -> str:
        return f"{self.name}-{_digest(self)[:20]}-"


def _classic_member(group: ClassicFacts, member_id: str) -> StoredMember | None:
    member = group.members.get(member_id)
    if member is None or member.joining is not None or group.state is GroupState.COMPLETING_REBALANCE:
        return None  # it has given up the assignment that the group still shows for it
    counts: dict[str, int] = {}
    if group.leader_id == member_id:
        assigned = Counter(topic for member in group.members for topic, _ in decode_assignment(member.assignment))
        counts = {topic: assigned[topic] for topic in group.topics_in_use() or assigned}
    return StoredMember(member_id, group.generation_id, frozenset(decode_assignment(member.assignment)), counts)


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True, default=dict).encode()).hexdigest()
