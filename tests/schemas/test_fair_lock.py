"""One user's costly schemas do not stall the others."""

import asyncio
import os
import signal

import pytest

from broker.access.identity import ANONYMOUS, Identity
from broker.schemas import fair_lock
from broker.schemas.fair_lock import COSTLY_WAITING_MAX, FairLock, Owner, user_of, working_for
from tests.schemas.examples import ORDER, record, text_of
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")


class Worker:
    """Does jobs in turns, on a clock that only the jobs move."""

    def __init__(self):
        self.now_s, self.done = 0.0, []
        self.fair_lock = FairLock(lambda: self.now_s)

    async def run(self, owner, *jobs_s):
        """One request, which sends its jobs one after the other. Returns the code of its refusal."""
        with working_for(owner):
            for job_s in jobs_s:
                try:
                    await self.fair_lock.acquire()
                except RefusedError as refused:
                    return refused.code
                await asyncio.sleep(0)
                self.now_s += job_s
                self.done.append(owner.user + "!" * owner.is_urgent)
                self.fair_lock.release()
                await asyncio.sleep(0)
        return None


async def test_a_request_of_many_cheap_jobs_waits_for_one_costly_job():
    worker = Worker()
    await asyncio.gather(*(worker.run(Owner("eve"), 3) for _ in range(5)), worker.run(Owner("bob"), *[0.001] * 50))
    assert worker.done == ["eve", *["bob"] * 50, *["eve"] * 4]


async def test_a_user_saves_no_time_by_pausing():
    worker = Worker()
    await worker.run(Owner("eve"), 0.1)
    await worker.run(Owner("bob"), *[0.1] * 100)
    await asyncio.gather(*(worker.run(Owner(user), 0.1) for user in ["eve"] * 20 + ["bob"]))
    assert "bob" in worker.done[101:104]


async def test_only_the_user_with_too_many_jobs_is_refused_and_at_once(monkeypatch):
    monkeypatch.setattr(fair_lock, "WAITING_MAX", 30)
    worker = Worker()
    requests = [*(worker.run(Owner("eve"), 1) for _ in range(40)), *(worker.run(Owner("bob"), 0) for _ in range(30))]
    served = 2 + COSTLY_WAITING_MAX
    refused = [ErrorCode.THROTTLING_QUOTA_EXCEEDED] * (40 - served)
    assert await asyncio.gather(*requests) == [*[None] * served, *refused, *[None] * 30]


async def test_a_job_for_which_others_wait_goes_first():
    worker = Worker()
    await asyncio.gather(*(worker.run(Owner("eve", is_urgent=at == 3), 0) for at in range(4)))
    assert worker.done == ["eve", "eve!", "eve", "eve"]


@pytest.mark.parametrize("holds_lock", [False, True])
async def test_a_cancelled_job_does_not_keep_the_lock(holds_lock):
    worker = Worker()
    await worker.fair_lock.acquire()
    cancelled, following = (asyncio.create_task(worker.run(Owner(user), 0)) for user in ("eve", "bob"))
    await asyncio.sleep(0)
    steps = [cancelled.cancel, worker.fair_lock.release]
    for step in reversed(steps) if holds_lock else steps:
        step()
    await following
    assert worker.done == ["bob"]
    assert worker.fair_lock._holder is None


async def test_l11_a_bug_in_the_release_refuses_the_waiting_jobs_and_frees_the_lock(monkeypatch):
    worker = Worker()
    await worker.fair_lock.acquire()
    waiting = asyncio.create_task(worker.run(Owner("bob"), 0))
    await asyncio.sleep(0)
    with monkeypatch.context() as patch:
        patch.setattr(worker.fair_lock, "_next_user", lambda: {}["planted"])
        with pytest.raises(KeyError):
            worker.fair_lock.release()
    async with asyncio.timeout(10):
        assert await waiting is ErrorCode.BROKER_NOT_AVAILABLE
        await worker.run(Owner("bob"), 0)
    assert worker.done == ["bob"]


async def test_clients_that_do_not_log_in_take_turns_by_address():
    clients = [Identity(principal, host) for principal in (ANONYMOUS, "User:a") for host in ("10.0.0.1", "10.0.0.2")]
    assert list(map(user_of, clients)) == ["10.0.0.1", "10.0.0.2", "User:a", "User:a"]


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - nothing announces it
            await asyncio.sleep(0.005)


@pytest.mark.ci
async def test_the_coordinator_knows_the_clients_of_all_nodes_and_drops_the_work_of_those_that_leave(api, name):
    await api.register(name, ORDER)
    [coordinator] = (node for node in api.cluster.running_nodes if node.broker_id == api.coordinator_id)
    worker = coordinator.coordinators.schema_host.worker
    waiting = worker._fair_lock._users["127.0.0.1"]
    body = text_of({"schema": text_of(record(("id", "long")))}).encode()
    head = f"POST /subjects/{name}/versions HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
    os.kill(worker._process.pid, signal.SIGSTOP)
    try:
        staying = asyncio.create_task(api.register(name, ORDER))
        await until(lambda: worker._fair_lock._holder is not None)
        writers = [(await asyncio.open_connection("127.0.0.1", node.http.port))[1] for node in api.cluster.nodes]
        for writer in writers:
            writer.write(head.encode() + body)
        await until(lambda: len(waiting.waiting) == len(writers))
        for writer in writers:
            writer.close()
        await until(lambda: all(waiter.owner.has_left() for waiter in waiting.waiting))
    finally:
        os.kill(worker._process.pid, signal.SIGCONT)
    await staying
    await api.register(name, ORDER)
    assert await api.ok("GET", f"/subjects/{name}/versions") == [1]


async def test_slow_changes_do_not_shorten_the_queue_of_their_user(api, name, monkeypatch):
    monkeypatch.setattr(fair_lock, "COSTLY_S", 0.0)  # as with a slow disk, on which each commit takes long
    changes = (api("PUT", f"/config/{name}-{number}", json={"compatibility": "FULL"}) for number in range(30))
    assert {answer.status for answer in await asyncio.gather(*changes)} == {200}
