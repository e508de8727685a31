"""The table of all kinds of workers. Each runs as a process of its own, with the jobs of `sample_jobs.py`."""

import asyncio
import contextlib
import json
import os
import shutil
import sys
from pathlib import Path

KRAFT = Path(sys.executable).with_name("kraft")
PASSWORD = "open-sesame"
COMMAND = """
job=$(cat); echo "begin $job $KRAFT_DELIVERY_COUNT" >> log
case $job$KRAFT_DELIVERY_COUNT in
    bad?) echo no address >&2; exit 65;;
    flaky1|broken?) echo "no login with $KRAFT_PASSWORD" >&2; exit 1;;
    later?) echo KRAFT_DELAY_S=3600 >&2; exit 1;;
    poison?) kill -s KILL $(cat worker); sleep 60;;
    hold?) while [ ! -e go ]; do sleep 0.02; done;;
esac
echo "done $job $KRAFT_DELIVERY_COUNT" >> log
"""
KINDS = {
    "command": ["--", "sh", "-c", COMMAND],
    "call": ["--call", "sample_jobs:blocking"],
    "async-call": ["--call", "sample_jobs:awaited"],
    "Client": "Client",
    "AsyncClient": "AsyncClient",
}
"""The last arguments of `kraft work`, or the name of a client."""
OPTIONS = {"concurrency": "-j", "time_limit_s": "--time-limit", "processes": "--processes", "jobs_max": "--max-jobs"}
OPTIONS |= {"stop_timeout_s": "--stop-timeout"}


def worker_of(queue, kind, folder, **options):
    return work(queue.name, f"127.0.0.1:{queue.api.cluster.nodes[0].http.port}", kind, folder, **options)


@contextlib.asynccontextmanager
async def work(name, servers, kind, folder, *, launcher=(), stdout=None, **options):
    """Run a worker for the topic and group `name`. The options are those of `Client.work`."""
    shutil.copy(Path(__file__).with_name("sample_jobs.py"), folder)
    if isinstance(kind, str):
        arguments = [sys.executable, "sample_jobs.py", kind, servers, name, json.dumps(options)]
    else:
        arguments = [KRAFT, "work", name, "-g", name, "-b", servers, *(["--drain"] * options.pop("drain", False))]
        arguments += ["--accept-late"] * options.pop("accept_late", False)
        arguments += [*(word for key, value in options.items() for word in (OPTIONS[key], str(value))), *kind]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    process = await asyncio.create_subprocess_exec(
        *launcher,
        *arguments,
        cwd=folder,
        env=environment | {"KRAFT_PASSWORD": PASSWORD},
        stdout=stdout,
        stderr=asyncio.subprocess.PIPE,
    )
    (folder / "worker").write_text(str(process.pid))
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def ended(process, code=0):
    """What the worker has written to its standard error, once it has ended."""
    errors = (await asyncio.wait_for(process.communicate(), 60))[1].decode()
    assert process.returncode == code, errors
    return errors


async def said(process, words):
    """Wait until the worker writes a line with these words, and return that line."""
    async with asyncio.timeout(60):
        while words not in (line := (await process.stderr.readline()).decode()):
            assert line, f"the worker has ended without saying {words!r}"
    return line


async def reasons(queue, count):
    """The reasons of the queue's dead letters by the offsets of their jobs, once there are so many."""
    await queue.described(dead_count=count)
    letters = (await queue.api("GET", f"{queue.path}/dead-letters")).body["letters"]
    return {letter["job_offset"]: letter["reason"] for letter in letters}


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


def is_running(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False
