"""The base class for coordinators whose state has a share of the node's memory (`broker/state_limits.py`, L10)."""

import math
from abc import abstractmethod
from typing import ClassVar, Final

from broker.coordination.host import CoordinatorHost, ShardType
from broker.state_limits import StateKind, StateUse, limit_bytes

LOG_INTERVAL_S: Final = 60.0
NAME_SHOWN_MAX: Final = 249


class LimitedHost(CoordinatorHost[ShardType]):
    kind: ClassVar[StateKind]
    _logged_s = -math.inf

    @abstractmethod
    def _size_of(self, shard: ShardType) -> tuple[int, int]:
        """Return the number of names in a loaded shard, and the estimate of their memory in bytes."""

    def state_use(self) -> StateUse:
        node = self._node
        sizes = list(map(self._size_of, self.loaded_shards()))
        if not sizes or (topic := self._topic_in(node.image)) is None:
            return StateUse(self.kind, 0, 0.0)
        names_count, size_bytes = map(sum, zip(*sizes, strict=True))
        memory_bytes = node.config.memory_bytes
        bytes_max = limit_bytes(topic, broker_id=node.broker_id, loaded_count=len(sizes), memory_bytes=memory_bytes)
        return StateUse(self.kind, names_count, size_bytes / bytes_max)

    def admits(self, name: str) -> bool:
        """Return whether a new name may be stored. The log explains a refusal, as most Kafka responses have no text."""
        if self.state_use().ratio < 1:
            return True
        if (now_s := self._node.loop.time()) >= self._logged_s + LOG_INTERVAL_S:
            self._logged_s = now_s
            self._log.warning("new name refused", name=name[:NAME_SHOWN_MAX], reason=self.kind.refusal().message)
        return False
