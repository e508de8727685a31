"""A reader whose proxy stops forwarding, but keeps the connection open, connects again and loses no record."""

import asyncio
import contextlib
import os
import sys
from pathlib import Path

import pytest

from kraft_log import AsyncClient, Client, Unavailable
from kraft_log.core.protocol.retries import Attempts
from kraft_log.core.protocol.routes import Routes

KRAFT = Path(sys.executable).with_name("kraft")
PROGRAM = """
import asyncio, sys
from kraft_log import AsyncClient, Client

address, topic, kind = sys.argv[1:]

def follow(kraft):
    return kraft.read(topic, follow=True)

def blocking_read():
    for record in follow(Client(address)):
        print(record.text)

def blocking_consume():
    with Client(address).consume(topic, group=topic + kind) as records:
        for record in records:
            print(record.text)

async def async_read():
    async for record in follow(AsyncClient(address)):
        print(record.text)

async def async_consume():
    async with AsyncClient(address).consume(topic, group=topic + kind) as records:
        async for record in records:
            print(record.text)

asyncio.run(globals()[kind]())
"""


@pytest.mark.long
async def test_every_reader_that_follows_a_topic_outlasts_a_silent_connection(kraft_cluster, topic, proxy):
    kinds = ("blocking_read", "blocking_consume", "async_read", "async_consume")
    command = [KRAFT, "consume", topic, "-b", proxy.address, "--from-beginning", "--follow"]
    readers = {kind: [sys.executable, "-u", "-c", PROGRAM, proxy.address, topic, kind] for kind in kinds}
    readers |= {"command": command, "member": [*command, "-g", topic], "search": [*command, "--contains", "order"]}
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    async with contextlib.AsyncExitStack() as stack, AsyncClient(kraft_cluster.http_servers) as kraft:
        outputs = {}
        for kind, arguments in readers.items():
            process = await asyncio.create_subprocess_exec(*arguments, env=environment, stdout=asyncio.subprocess.PIPE)
            stack.push_async_callback(process.communicate)
            stack.callback(process.kill)
            outputs[kind] = process.stdout

        async def check_all_print(*texts):
            await kraft.send_many(topic, texts)
            async with asyncio.timeout(50):
                for kind, output in outputs.items():
                    assert [(await output.readline()).decode().strip() for _ in texts] == list(texts), kind

        await check_all_print("order 1")
        proxy.fall_silent()
        await check_all_print("order 2", "order 3")
        await check_all_print("order 4")


@pytest.mark.parametrize("end", [{"timeout": 3_600_000}, {"max_records": 3}])
def test_a_stream_of_the_api_is_given_up_soon_after_a_missed_heartbeat(end):
    call = Routes().stream_records("orders", offset="earliest", **end)
    assert 15 < Attempts(call, {}, servers_count=1, timeout_s=60, now_s=0).answer_s(0) <= 20


@pytest.mark.parametrize(("offset", "is_repeated"), [(None, False), ("latest", False), ("0", True)])
def test_a_stream_of_the_api_is_repeated_only_if_that_skips_no_record(kraft_client, topic, proxy, offset, is_repeated):
    kraft_client.send(topic, "order 1")
    proxy.losses.append("records:stream")
    with Client(proxy.address) as kraft:
        if is_repeated:
            assert b"order 1" in kraft.api.stream_records(topic, offset=offset, timeout=0)
        else:
            with pytest.raises(Unavailable, match="no response"):
                kraft.api.stream_records(topic, offset=offset, timeout=0)
