"""Adds the use of `Slots` to the usage of the node's `WorkQueue`, by which health explains overload (L9)."""

from runtime.background.work_queue import Flow, WorkQueue


class SlotUsage:
    """Reports for one kind of slots. With `is_for_thread`, they guard a thread, which may be full on an idle loop."""

    def __init__(self, queue: WorkQueue, purpose: str, *, is_for_thread: bool) -> None:
        self._queue = queue
        self._purpose = purpose
        self._is_for_thread = is_for_thread

    def on_refused(self, flow: Flow) -> None:
        self._queue.count_refusal(flow)

    def on_waited(self, waited_s: float) -> None:
        if self._is_for_thread or self._queue.is_core_busy:
            self._queue.count_wait(f"other {self._purpose}", waited_s)
        else:  # this is no overload: the others wait for a disk, a link or a failover, which health names itself
            self._queue.on_waited(waited_s)

    def on_contended(self, flow: Flow, held_s: float, *, slots_count: int) -> None:
        """Charge a client for its share of all slots, when it frees a slot for which others wait."""
        self._queue.count_load(flow, held_s / slots_count)
