"""Logs why each rebalance begins and which members expire, so that an operator can explain a stalled group.

Clients decide how often that happens. So each group gets `GROUP_LINES_MAX` lines for each event in `PERIOD_S`, and all
groups together `LINES_MAX`. When the period ends, one more line says how many lines were left out.
"""

import asyncio
from collections import Counter
from typing import Final

from broker.event_log import logger
from broker.groups.group import GroupNote

PERIOD_S: Final = 60.0
GROUP_LINES_MAX: Final = 10
LINES_MAX: Final = 300
GROUPS_NAMED_MAX: Final = 5
SHOWN_MAX: Final = 255
"""How many characters of a client's text a line shows."""


class RebalanceLog:
    """Writes the notes of all groups that one broker coordinates to the node's log."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._written: Counter[tuple[str, bool]] = Counter()
        self._written_count = self._left_out_count = 0
        self._left_out: Counter[str] = Counter()
        """The lines that were left out, for at most `LINES_MAX` groups."""

    def write(self, note: GroupNote) -> None:
        if not self._written:
            self._loop.call_later(PERIOD_S, self.end_period)
        group = note.group_id[:SHOWN_MAX]
        if self._written_count >= LINES_MAX or self._written[group, note.is_expiry] >= GROUP_LINES_MAX:
            self._left_out_count += 1
            if group in self._left_out or len(self._left_out) < LINES_MAX:
                self._left_out[group] += 1
            return
        self._written_count += 1
        self._written[group, note.is_expiry] += 1
        texts = {"group": group, "reason": str(note.reason), "client_reason": note.client_reason}
        if (member := note.member) is not None:
            texts |= {"member_id": member.member_id, "instance_id": member.instance_id}
            texts |= {"client_id": member.client_id, "host": member.client_host.removeprefix("/")}
        fields = {name: text[:SHOWN_MAX] for name, text in texts.items() if text}
        if note.is_expiry:
            logger().warning("member expired", **fields)
        else:
            logger().info("rebalance began", **fields)

    def end_period(self) -> None:
        """Log how many lines were left out, and reset the limits."""
        if self._left_out_count:
            groups = dict(self._left_out.most_common(GROUPS_NAMED_MAX))
            logger().warning("group events left out", count=self._left_out_count, groups=groups)
        self._written_count = self._left_out_count = 0
        self._written.clear()
        self._left_out.clear()
