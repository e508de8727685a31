"""Decides from the usage of the node's `WorkQueue` whether the node is overloaded, and names the busiest client (pure).

Overload is a notice at first, because a bulk load fills any core. It becomes a warning only if clients suffer for long.
It is never reported as `requests_wait`, which would hand the leaderships over: the load would follow them (L9).
"""

import re
from collections import defaultdict
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.health.spell import Spell
from runtime.background.work_queue import CORE, Flow, QueueUsage

NOTICED_WAIT_S: Final = 0.1
NOTICE_AFTER_S: Final = 3.0
"""The node is overloaded once work has waited for `NOTICED_WAIT_S`, or was refused, for this long on end."""
LONG_WAIT_S: Final = 1.0
WARNING_AFTER_S: Final = 60.0
"""The notice becomes a warning once work has waited for `LONG_WAIT_S`, or was refused, for this long on end."""
BUSY_SHARE_MIN: Final = 0.5
"""Refusals at a core that is less busy have another cause, such as searches that wait for remote storage."""
_UNSAFE: Final = re.compile(r"[^\w .:/@+-]", re.ASCII)
"""What is left out of a client's own name. A terminal obeys control characters, and backticks mark advice (H3)."""


class OverloadWatch:
    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._waiting, self._suffering = Spell(), Spell()
        self._busiest, self._awaited = "", CORE

    def on_usage(self, usage: QueueUsage, now_s: float, *, busy_share: float = 1.0) -> None:
        """Take note of what the queue has done in the last `WINDOW_S`."""
        has_refused = usage.refusals > 0 and busy_share >= BUSY_SHARE_MIN
        if has_refused or usage.wait_s_max >= NOTICED_WAIT_S:
            self._waiting.on_seen(now_s)
            self._awaited = usage.awaited
            self._busiest = _describe_busiest(usage.cpu_s) or self._busiest
        if has_refused or usage.wait_s_max > LONG_WAIT_S:
            self._suffering.on_seen(now_s)

    def is_overloaded(self, now_s: float) -> bool:
        return self._waiting.has_lasted(NOTICE_AFTER_S, now_s)

    def findings(self, now_s: float) -> list[Finding]:
        if not self.is_overloaded(now_s):
            return []
        if self._suffering.has_lasted(WARNING_AFTER_S, now_s):
            condition = Condition.NODE_OVERLOADED
            effect = "requests have been refused or have waited for over a second, for more than a minute"
        else:
            condition, effect = Condition.NODE_OVERLOADED_NOTICE, f"requests wait for {self._awaited}"
        advice = "set a quota, let clients send larger batches, balance the leaders, or add nodes"
        return [Finding(condition, f"node {self._node_id} is overloaded, and {effect}{self._busiest}: {advice}")]


def _describe_busiest(cpu_s: dict[Flow, float]) -> str:
    """Name the kind of request that has used the most CPU time, and the client that has used the most of that."""
    by_kind = defaultdict[str, float](float)
    for flow, used_s in cpu_s.items():
        by_kind[flow.kind] += used_s
    if not by_kind:
        return ""
    kind = max(by_kind, key=by_kind.__getitem__)
    flows = [flow for flow in cpu_s if flow.kind == kind]
    busiest = max(flows, key=cpu_s.__getitem__)
    program = f" ({_UNSAFE.sub('?', busiest.program)})" if busiest.program else ""
    client = f"from {busiest.address}{program}" if busiest.address else ""
    if len(flows) > 1:
        client = f"from {len(flows):,} clients, most of all {client}"
    return f"; its largest load is {kind} {client}".rstrip()
