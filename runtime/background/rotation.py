"""A queue that serves its clients in rotation, so that a client with many items delays mostly itself."""

from collections import OrderedDict, deque
from collections.abc import Hashable
from typing import TypeVar

Item = TypeVar("Item")


class Rotation(OrderedDict[Hashable, deque[Item]]):
    """The waiting items of each client, oldest first. The first client is served next, and then becomes the last."""

    def add(self, client: Hashable, item: Item) -> None:
        if (waiting := self.get(client)) is None:
            waiting = self[client] = deque()
        waiting.append(item)

    def peek(self) -> Item:
        """Return the oldest item of the next client."""
        return next(iter(self.values()))[0]

    def take(self) -> Item:
        """Remove and return the oldest item of the next client."""
        client, waiting = self.popitem(last=False)
        if len(waiting) > 1:
            self[client] = waiting
        return waiting.popleft()

    def discard(self, client: Hashable, item: Item) -> None:
        """Remove the item if it still waits."""
        if item in self.get(client, ()):
            self[client].remove(item)
            if not self[client]:
                del self[client]
