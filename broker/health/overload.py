"""Decides from the usage of the node's `WorkQueue` whether the node is overloaded, and names the busiest client (pure).

Overload is a notice at first, because a bulk load fills any core. It becomes a warning only if clients suffer for long.
It is never reported as `requests_wait`, which would hand the leaderships over: the load would follow them (L9).
"""

import heapq
import re
from collections import defaultdict, deque
from operator import itemgetter
from typing import Final, NamedTuple

from broker.access.identity import ANONYMOUS
from broker.health.conditions import Condition, Finding
from broker.health.spell import GAP_S, WINDOW_S, Spell
from runtime.background.work_queue import CORE, Flow, QueueUsage

NOTICED_WAIT_S: Final = 0.1
NOTICE_AFTER_S: Final = 3.0
"""The node is overloaded once work has waited for `NOTICED_WAIT_S`, or was refused, for this long on end."""
LONG_WAIT_S: Final = 1.0
WARNING_AFTER_S: Final = 60.0
"""The notice becomes a warning once work has waited for `LONG_WAIT_S`, or was refused, for this long on end."""
BUSY_SHARE_MIN: Final = 0.5
"""Refusals at a core that is less busy have another cause, such as searches that wait for remote storage."""
JUDGED_WINDOWS: Final = 30
"""A client is judged by so many windows. In a single one, a garbage collection can make any request the costliest."""
KIND_SHARE_MIN: Final = 1 / 3
LOOP_SHARE_MIN: Final = 0.02
"""A client is named if it has this much of the largest kind's load, and of all the loop's CPU time.

The second share protects the only client of a node whose core is full of other work, such as replication.
"""
SOURCES_MAX: Final = 50
"""How many of each window's largest sources are kept."""
_UNSAFE: Final = re.compile(r"[^\w .:/@+=,-]", re.ASCII)
"""What is left out of a client's own name. A terminal obeys control characters, and backticks mark advice (H3)."""


class _Source(NamedTuple):
    """All requests of one kind that have these values in common. An empty field stands for any value."""

    kind: str
    user: str = ""
    client_id: str = ""
    address: str = ""
    program: str = ""


class OverloadWatch:
    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._waiting = Spell()
        self._suffering = Spell()
        self._busiest = ""
        self._awaited = CORE
        self._windows = deque[tuple[dict[_Source, float], float]](maxlen=JUDGED_WINDOWS)
        """For each window of this overload, the load of its largest sources and the loop's CPU time."""

    def on_usage(self, usage: QueueUsage, now_s: float, *, busy_share: float = 1.0) -> None:
        """Take note of what the queue has done in the last `WINDOW_S`."""
        has_refused = usage.refusals > 0 and busy_share >= BUSY_SHARE_MIN
        if has_refused or usage.wait_s_max >= NOTICED_WAIT_S:
            self._waiting.on_seen(now_s)
            self._awaited = usage.awaited
        if self._waiting.has_lasted(0, now_s):
            self._windows.append((_largest_sources(usage.cpu_s), usage.loop_cpu_s))
            self._busiest = self._describe_busiest()
        elif self._windows:
            self._windows.clear()
        if has_refused or usage.wait_s_max > LONG_WAIT_S:
            self._suffering.on_seen(now_s)

    def is_overloaded(self, now_s: float) -> bool:
        return self._waiting.has_lasted(NOTICE_AFTER_S, now_s)

    def findings(self, now_s: float) -> list[Finding]:
        if not self.is_overloaded(now_s):
            return []
        if self._suffering.has_lasted(WARNING_AFTER_S, now_s):
            condition = Condition.NODE_OVERLOADED
            effect = (
                f"for more than a minute, requests have been refused or have waited over a second for {self._awaited}"
            )
        else:
            condition = Condition.NODE_OVERLOADED_NOTICE
            effect = f"requests wait for {self._awaited}"
        advice = "set a quota, let clients send larger batches, balance the leaders, or add nodes"
        return [Finding(condition, f"node {self._node_id} is overloaded, and {effect}{self._busiest}: {advice}")]

    def _describe_busiest(self) -> str:
        """Name the kind of request with the most load, and as exactly as possible a client that has a large share."""
        loads_s = defaultdict[_Source, float](float)
        for age, (sources, _) in enumerate(reversed(self._windows)):
            for source, load_s in sources.items():
                if age * WINDOW_S <= GAP_S or source in loads_s:  # a client that has stopped is not named
                    loads_s[source] += load_s
        load_s_min = LOOP_SHARE_MIN * sum(cpu_s for _, cpu_s in self._windows)
        if not loads_s or loads_s[largest := max(loads_s, key=loads_s.__getitem__)] < load_s_min:
            return ""
        text = f"; its largest load is {largest.kind}"
        if len(self._windows) < JUDGED_WINDOWS or largest.kind.startswith("forwarded "):  # its client is a node
            return text
        load_s_min = max(load_s_min, KIND_SHARE_MIN * loads_s[largest])
        large = [source for source, load_s in loads_s.items() if source.kind == largest.kind and load_s >= load_s_min]
        client = max(large, key=lambda source: (sum(map(bool, source)), loads_s[source]))
        names = client_text(*client[1:])
        return f"{text}, {loads_s[client] / loads_s[largest]:.0%} of it from {names}" if names else text


def client_text(user: str, client_id: str, address: str, program: str) -> str:
    """Name a client in a finding, by those of its names that are not empty."""
    fields = {"user": user, "client id": client_id, "address": address, "program": program}
    return ", ".join(f'{label} "{_UNSAFE.sub("?", name)}"' for label, name in fields.items() if name)


def user_of(principal: str) -> str:
    return "" if principal == ANONYMOUS else principal.partition(":")[2]


def _largest_sources(cpu_s: dict[Flow, float]) -> dict[_Source, float]:
    """Add up the flows by what they have in common, because one application may have many addresses or client ids."""
    loads_s = defaultdict[_Source, float](float)
    for (kind, address, program, _, client_id, principal), load_s in cpu_s.items():
        user = user_of(principal)
        sources = (
            _Source(kind),
            _Source(kind, user),
            _Source(kind, user, client_id),
            _Source(kind, user, address=address),
            _Source(kind, user, client_id, program=program),
            _Source(kind, user, client_id, address, program),
        )
        for source in dict.fromkeys(sources):
            loads_s[source] += load_s
    return dict(heapq.nlargest(SOURCES_MAX, loads_s.items(), key=itemgetter(1)))
