"""Lets a consumer with `client.rack` read from the replica in its rack (KIP-392).

A response without records names the broker that the consumer should ask instead, the *preferred read replica*. The
leader names a follower in the consumer's rack, and every other broker names the leader. Invariants:

- S31: a follower serves only committed records, only to its own rack, and only while it is in sync and hears from its
  leader and the controller.
- S31: a broker that does not lead names the leader instead of returning an error. After OFFSET_OUT_OF_RANGE aiokafka
  resets its position, and after NOT_LEADER_OR_FOLLOWER franz-go stays at the follower for half an hour. So this also
  holds when follower reads have been turned off, and when the broker no longer has the replica.
- A leader sends a connection to a follower at most once in `RETURN_MS` for each partition. So a consumer that comes
  back is served, even if the leader does not know why the follower can't serve it.
- A connection is redirected at most once in `REDIRECT_PAUSE_S`, if its fetch may wait. Clients follow at once, so
  they would spin between an old leader and a new leader that has not heard of its election.
"""

from dataclasses import replace
from itertools import takewhile
from typing import Final
from uuid import UUID

from broker.configuration.dynamic_config import DynamicConfig
from broker.fetches.fetch_values import FetchResult, ReadPosition
from broker.node_context import NodeContext
from broker.replication.replica import Fetched, Replica
from logstore.log_answers import LogSlice
from metadata.topic_names import is_internal
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH, NO_OFFSET

RETURN_MS: Final = 60_000
REDIRECT_PAUSE_S: Final = 0.05


class RackReader:
    """Decides where the consumer of one connection reads, which has named `rack` in its fetches."""

    __slots__ = ("_config", "_is_near", "_node", "_pause_until_ms", "_sent_away_ms", "rack")

    def __init__(self, node: NodeContext, config: DynamicConfig, rack: str) -> None:
        self.rack = rack
        self._node = node
        self._config = config
        self._is_near = rack == node.config.rack
        self._pause_until_ms = 0.0
        self._sent_away_ms: dict[str, float] = {}
        """When this leader has sent the consumer to a follower, by the partition's `safe_key`, the oldest first."""

    @property
    def _is_on(self) -> bool:
        return self._config.current.follower_reads_enable

    def read(
        self,
        replica: Replica,
        position: ReadPosition,
        *,
        max_bytes: int,
        at_least_one: bool,
        committed_only: bool,
        batch_bytes_max: int,
    ) -> Fetched | None:
        """Return a follower's records, or a leader's result that names a follower. Raise if the follower's disk fails.

        None means that the fetch is treated like one without a rack, so a leader serves it and a follower refuses it.
        """
        # A leader keeps the consumers of its own rack, and a follower takes no others.
        if replica.is_leader == self._is_near or not self._is_on or not self._has_same_history(replica, position):
            return None
        if replica.is_leader:
            return self._name_follower(replica, position.fetch_offset)
        return replica.fetch_from_follower(
            position.fetch_offset,
            max_bytes=max_bytes,
            at_least_one=at_least_one,
            committed_only=committed_only,
            batch_bytes_max=batch_bytes_max,
        )

    def _has_same_history(self, replica: Replica, position: ReadPosition) -> bool:
        """Whether the consumer's epochs certainly fit this log. If they may not, the leader checks them (KIP-320)."""
        state = self._node.image.partition(*replica.key)
        if state is None or position.current_leader_epoch not in (NO_EPOCH, state.leader_epoch):
            return False
        epoch = position.last_fetched_epoch
        offset = position.fetch_offset
        epochs = replica.log.leader_epochs
        return epoch == NO_EPOCH or epoch in (epochs.epoch_for(offset - 1), epochs.epoch_for(offset))

    def _name_follower(self, replica: Replica, offset: int) -> Fetched | None:
        node = self._node
        sent_ms = self._sent_away_ms.get(replica.safe_key)
        has_come_back = sent_ms is not None and node.clock.monotonic_ms() - sent_ms < RETURN_MS
        if has_come_back or not replica.earliest_offset <= offset <= replica.high_watermark:
            return None
        brokers = node.image.brokers
        near = [
            broker_id
            for broker_id in replica.readable_followers(offset)
            if broker_id in brokers and brokers[broker_id].rack == self.rack
        ]
        return _naming(near[replica.partition % len(near)], replica, offset) if near else None

    def refuse(
        self, refused: RefusedError, topic_key: UUID | str, index: int, position: ReadPosition, replica: Replica | None
    ) -> FetchResult:
        """Return the result for a partition that could not be read. It names the leader if another broker leads.

        The refusal stays if the partition has no leader, since the next election makes every client move. It also stays
        if the consumer knows of a later election, perhaps of this broker, so that it does not go to the old leader.
        """
        image = self._node.image
        topic = image.topics.get(topic_key) if isinstance(topic_key, UUID) else image.topic(topic_key)
        if (
            refused.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED
            or topic is None
            or not 0 <= index < len(topic.partitions)
            or position.current_leader_epoch > topic.partitions[index].leader_epoch
            or (leader := image.leader_of(topic, index)) is None
            or leader.broker_id == self._node.broker_id
        ):
            return FetchResult(None, refused)
        current = replica if replica is not None and replica.is_readable_follower else None
        return FetchResult(_naming(leader.broker_id, current, position.fetch_offset), None)

    def must_pause(self) -> bool:
        """Note that a result names another broker, and return whether the previous such result was only just now."""
        now_ms = self._node.clock.monotonic_ms()
        is_too_soon = now_ms < self._pause_until_ms
        self._pause_until_ms = now_ms + REDIRECT_PAUSE_S * 1000
        return is_too_soon

    def on_sent(self, replica: Replica, fetched: Fetched) -> None:
        """Note a result that has become part of a response. A result that a quota has held back does not count."""
        if fetched.preferred_id >= 0:
            if replica.is_leader:
                self._note_sent_away(replica.safe_key)
                # No recall for an internal topic, because its coordinator would have to load again in the new epoch.
                if (topic := self._node.image.topics.get(replica.key[0])) is not None and not is_internal(topic):
                    replica.on_consumer_sent(fetched.preferred_id)
        elif self._is_near and self._is_on:
            replica.rack_bytes_out += len(fetched.slice.data)
            if not replica.is_leader:
                replica.counts.follower_bytes_out += len(fetched.slice.data)

    def _note_sent_away(self, key: str) -> None:
        """Note that the consumer was sent to a follower now, and forget the times that no longer matter."""
        times_ms = self._sent_away_ms
        now_ms = self._node.clock.monotonic_ms()
        for expired in list(takewhile(lambda sent_key: now_ms - times_ms[sent_key] >= RETURN_MS, times_ms)):
            del times_ms[expired]
        times_ms[key] = now_ms


def _naming(broker_id: int, replica: Replica | None, offset: int) -> Fetched:
    """Return a result that sends the consumer to this broker. Without a `replica`, the log's offsets are unknown."""
    if replica is None:
        return Fetched(LogSlice(b"", offset, offset), NO_OFFSET, NO_OFFSET, NO_OFFSET, preferred_id=broker_id)
    return replace(replica.offsets_only(offset), log_start_offset=replica.earliest_offset, preferred_id=broker_id)
