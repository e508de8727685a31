"""Runs jobs in a worker process, which starts with the first job and ends when it has had none for a while."""

import asyncio
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final, get_args

from msgspec import msgpack

from broker.event_log import logger
from broker.schemas.fair_lock import FairLock
from broker.schemas.jobs import CPU_S_MAX, LENGTH_BYTES, Conversion, Convert, Job, JobAnswer, Result
from broker.schemas.worker_memory import MEMORY_BYTES_MAX
from runtime.background.client_threads import counted_wait
from runtime.background.tasks import Tasks
from schemas.errors import Code, RegistryError
from schemas.model import Definition
from wire.errors import ErrorCode, RefusedError

IDLE_S: Final = 300.0
ANSWER_S: Final = 60.0
"""How long the node waits for a job's answer. The worker limits its own CPU time, so this only catches a hung
worker."""
ITEMS_AT_ONCE: Final = 1_000
BYTES_AT_ONCE: Final = 1024 * 1024
TOO_COSTLY: Final = f"it takes more than {CPU_S_MAX:g} s or too much memory, or is nested too deeply"
_NOT_TRIED: Final = "it was not tried, since an earlier record of its schema took too long"
_PROGRAM: Final = "import sys; sys.path.insert(0, sys.argv[1]); from broker.schemas.worker import main; main()"
_PACKAGES_FOLDER: Final = str(Path(__file__).parent.parent.parent)


class TooCostlyError(RegistryError):
    """A job has ended the worker process, because it took too much CPU time or memory, or was nested too deeply."""

    def __init__(self) -> None:
        super().__init__(Code.INVALID_SCHEMA, f"the schema cannot be checked: {TOO_COSTLY}")


