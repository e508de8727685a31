"""The yardstick for small HTTP requests: an aiohttp handler that decodes JSON, makes one `write` and answers JSON.

`python -m scripts.bench.bare_http FILE` takes single records on a free port, which it prints.
"""

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from aiohttp import web

from scripts.bench.nodes import Node


@contextmanager
def bare_server(directory: Path) -> Iterator[Node]:
    """Run the server in a process of its own."""
    command = [sys.executable, "-m", "scripts.bench.bare_http", str(directory / "bare.log")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield Node(0, process.pid, int(process.stdout.readline()), directory)
        finally:
            process.kill()


async def serve(target: str) -> None:
    file = os.open(target, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    offset = -1

    async def post(request: web.Request) -> web.Response:
        nonlocal offset
        record = await request.json()
        os.write(file, record["value"]["data"].encode())
        offset += 1
        return web.json_response({"partition_id": record["partition_id"], "offset": offset})

    app = web.Application()
    app.router.add_post("/v3/clusters/{cluster}/topics/{topic}/records", post)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    listening = socket.create_server(("127.0.0.1", 0))
    await web.SockSite(runner, listening).start()
    print(listening.getsockname()[1], flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1]))
