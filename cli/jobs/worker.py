"""The loop of `kraft work`. The main thread acquires jobs for the free slots, and each job runs in its own thread.

Invariants: a command starts only after its job's lock was renewed, because only a renewed lock survives a change of the
partition's leader. A command is ended when its lock is lost. A job is released only when all its processes have ended.
A job at its last delivery runs alone, so that a job which kills the worker does not take another job with it.
"""

import contextlib
import os
import signal
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from queue import Empty, SimpleQueue
from typing import Final

from cli.client.http_client import HttpClient
from cli.jobs.commands import Command, Commands
from cli.jobs.job_lock import SLOW_ANSWER_S, JobLock, LockLostError, Verdict
from cli.records.record_format import ConsumedRecord, parse_records
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation
from cli.terminal.rendering import count
from kraft_log.api_types import AcknowledgeRequest, AcquiredRecord, AcquiredRecords, AcquireRequest

SLOTS_MAX: Final = 256
REJECT_CODE: Final = 65
"""The exit code with which a command rejects its job. It is EX_DATAERR of sysexits.h."""
WAIT_MS: Final = 10_000
DRAIN_WAIT_MS: Final = 250
PAUSE_S: Final = 0.2
ASK_AGAIN_S: Final = 0.5
"""How long a busy worker stops asking for jobs when a job at its last delivery is waiting.

Such a job must run alone, and another worker may take it during the pause. The pause doubles until this worker is idle,
so that jobs of other partitions can't keep the worker busy for ever.
"""
SIGNAL_S: Final = 0.25
"""The longest that the main thread waits for an event, and so the longest delay before it handles a signal.

A signal that reaches another thread, or that comes just before a wait, is handled only when the main thread wakes.
"""
QUIET_S: Final = 5.0
"""The worker reports that the cluster is unavailable only when that has lasted this long."""
LAST_VERDICTS_S: Final = 30.0
"""How long a worker that is stopping keeps trying to store a job's verdict."""