class WorkerProcess:
    """Runs jobs in one child process, one at a time and fairly between users. Call its methods on the node's loop."""

    def __init__(self, name: str, tasks: Tasks, memory_bytes: int = MEMORY_BYTES_MAX) -> None:
        self.ended_count = 0
        """How often the process has died of a job that was too costly."""
        self._name = name
        self._memory_bytes = memory_bytes
        self._process: asyncio.subprocess.Process | None = None
        self._fair_lock = FairLock()
        self._tasks = tasks.child()
        self._idle: asyncio.TimerHandle | None = None

    async def run(self, job: Job[Result]) -> Result:
        """Wait for the current owner's turn, run the job in the process, and return its result.

        Raises RegistryError if the job is refused, or RefusedError if another attempt may succeed.
        """
        must_release = False
        try:
            with counted_wait(f"its process for schemas ({self._name})"):
                await self._fair_lock.acquire()
                must_release = True
            # A bug in the task stops the node, because another client's job could read the result of a broken exchange.
            work = self._exchange_and_release(job)
            running = self._tasks.start(work, f"{self._name} job", may_raise=(RegistryError, RefusedError))
            must_release = False
        finally:
            if must_release:
                self._fair_lock.release()
        # The exchange goes on if the caller is cancelled. Otherwise the next job would read this job's answer.
        outcome = await asyncio.shield(running)
        if outcome.code < 0:
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, outcome.message)
        if outcome.code:
            raise RegistryError(Code(outcome.code), outcome.message)
        result: Result = _result_decoder(type(job)).decode(outcome.result)
        return result

    async def convert(
        self,
        conversion: Conversion,
        definition: Definition,
        items: Sequence[bytes],
        *,
        is_v2: bool = False,
        bytes_max: int = sys.maxsize,
    ) -> list[bytes | str]:
        """Encode, decode or validate the items. Return for each item its bytes, or a text that says why it failed.

        Once the results are larger than `bytes_max`, the work stops and the list lacks the remaining items. It never
        stops before the first two items.
        """
        results: list[bytes | str] = []
        size_bytes = 0
        count = ITEMS_AT_ONCE
        while len(results) < len(items) and (size_bytes <= bytes_max or len(results) < 2):
            some = _first_items(items[len(results) : len(results) + count])
            try:
                converted = await self.run(Convert(conversion, definition, some, is_v2))
            except TooCostlyError:
                if len(some) == 1:
                    return [*results, TOO_COSTLY, *[_NOT_TRIED] * (len(items) - len(results) - 1)]
                count = 1  # send the items one by one, to find the item that has ended the process
                continue
            except RegistryError as error:
                return [*results, *[error.message] * (len(items) - len(results))]
            results += [outcome if isinstance(outcome, bytes) else outcome.reason for outcome in converted]
            size_bytes += sum(map(len, results[-len(converted) :]))
        return results

    async def _exchange_and_release(self, job: Job[Any]) -> JobAnswer:
        """Run the job, set the timer that stops an idle process by closing its input, and release the lock."""
        try:
            return await self._exchange(job)
        finally:
            if self._process is not None and self._process.stdin is not None:
                self._idle = asyncio.get_running_loop().call_later(IDLE_S, self._process.stdin.close)
            self._fair_lock.release()

    async def _exchange(self, job: Job[Any]) -> JobAnswer:
        """Send a job to the process, starting the process if needed, and read the answer."""
        if self._idle is not None:
            self._idle.cancel()
        data = msgpack.encode(job)
        try:
            async with asyncio.timeout(ANSWER_S):
                process = await self._start()
                assert process.stdin is not None
                assert process.stdout is not None
                process.stdin.write(len(data).to_bytes(LENGTH_BYTES) + data)
                length = int.from_bytes(await process.stdout.readexactly(LENGTH_BYTES))
                return msgpack.decode(await process.stdout.readexactly(length), type=JobAnswer)
        except (OSError, EOFError, RuntimeError) as error:  # the last: asyncio got no thread to watch the process
            status = await self._end(kills=not isinstance(error, EOFError))
            logger().warning("schema worker ended", worker=self._name, status=status, job=type(job).__name__)
            if status in (-signal.SIGPROF, -signal.SIGSEGV, -signal.SIGABRT, -signal.SIGBUS):
                self.ended_count += 1
                raise TooCostlyError from None
            reason = f"this node's process for schemas has failed ({error if status is None else status}): try again"
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, reason) from None

    async def _start(self) -> asyncio.subprocess.Process:
        if self._process is None or self._process.returncode is not None or self._is_ending(self._process):
            await self._end(kills=True)
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-c", _PROGRAM, _PACKAGES_FOLDER, str(self._memory_bytes)),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                limit=BYTES_AT_ONCE,
                process_group=0,  # Ctrl-C is for the node, which still answers its requests
            )
        return self._process

    @staticmethod
    def _is_ending(process: asyncio.subprocess.Process) -> bool:
        return process.stdin is None or process.stdin.is_closing()

    async def _end(self, *, kills: bool) -> int | None:
        """Close the process's input, kill the process if `kills`, and return its exit status. None if there is none."""
        if (process := self._process) is None:
            return None
        if kills and process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
        if process.stdin is not None:
            process.stdin.close()
        await process.communicate()
        self._process = None
        return process.returncode

    async def close(self) -> None:
        self._fair_lock.refuse_waiting()
        await self._tasks.close()
        if self._idle is not None:
            self._idle.cancel()
        await self._end(kills=True)


def _first_items(items: Sequence[bytes]) -> list[bytes]:
    """Return the items for one job: all up to and including the item that reaches `BYTES_AT_ONCE`."""
    size_bytes = 0
    for count, item in enumerate(items, 1):
        if (size_bytes := size_bytes + len(item)) >= BYTES_AT_ONCE:
            return list(items[:count])
    return list(items)


@cache
def _result_decoder(job_type: Any) -> msgpack.Decoder[Any]:
    (result_type,) = get_args(job_type.__orig_bases__[0])
    return msgpack.Decoder(result_type)
