"""The threads of a workload: writers stop first, readers later, and errors are raised in the thread that stops them."""

import random
import sys
import threading
import traceback
from collections.abc import Callable

STOP_S = 30.0


class ClientThreads:
    """Each thread has a name and random numbers of its own."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._stopping = threading.Event()
        self._has_read_all = threading.Event()
        self._threads: list[threading.Thread] = []
        self._readers: list[threading.Thread] = []
        self._errors: list[BaseException] = []

    def _begin(self, work: Callable[[str, random.Random], None], count: int) -> None:
        for index in range(count):
            seed = self._chance.randrange(2**32)
            name = f"{work.__name__.strip('_')}-{index}"
            thread = threading.Thread(target=self._run, args=(work, name, random.Random(seed)), name=name, daemon=True)
            self._threads.append(thread)
            thread.start()

    def _begin_reader(self, work: Callable[[str, random.Random], None], count: int) -> None:
        before = len(self._threads)
        self._begin(work, count)
        self._readers += self._threads[before:]
        del self._threads[before:]

    def abandon(self) -> None:
        """Stop without waiting; the threads end with the process."""
        self._stopping.set()
        self._has_read_all.set()

    def stop(self) -> None:
        self.stop_writing()
        self._has_read_all.set()
        self._join(self._readers)

    def stop_writing(self) -> None:
        """Stop the producers; readers continue."""
        self._stopping.set()
        self._join(self._threads)

    def _join(self, threads: list[threading.Thread]) -> None:
        for thread in threads:
            thread.join(STOP_S)
            assert not thread.is_alive(), (
                f"{thread.name} got no answer by its timeout (L1), and hangs at\n{_stack(thread)}"
            )
        threads.clear()
        if self._errors:
            raise self._errors[0]

    def _run(self, work: Callable[[str, random.Random], None], name: str, chance: random.Random) -> None:
        try:
            work(name, chance)
        except BaseException as error:  # noqa: BLE001 - raised by stop(), in the test's own thread
            self._errors.append(error)


def _stack(thread: threading.Thread) -> str:
    return "".join(traceback.format_stack(sys._current_frames().get(thread.ident), limit=4))
