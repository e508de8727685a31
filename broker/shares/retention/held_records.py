"""Names the queues that keep records beyond the default retention, and says how an operator ends that (S37)."""

import shlex
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from broker.coordination.limited_host import NAME_SHOWN_MAX
from broker.disks.growth import TopicKey, in_mib
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.shares.retention.needs import Need, Reason
from broker.steps import Pace
from logstore.partition_log import PartitionLog
from metadata.group_configs import is_paused
from metadata.topic_configs import RETENTION_JOBS
from wire.errors import RefusedError

NOTICES_MAX: Final = 3


class _Hold(NamedTuple):
    topic: TopicKey
    group_id: str
    reason: Reason
    has_workers: bool


class HeldRecords:
    """The topics in which this broker keeps records only because a queue needs them, as of the last `measure`."""

    def __init__(self, node: NodeContext) -> None:
        self.findings: list[Finding] = []
        self.uploaded_bytes_of: Callable[[PartitionLog], int] = lambda _: 0
        """Returns the size of a led partition's oldest uploaded object if only a queue keeps it, and else 0."""
        self._node = node
        self._advice: dict[TopicKey, str] = {}

    def advice_for(self, topic: TopicKey) -> str | None:
        """Return which queue holds the most of this topic here and what ends that, or None if no queue holds any."""
        return self._advice.get(topic)

    async def measure(self, needs: Mapping[PartitionLog, Need]) -> None:
        """Measure what these needs keep. Only leaders have notices, but a follower's disk may be the one that fills."""
        now_ms = self._node.clock_check.deletion_ms()
        held_bytes = Counter[_Hold]()
        led_bytes = Counter[_Hold]()
        pace = Pace()
        for log, need in needs.items():
            size_bytes = 0
            with suppress(RefusedError, OSError):  # the disk reports its own failures
                size_bytes = sum(await pace.collect(log.held_sizes(now_ms))) or self.uploaded_bytes_of(log)
            if size_bytes:
                hold = _Hold(TopicKey(log.topic_id, log.topic_name), need.group_id, need.reason, need.has_workers)
                held_bytes[hold] += size_bytes
                if not log.is_follower:
                    led_bytes[hold] += size_bytes
            await pace.pause_if_due()
        largest_last = reversed(held_bytes.most_common())
        self._advice = {hold.topic: self._text(hold, size_bytes) for hold, size_bytes in largest_last}
        largest = led_bytes.most_common(NOTICES_MAX)
        self.findings = [Finding(Condition.RETENTION_WAITS, self._text(*held)) for held in largest]

    def _text(self, hold: _Hold, size_bytes: int) -> str:
        name = shlex.quote(hold.group_id[:NAME_SHOWN_MAX])
        size = in_mib(size_bytes) if size_bytes >= 2**20 else "records"
        place = f"topic {hold.topic.name} on node {self._node.broker_id}"
        if hold.reason is Reason.NO_QUEUE:
            command = f"kraft topic config {hold.topic.name} -c {RETENTION_JOBS}=false"
            return (
                f"{place} keeps {size} beyond the default retention, because it has jobs and no queue reads it: start "
                f"its workers, or let the jobs expire with `{command}`"
            )
        held = f"queue {name} keeps {size} of {place} beyond the default retention"
        if hold.reason is Reason.LETTERS:
            return (
                f"{held}, for dead letters that wait: retry them with `kraft group retry {name}`, or give them up with "
                "--discard"
            )
        skip = f"`kraft group seek {name} --to end -t {hold.topic.name}`"
        if is_paused(self._node.image.group_configs.get(hold.group_id)):
            step = f"resume it with `kraft group resume {name}`, or stop its workers and skip those jobs with {skip}"
        elif hold.has_workers:
            step = f"let its workers finish them, or stop the workers and skip those jobs with {skip}"
        else:
            step = f"start its workers, or run `kraft group delete {name}` if the queue is abandoned"
        return f"{held}, for unfinished jobs: {step}"
