"""Keeps requests from waiting for advertised addresses that this machine has never reached.

Behind a load balancer, such an address may swallow every attempt until its timeout. A request would then spend all its
time there, although the address that the operator has given works again.
"""

import math
import threading
import time
from typing import Final

from kraft_log.core.protocol.retries import CONNECT_S, NoAnswerError
from kraft_log.core.protocol.routes import Routes
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from kraft_log.core.runtimes.runtime import Attempt

NOT_REACHED: Final = "this machine has not reached it yet"


class Probes:
    """Asks advertised addresses a harmless question in the background, until each has answered once."""

    def __init__(self, wait_s: float) -> None:
        """`wait_s` is how long requests wait for such answers in one round, however many addresses there are."""
        self._wait_s = wait_s
        self._round_ends_s = -math.inf
        self._left_s = 0.0
        self._mutex = threading.Lock()
        self._threads: dict[str, threading.Thread] = {}
        self._problems: dict[str, str | None] = {}
        """Why each address has not answered, or None if it has."""

    def check(self, attempt: Attempt) -> None:
        """Raise NoAnswerError unless the server of this attempt has answered before, or does so very soon."""
        address = str(attempt.server)
        now_s = time.monotonic()
        if self._problems.setdefault(address, NOT_REACHED) is None:
            return
        with self._mutex:
            thread = self._threads.get(address)
            if thread is None or not thread.is_alive():
                thread = self._threads[address] = threading.Thread(target=self._ask, args=(attempt,), daemon=True)
                thread.start()
            if now_s > self._round_ends_s:
                self._round_ends_s = now_s + CONNECT_S
                self._left_s = min(self._wait_s, attempt.connect_s)
        thread.join(max(0.0, self._left_s / 2))  # the next address may be the one that answers
        self._left_s -= time.monotonic() - now_s
        if (problem := self._problems[address]) is not None:
            raise NoAnswerError(attempt.server, problem, is_sent=False)

    def _ask(self, attempt: Attempt) -> None:
        runtime = BlockingRuntime()
        try:
            run(runtime.exchange(attempt._replace(call=Routes().list_clusters())))
            self._problems[str(attempt.server)] = None
        except NoAnswerError as silence:
            self._problems[str(attempt.server)] = silence.reason
        finally:
            run(runtime.close())
