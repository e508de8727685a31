"""`read` asks for the next page while the application works on this one, and the application notices only the speed."""

import asyncio
import json
import os
import queue
import select
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import msgspec
import pytest

from kraft_log import AsyncClient, Client, Refused, Unavailable
from kraft_log.core.consuming.columns import COLUMNS

PAGE = 2
END = 6
WAIT_S = 30
BOTH_READS = pytest.mark.parametrize("follow", [False, True])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_GET(self):
        if "/records" in self.path:
            self.serve_page(int(parse_qs(urlsplit(self.path).query)["offset"][0]), is_listed=False)
        else:
            self.reply({"data": [], "partitions_count": 1})

    def do_POST(self):
        wanted = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if wanted["max_poll_records"] == 1:
            ends = {"partition_id": 0, "next_offset": 0, "last_stable_offset": END}
            self.reply({"partition_data_list": [ends]}, is_packed=True)
        else:
            self.serve_page(wanted["offsets"][0]["offset"], is_listed=True)

    def serve_page(self, offset, *, is_listed):
        node = self.server
        fault = node.faults[offset].pop(0) if node.faults.get(offset) else None
        node.asked.put(offset)
        records = {"first_offset": offset, "timestamps": [0] * PAGE, "keys": [None] * PAGE, "values": [None] * PAGE}
        page = {"partition_id": 0, "records": records, "next_offset": offset + PAGE, "last_stable_offset": END}
        damage = {"partition_id": 0, "error_code": 50002, "message": "damaged"}
        if fault == "silence" and select.select([self.connection], [], [], WAIT_S)[0]:
            node.cancelled.set()
        if fault in ("silence", "hang up"):
            self.close_connection = True
        elif fault == "refusal" or (fault == "damage" and not is_listed):
            self.reply(damage, status=500)
        else:
            self.reply({"partition_data_list": [damage if fault else page]} if is_listed else page, is_packed=True)

    def reply(self, document, *, status=200, is_packed=False):
        body = (msgspec.msgpack if is_packed else msgspec.json).encode(document)
        self.send_response(status)
        self.send_header("Content-Type", COLUMNS if is_packed else "application/vnd.kraft.partial+json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class ScriptedNode(ThreadingHTTPServer):
    """Serves one partition in pages. `faults` has, by offset, what happens to the next requests for that page."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.faults, self.asked, self.cancelled = {}, queue.SimpleQueue(), threading.Event()

    def next_asked(self, count):
        return [self.asked.get(timeout=WAIT_S) for _ in range(count)]


@pytest.fixture
def node():
    with ScriptedNode() as node:
        threading.Thread(target=node.serve_forever, args=(0.005,), daemon=True).start()
        yield node
        node.shutdown()


def offsets(records, count):
    return [next(records).offset for _ in range(count)]


@BOTH_READS
def test_the_next_page_is_asked_for_once_and_nothing_after_the_end(connect, node, follow):
    records = connect(node.address).read("t", follow=follow)
    assert (offsets(records, 1), node.next_asked(2)) == ([0], [0, 2])
    assert (offsets(records, 5), node.next_asked(1)) == ([1, 2, 3, 4, 5], [4])
    assert node.asked.empty()


@BOTH_READS
async def test_the_request_leaves_although_the_application_blocks_the_loop(node, follow):
    async with AsyncClient(node.address) as kraft:
        async for _ in kraft.read("t", follow=follow):
            assert node.next_asked(2) == [0, 2]
            break


@pytest.mark.sampled(2)
@BOTH_READS
@pytest.mark.parametrize("fault", ["refusal", "damage"])
def test_an_error_comes_after_the_earlier_records_and_the_read_can_go_on(connect, node, follow, fault):
    node.faults[2] = [fault] * 2
    records = connect(node.address).read("t", follow=follow)
    assert offsets(records, 2) == [0, 1]
    with pytest.raises(Refused, match="damaged"):
        next(records)
    assert offsets(records, 4) == [2, 3, 4, 5]


@pytest.mark.sampled(3)
@BOTH_READS
@pytest.mark.parametrize("fault", ["refusal", "damage", "hang up"])
def test_a_failure_that_is_over_when_the_page_is_needed_is_not_raised(connect, node, follow, fault):
    node.faults[2] = [fault]
    assert offsets(connect(node.address).read("t", follow=follow), END) == list(range(END))
    assert node.next_asked(4) == [0, 2, 2, 4]


def test_the_timeout_counts_from_when_the_page_is_needed_and_only_once(connect, node, monkeypatch):
    node.faults[2] = ["silence"]
    kraft = connect(node.address, timeout_s=WAIT_S)
    records = kraft.read("t")
    assert offsets(records, 2) == [0, 1]
    getattr(records, "_twin", records)._reader._session._requester.timeout_s = 0.2
    getattr(records, "_twin", records)._reader._session.timeout_s = 0.2
    monkeypatch.setattr("kraft_log.core.protocol.retries.WAIT_S_MIN", 0.25)  # so that one attempt uses up the timeout
    began_s = time.monotonic()
    with pytest.raises(Unavailable, match="timed out"):
        next(records)
    assert time.monotonic() - began_s > 0.15
    assert node.cancelled.wait(WAIT_S)
    assert node.next_asked(2) == [0, 2]
    assert node.asked.empty()


@BOTH_READS
def test_break_cancels_the_request_of_a_blocking_client(node, follow):
    node.faults[2], threads = ["silence"], {thread for thread in threading.enumerate() if thread.name == "kraft"}
    with Client(node.address) as kraft:
        for _ in kraft.read("t", follow=follow):
            assert node.next_asked(2) == [0, 2]
            break
        assert node.cancelled.wait(WAIT_S)
        assert {thread for thread in threading.enumerate() if thread.name == "kraft"} <= threads
        assert offsets(kraft.read("t", follow=follow), END) == list(range(END))


@BOTH_READS
async def test_break_cancels_the_request_and_the_task_of_an_async_client(node, follow):
    node.faults[2], tasks = ["silence"], asyncio.all_tasks()
    async with AsyncClient(node.address) as kraft:
        async for _ in kraft.read("t", follow=follow):
            assert node.next_asked(2) == [0, 2]
            break
        assert await asyncio.to_thread(node.cancelled.wait, WAIT_S)
        assert asyncio.all_tasks() == tasks


def test_closing_the_client_cancels_the_request_of_an_iterator_that_is_kept(connect, node):
    node.faults[2] = ["silence"]
    kraft = connect(node.address)
    records = kraft.read("t")
    assert (offsets(records, 1), node.next_asked(2)) == ([0], [0, 2])
    kraft.close()
    assert node.cancelled.wait(WAIT_S)


@BOTH_READS
async def test_a_cancellation_at_any_iteration_is_raised_and_loses_no_record(node, follow):
    async with AsyncClient(node.address) as kraft:
        records, found = kraft.read("t", follow=follow), []
        for _ in range(END // PAGE):
            # The task is cancelled as soon as the reader holds the page, while it lets the next request leave.
            waiting = asyncio.ensure_future(anext(records))
            while not waiting.done() and records._reader._page is None:  # noqa: ASYNC110 - each iteration counts
                await asyncio.sleep(0)
            if waiting.cancel():
                with pytest.raises(asyncio.CancelledError):
                    await waiting
            found += [await anext(records) if waiting.cancelled() else waiting.result(), await anext(records)]
        assert [record.offset for record in found] == list(range(END))


async def test_a_cancelled_wait_for_the_next_page_ends_its_request_and_loses_no_record(node):
    node.faults[2] = ["silence"]
    async with AsyncClient(node.address) as kraft:
        records = kraft.read("t")
        assert [(await anext(records)).offset for _ in range(2)] == [0, 1]
        assert node.next_asked(2) == [0, 2]
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(records), 0.01)
        assert await asyncio.to_thread(node.cancelled.wait, WAIT_S)
        assert [record.offset async for record in records] == [2, 3, 4, 5]


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_leaves_the_answer_to_its_parent(node):
    with Client(node.address) as kraft:
        records = kraft.read("t")
        assert (offsets(records, 1), node.next_asked(2)) == ([0], [0, 2])
        if (pid := os.fork()) == 0:
            try:
                os._exit([record.offset for record in records] != [1, 2, 3, 4, 5])
            finally:
                os._exit(2)
        assert (os.waitpid(pid, 0)[1], node.next_asked(2)) == (0, [2, 4])
        assert ([record.offset for record in records], node.next_asked(1)) == ([1, 2, 3, 4, 5], [4])
