"""Look-ups of names while a configuration is read, which is before the node has a loop.

The system's resolver has no timeout that a caller can set. So each look-up runs in a thread that can be left behind.
"""

from collections.abc import Callable
from typing import Final, TypeVar

from runtime.system.threads import start_thread

LOOKUP_TIMEOUT_S: Final = 60.0
"""How long a look-up may take.

A node waits as long for the name of one of its listeners, because it can't start without the answer.
"""

Answer = TypeVar("Answer")


def look_up(ask: Callable[[], Answer]) -> Answer:
    """Run the look-up `ask` in a thread, and return its result or raise its error.

    Raise TimeoutError if it has not ended after `LOOKUP_TIMEOUT_S`.
    """
    answers: list[Answer] = []
    errors: list[Exception] = []

    def run() -> None:
        try:
            answers.append(ask())
        except (OSError, ValueError) as error:
            errors.append(error)

    start_thread(run, "name-lookup").join(LOOKUP_TIMEOUT_S)
    if answers:
        return answers[0]
    raise errors[0] if errors else TimeoutError(f"the name server has not responded for {LOOKUP_TIMEOUT_S:g} s")
