"""The handler that runs a command for each job: gives it the record, and turns its exit code into a verdict.

Invariant (Q7): a job that has not succeeded gets its verdict only when all its processes have ended.
"""

import math
import os
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import BinaryIO, Final

from cli.jobs.error_output import DELAY_PREFIX, ErrorOutput
from cli.jobs.guarded_processes import GuardedProcess, exit_text
from cli.jobs.worker_pool import WorkerPool
from cli.records.outputs.record_format import json_headers
from cli.terminal.rendering import json_text
from kraft_log.core.logs import log
from kraft_log.core.queues.handlers import ACCEPT, GIVE_BACK, JobOutcome, fate_after_failure, job_name
from kraft_log.core.queues.worker import WATCH_S
from kraft_log.errors import DELAY_S_MAX
from kraft_log.records import Job
from runtime.system.linux_calls import memfd_create

REJECT_CODE: Final = 65
"""The exit code with which a command rejects its job. It is EX_DATAERR of sysexits.h."""
TERMINATED_CODES: Final = (-signal.SIGTERM, 128 + signal.SIGTERM, -signal.SIGHUP, 128 + signal.SIGHUP)
"""How a command ends of SIGTERM or SIGHUP: by the signal itself, or with the exit code of shells and Java."""
VARIABLE_BYTES_MAX: Final = 120 * 1024
"""A longer environment variable is left out, because Linux starts no process that has a variable of 128 KiB."""


@dataclass(slots=True)
class _Execution:
    """What the thread of a job shares with the thread that interrupts the job."""

    process: GuardedProcess | None = None
    is_interrupted: bool = False


class CommandHandler:
    """Runs the command once for each job, and waits for it in a thread."""

    def __init__(self, pool: WorkerPool, arguments: Sequence[str]) -> None:
        self._pool = pool
        self._processes = pool.processes
        self._arguments = arguments

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], object]:
        """Begin the job, and return a function that ends its processes."""
        execution = _Execution()

        def run() -> None:
            try:
                verdict = self._run(job, execution)
            except Exception as error:  # noqa: BLE001 - the main thread raises it
                # The delivery counts, because the record may be the cause, and would then stop every worker for ever.
                self._pool.fail(error)
                verdict = JobOutcome("release", f"the worker could not run the command: {error}", 0)
            on_end(verdict)

        def interrupt() -> None:
            execution.is_interrupted = True
            if execution.process is not None:
                try:
                    threading.Thread(target=self._processes.end, args=(execution.process,), daemon=True).start()
                except RuntimeError:  # no thread can be started, and the caller has no time for the grace period
                    self._processes.end(execution.process, at_once=True)

        threading.Thread(target=run, daemon=True).start()
        return interrupt

    def flush(self) -> None:
        """Do nothing, because `start` has begun each job."""

    def _run(self, job: Job, execution: _Execution) -> JobOutcome:
        with _input_file() as value:
            value.write(job.value or b"")
            value.seek(0)
            process = self._processes.start(self._arguments, _environment(job), stdin=value, stderr=subprocess.PIPE)
        if process is None:
            return GIVE_BACK
        execution.process = process
        has_succeeded = False
        try:
            assert process.popen.stderr is not None
            errors = ErrorOutput(process.popen.stderr)
            if execution.is_interrupted:
                self._processes.end(process)
            code = process.wait()
            last_line, delay = errors.conclude()
            # A command may answer SIGTERM with the exit code 0, although it has not done its job.
            if execution.is_interrupted:
                return JobOutcome("release", "its command was ended")
            has_succeeded = code == 0
        finally:
            if not has_succeeded:
                self._processes.end(process)  # its children would otherwise run beside the job's next delivery
            self._processes.forget(process)
        return ACCEPT if has_succeeded else self._verdict_on_failure(job, code, last_line, delay)

    def _verdict_on_failure(self, job: Job, code: int, last_line: str, delay: str | None) -> JobOutcome:
        # A service manager such as systemd sends SIGTERM to the worker and its commands at once. The worker may notice
        # its own signal a moment later.
        if code in TERMINATED_CODES and self._pool.has_signal.wait(2 * WATCH_S):
            log.warning("%s: %s while the worker stops, it is returned to the queue", job_name(job), exit_text(code))
            return GIVE_BACK
        reason = f"{exit_text(code)}: {last_line}" if last_line else exit_text(code)
        fate = "given up" if code == REJECT_CODE else fate_after_failure(job)
        log.warning("%s: %s, %s", job_name(job), exit_text(code), fate)
        if code == REJECT_CODE:
            return JobOutcome("reject", reason)
        # A signal may mean that the job has used up the memory, which the other jobs need too.
        is_killed = code < 0 or code - 128 in signal.valid_signals()
        return JobOutcome("release", reason, _delay_ms(job, delay), is_ordinary_failure=not is_killed)


def _delay_ms(job: Job, text: str | None) -> int | None:
    """Return the delay that a command has named in seconds, or None if the group's delay applies."""
    if text is None:
        return None
    try:
        delay_s = float(text)
    except ValueError:
        delay_s = math.nan
    named = f"{job_name(job)}: {DELAY_PREFIX.decode()}{text[:40]}"
    if not delay_s >= 0:
        log.warning("%s is not a number of seconds, so the group's delay applies", named)
        return None
    if delay_s > DELAY_S_MAX:
        log.warning("%s is too long, so the job waits for %d s", named, DELAY_S_MAX)
    return round(min(delay_s, DELAY_S_MAX) * 1000)


def _input_file() -> BinaryIO:
    """Return a nameless file for a job's value. A pipe would block the worker if the command did not read it."""
    try:
        return os.fdopen(memfd_create("job"), "w+b")  # in memory, so it needs no folder that we may write
    except OSError:  # macOS lacks the call
        return tempfile.TemporaryFile()


def _environment(job: Job) -> dict[bytes, bytes]:
    headers = [(header.name, header.value) for header in job.all_headers]
    variables = {
        b"KRAFT_TOPIC": job.topic.encode(),
        b"KRAFT_PARTITION": b"%d" % job.partition,
        b"KRAFT_OFFSET": b"%d" % job.offset,
        b"KRAFT_TIMESTAMP": b"%d" % job.timestamp,
        b"KRAFT_DELIVERY_COUNT": b"%d" % job.delivery_count,
        b"KRAFT_KEY": job.key,
        b"KRAFT_HEADERS": json_text(json_headers(headers)).encode(),
    }
    inherited = {name: value for name, value in os.environb.items() if name not in variables}
    return inherited | {
        name: value
        for name, value in variables.items()
        if value is not None and len(value) <= VARIABLE_BYTES_MAX and b"\0" not in value
    }
