"""An application whose jobs do what their value says, as `COMMAND` in `workers.py` does too.

As a program, it runs the worker of a client, and treats signals as `kraft work` does.
"""

import asyncio
import json
import os
import signal
import sys
import threading
import time
from pathlib import Path

import kraft_log


def note(event, job):
    with Path("log").open("a") as log:
        log.write(f"{event} {job.text} {job.delivery_count}\n")


def begin(job):
    note("begin", job)
    if job.text == "bad":
        raise kraft_log.Reject("no address")
    if job.text == "broken" or (job.text, job.delivery_count) == ("flaky", 1):
        raise OSError(f"no login with {os.environ['KRAFT_PASSWORD']}")
    if job.text == "later":
        raise kraft_log.Retry(delay_s=3600)
    if job.text == "poison":
        os.kill(int(Path("worker").read_text()), signal.SIGKILL)


def must_wait(job):
    return job.text in ("hold", "poison") and not Path("go").exists()


def blocking(job):
    begin(job)
    while must_wait(job):
        if job.is_cancelled:
            raise InterruptedError
        time.sleep(0.02)  # sleeps: the test only creates a file
    note("done", job)


async def awaited(job):
    begin(job)
    while must_wait(job):  # noqa: ASYNC110 - the test only creates a file
        await asyncio.sleep(0.02)
    note("done", job)


def stop_at_signals(cancel):
    stop = threading.Event()

    def on_signal(*_):
        if stop.is_set():
            cancel()
        stop.set()
        os.write(2, b"waiting for the running jobs\n")

    signal.signal(signal.SIGTERM, on_signal)
    return stop


async def work_async(servers, name, options):
    await asyncio.to_thread(int)  # a second thread, which may get a signal
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    stop = stop_at_signals(lambda: loop.call_soon_threadsafe(task.cancel))
    async with kraft_log.AsyncClient(servers, timeout_s=120) as kraft:
        try:
            await kraft.work(name, awaited, group=name, stop=stop, **options)
        except asyncio.CancelledError:
            return 130


def main(kind, servers, name, options):
    if kind == "AsyncClient":
        return asyncio.run(work_async(servers, name, json.loads(options)))
    with kraft_log.Client(servers, timeout_s=120) as kraft:
        kraft.work(name, blocking, group=name, stop=stop_at_signals(sys.exit), **json.loads(options))
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
