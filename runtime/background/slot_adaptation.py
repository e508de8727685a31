"""Adapts the number of `Slots` to the load, so that slots which only protect the cores never leave them idle (L9)."""

from typing import Final

from runtime.background.slots import Slots

STUCK_S: Final = 5.0
"""After this long, a request continues without its slot. A batch of `atomic` needs about a second."""
GROWTH_MAX: Final = 8
"""How many times their usual number the slots may become."""


def adapt_slots(slots: Slots, *, has_spare_cpu: bool) -> None:
    """Double the slots if requests wait although no core is full, and otherwise return towards the usual number.

    The holders then only wait, such as for a far node, an offline partition or a slow client. A holder that is stuck
    makes way on a busy node too.
    """
    slots.forget_holders(held_s_min=STUCK_S)
    count = slots.count
    if has_spare_cpu and slots.has_waiters:
        count = min(2 * count, GROWTH_MAX * slots.usual_count)
    elif not has_spare_cpu or 2 * slots.held_count < count:
        count = max(count // 2, slots.usual_count)
    slots.resize(count)