class Worker:
    def __init__(
        self,
        invocation: Invocation,
        client: HttpClient,
        group_id: str,
        topics: list[str],
        arguments: Sequence[str],
        *,
        slots: int,
    ) -> None:
        self._invocation = invocation
        self._client = client
        client.user_agent = f"kraft work (pid {os.getpid()} on {socket.gethostname()})"  # its name in the console
        self._group_id = group_id
        self._topics = topics
        self._slots = slots
        self._commands = Commands(arguments)
        self._running_count = 0
        self._has_begun = False
        """Whether the cluster has answered a request for jobs."""
        self._events: SimpleQueue[bool] = SimpleQueue()
        """Events that wake the main thread: True when a job has ended, and False when a signal has arrived."""
        self._spare_clients: SimpleQueue[HttpClient] = SimpleQueue()
        self._servers = list(client.servers)
        self._signals: list[int] = []
        self._failure: BaseException | None = None
        self._stopped_s: float | None = None
        self._away_since_s: float | None = None
        self._has_reported_absence = False

    def run(self, *, drains: bool) -> None:
        """Run jobs until a signal or a failure, and then wait for the jobs that are still running.

        With `drains`, also stop when the group has no unfinished job in the worker's topics.
        """
        usual = {number: signal.signal(number, self._on_signal) for number in (signal.SIGTERM, signal.SIGINT)}
        try:
            self._acquire_all(drains=drains)
        finally:
            self._stop()
            self._finish()
            for number, handler in usual.items():
                signal.signal(number, handler)
        if self._failure is not None:
            raise self._failure
        if signal.SIGINT in self._signals or len(self._signals) > 1:
            raise KeyboardInterrupt

    def _on_signal(self, number: int, _: object) -> None:
        self._signals.append(number)
        self._stop()
        self._events.put(False)  # noqa: FBT003 - see `_events`

    def _stop(self) -> None:
        self._stopped_s = self._stopped_s or time.monotonic()
        self._client.stop_waiting()

    def _finish(self) -> None:
        self._count_ended()
        if self._running_count and self._signals:
            jobs = count(self._running_count, "running job")
            self._invocation.notice(f"kraft: waiting for {jobs}; another signal ends them")
        while self._running_count:
            if len(self._signals) > 1:
                self._report_survivors(self._commands.abort())
            self._count_ended(wait_s=SIGNAL_S)
        self._commands.close()
        while not self._spare_clients.empty():
            self._spare_clients.get().close()

    # ---- the main thread

    def _acquire_all(self, *, drains: bool) -> None:
        must_be_alone, pause_s, due_s = False, ASK_AGAIN_S, 0.0
        while self._stopped_s is None:
            self._count_ended()
            if self._running_count >= (1 if must_be_alone else self._slots):
                self._count_ended(wait_s=SIGNAL_S)
                continue
            if not self._running_count:
                pause_s, due_s = ASK_AGAIN_S, 0.0
            elif (left_s := due_s - time.monotonic()) > 0:
                self._count_ended(wait_s=left_s)
                continue
            # The first request may create the group. It does not wait, so that advice on the settings comes at once.
            answer = self._acquire(0 if not self._has_begun else DRAIN_WAIT_MS if drains else WAIT_MS)
            records = [] if answer is None else answer["records"]
            for record in records:
                self._running_count += 1
                threading.Thread(target=self._work, args=(record, answer and (answer["lock_ms"] or 0) / 1000)).start()
            if answer is not None and not self._has_begun:
                self._has_begun = True
                self._advise()
            if answer is not None and answer["last_delivery_waits"]:
                pause_s, due_s = 2 * pause_s, time.monotonic() + pause_s
            must_be_alone = any(record["is_last_delivery"] for record in records)
            self._count_ended()
            if drains and answer is not None and not records and not self._running_count and self._is_drained():
                return

    def _advise(self) -> None:
        """Warn of group settings that may surprise the user, such as a missing topic for dead letters."""
        try:
            settings = self._client.api.using(retry=False).get_share_group(self._group_id)["settings"]
        except Failure:
            return  # the jobs matter more, and the next request for them meets the same failure if it lasts
        letters_topic = settings["errors.deadletterqueue.topic.name"]
        if letters_topic in self._topics:
            self._invocation.notice(
                f"kraft: {letters_topic} has this group's own dead letters, so a job of it that the group gives up is "
                "dropped. To run the original jobs again, use kraft group retry."
            )
        elif not letters_topic:
            self._invocation.notice(
                "kraft: the group has no dead letters, so a job that it gives up is dropped. To keep such jobs, name a "
                "topic in errors.deadletterqueue.topic.name with kraft group config."
            )
        if self._slots > 1 and settings["share.delivery.count.limit"] == "1":
            self._invocation.notice(
                f"kraft: -j {self._slots} runs one job at a time: with share.delivery.count.limit=1 every job is a "
                "last delivery, which runs alone. Start more workers, or raise the limit with kraft group config."
            )

    def _count_ended(self, *, wait_s: float = 0.0) -> None:
        """Subtract the jobs that have ended from the running count.

        Wait up to `wait_s` for the first event, but no longer than SIGNAL_S.
        """
        with contextlib.suppress(Empty):
            self._running_count -= self._events.get(timeout=min(wait_s, SIGNAL_S))
            while True:
                self._running_count -= self._events.get_nowait()

    def _acquire(self, wait_ms: int) -> AcquiredRecords | None:
        request: AcquireRequest = {
            "topics": self._topics,
            "max_records": self._slots - self._running_count,
            "timeout": wait_ms,
            "is_busy": self._running_count > 0,
        }
        with self._patiently():
            self._client.timeout_s = SLOW_ANSWER_S
            return self._client.api.using(retry=False).acquire_share_group_records(self._group_id, request)
        return None

    def _is_drained(self) -> bool:
        with self._patiently():
            partitions = self._client.api.get_share_group(self._group_id)["partitions"]
            own = [one for one in partitions if one["topic_name"] in self._topics]
            return {*self._topics} == {one["topic_name"] for one in own} and all(one["lag"] == 0 for one in own)
        return False

    @contextlib.contextmanager
    def _patiently(self) -> Iterator[None]:
        """Swallow a failure of the block that means the cluster is unavailable, then pause and change the server.

        The failure is raised once the cluster has been unavailable for `--timeout`. While the worker is stopping, every
        Failure is swallowed.
        """
        began_s = time.monotonic()
        try:
            yield
        except Failure as failure:
            if self._stopped_s is not None:
                return
            if failure.exit_code is not ExitCode.UNAVAILABLE:
                raise
            self._away_since_s = self._away_since_s or max(began_s, time.monotonic() - PAUSE_S)
            away_s = time.monotonic() - self._away_since_s
            if away_s >= (self._invocation.timeout_s or float("inf")):
                raise
            if away_s >= QUIET_S and not self._has_reported_absence:
                self._has_reported_absence = True
                self._invocation.notice(f"kraft: {failure.message}; still trying")
            self._client.next_server()
            time.sleep(getattr(failure, "retry_after_s", None) or PAUSE_S)
        else:
            self._away_since_s, self._has_reported_absence = None, False
            self._servers = list(self._client.servers)

    # ---- the thread of a job

    def _work(self, document: AcquiredRecord, lock_s: float) -> None:
        topic, partition, delivery_count = document["topic_name"], document["partition_id"], document["delivery_count"]
        name = f"{topic}-{partition} offset {document['offset']}, delivery {delivery_count}"
        lock = JobLock(self._group_id, document["receipt"], lock_s)
        try:
            with self._spare_client() as client:
                if lock.send(client, "renew", self._is_overdue):
                    record = parse_records(topic, partition, [document]).record(0)
                    self._report(name, self._run(client, lock, record, delivery_count), document)
        except LockLostError as lost:
            self._invocation.notice(f"kraft: {name}: {lost}")
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            self._failure = self._failure or error
            self._stop()
        finally:
            self._events.put(True)  # noqa: FBT003 - see `_events`

    def _run(self, client: HttpClient, lock: JobLock, record: ConsumedRecord, delivery_count: int) -> int:
        """Run the job's command, send the verdict and return the exit code.

        Raise LockLostError if the lock was lost, and OSError if the command could not be started.
        """
        try:
            command = self._commands.start(record, delivery_count)
        except OSError:
            lock.send(client, "release", lambda: True, {"delay_ms": 0})
            raise
        if command is None:
            return self._send_verdict(client, lock, -signal.SIGKILL.value, "")
        try:
            return self._send_verdict(client, lock, *self._await_exit(lock, command))
        except LockLostError:
            self._end(command)  # also after exit code 0: the job was not accepted, so it will run again
            raise
        finally:
            self._commands.forget(command)

    def _await_exit(self, lock: JobLock, command: Command) -> tuple[int, str]:
        """Renew the lock while the command runs, and return its exit code and the last line of its standard error.

        Raise LockLostError if the lock was lost meanwhile.
        """
        has_ended, losses = threading.Event(), list[LockLostError]()
        threading.Thread(target=self._keep, args=(lock, command, has_ended, losses), daemon=True).start()
        code = self._commands.wait(command)
        last_line = command.errors.last_line()
        if code:
            # End the command's children while the lock is still renewed, or they would run beside the next delivery.
            self._end(command)
        has_ended.set()
        if losses:
            raise LockLostError(f"its command was ended: {losses[0]}")
        return code, last_line

    def _send_verdict(self, client: HttpClient, lock: JobLock, code: int, last_line: str) -> int:
        """Send the verdict that the exit code stands for, and return the code.

        Raise LockLostError if the cluster does not confirm the verdict.
        """
        verdict: Verdict = "accept" if code == 0 else "reject" if code == REJECT_CODE else "release"
        ended_s = time.monotonic()
        more: AcknowledgeRequest = (
            {"reason": f"{_exit_text(code)}: {last_line}" if last_line else _exit_text(code)} if code else {}
        )
        if not lock.send(client, verdict, lambda: self._is_overdue(ended_s), more):
            raise LockLostError(f"the cluster has not confirmed the {verdict}")
        return code

    def _keep(self, lock: JobLock, command: Command, has_ended: threading.Event, losses: list[LockLostError]) -> None:
        try:
            with self._spare_client() as client:
                lock.keep(client, has_ended)
        except LockLostError as lost:
            if not has_ended.is_set():
                losses.append(lost)
                self._end(command)

    def _end(self, command: Command) -> None:
        self._report_survivors(self._commands.end(command))

    def _report_survivors(self, pids: Sequence[int]) -> None:
        if pids:
            listed = " ".join(map(str, pids))
            self._invocation.notice(f"kraft: these processes of a job could not be killed, and may go on: {listed}")

    def _is_overdue(self, since_s: float = 0.0) -> bool:
        """Return whether a stopping worker should give up a request: after a second signal, or after LAST_VERDICTS_S.

        That time counts from the stop or from `since_s`, whichever is later.
        """
        if self._stopped_s is None:
            return False
        return len(self._signals) > 1 or time.monotonic() - max(since_s, self._stopped_s) > LAST_VERDICTS_S

    def _report(self, name: str, code: int, document: AcquiredRecord) -> None:
        if code:
            how = _exit_text(code)
            is_given_up = code == REJECT_CODE or document["is_last_delivery"]
            self._invocation.notice(f"kraft: {name}: {how}, {'given up' if is_given_up else 'it will run again'}")

    @contextlib.contextmanager
    def _spare_client(self) -> Iterator[HttpClient]:
        try:
            client = self._spare_clients.get_nowait()
        except Empty:
            client = HttpClient(self._servers)
            client.user_agent = self._client.user_agent
        try:
            yield client
        finally:
            self._spare_clients.put(client)


def _exit_text(code: int) -> str:
    return f"exit code {code}" if code > 0 else signal.strsignal(-code) or f"signal {-code}"
