"""Does the duties of a container's first process for `kraft work`.

The kernel makes that process the parent of every process that a job leaves behind, and each of them stays a zombie
until it is reaped. The worker itself can't do that, because it would also take the exit codes of its own children.
"""

import os
import signal
from typing import NoReturn

from kraft_log.core.hosting.process import STOP_SIGNALS


def fork_if_first_process() -> None:
    """If this process has the pid 1, return in a child, while this process reaps orphans. No thread may run yet."""
    if os.getpid() != 1:
        return
    # The signals are blocked before the fork, because the kernel drops a signal for which the pid 1 is not prepared.
    awaited = {signal.SIGCHLD, *STOP_SIGNALS}
    former_mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    if worker_pid := os.fork():
        _supervise(worker_pid, awaited)
    signal.pthread_sigmask(signal.SIG_SETMASK, former_mask)


def _supervise(worker_pid: int, awaited: set[signal.Signals]) -> NoReturn:
    """Pass signals on to the worker and reap all children, until the worker ends. Then exit with its exit code."""
    while True:
        if (number := signal.sigwait(awaited)) != signal.SIGCHLD:
            os.kill(worker_pid, number)
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == worker_pid:
                code = os.waitstatus_to_exitcode(ended[1])
                os._exit(code if code >= 0 else 128 - code)
