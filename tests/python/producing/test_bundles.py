"""Batches for several partitions share a request, and are still written once and in order (P2, S15)."""

import asyncio
import contextlib
import inspect
import itertools
import json
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

from kraft_log import AsyncClient, Client, Message, OutcomeUnknown, Receipt, Refused, Unavailable
from kraft_log.core.producing import bulk_send, dispatcher, producer
from kraft_log.core.producing.dispatcher import Dispatcher
from kraft_log.core.producing.pending_writes import Run
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import ProxyFailureError
from tests.python.harness.write_tap import WriteTap, lost, refusal
from tests.slow_network.slow_proxy import SlowProxy
from tests.waiting import until, wait_until

PARTITIONS = 4


@pytest.fixture(autouse=True)
def whole_runs(monkeypatch):
    """A pause of the process between two messages does not end a run."""
    monkeypatch.setattr("kraft_log.core.producing.write_plan.GATHERING_S", 60)


@pytest.fixture
def tap(monkeypatch):
    return WriteTap(monkeypatch)


@pytest.fixture
def wide(kraft_cluster):
    return kraft_cluster.create_topic(partitions=PARTITIONS, configs={"max.message.bytes": 1_000_000})


def spread(numbers, partitions=PARTITIONS, padding=0):
    return [Message(b"%d" % number + b" " * padding, partition=number % partitions) for number in numbers]


def stored(kraft, topic):
    """Return the topic's numbers, which each partition must have in their order."""
    records = sorted(kraft.read(topic), key=lambda record: (record.partition, record.offset))
    for _, own in itertools.groupby(records, lambda record: record.partition):
        numbers = [record.json() for record in own]
        assert numbers == sorted(numbers)
    return sorted(record.json() for record in records)


# ---- sharing


def test_a_run_for_several_partitions_is_one_request(kraft, wide, tap):
    assert kraft.send_many(wide, spread(range(20))) + kraft.send_many(wide, spread(range(20, 40))) == 40
    assert [len(write.batches) for write in tap.writes] == [PARTITIONS] * 2
    assert stored(kraft, wide) == list(range(40))


def test_a_run_to_a_far_cluster_is_spread_over_small_bundles(kraft, wide, tap, monkeypatch):
    monkeypatch.setattr("kraft_log.core.requests.requester.FAR_S", 0)
    kraft.send_many(wide, spread(range(PARTITIONS), padding=30_000))
    assert [len(write.batches) for write in tap.writes] == [2, 2]
    assert stored(kraft, wide) == list(range(PARTITIONS))


async def test_concurrent_sends_share_requests_and_a_bad_record_fails_only_its_send(kraft_cluster, wide, tap):
    values = [b"%d" % number for number in range(12)]
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        receipts = await asyncio.gather(*(kraft.send(wide, value, key=value) for value in values))
        assert len(tap.writes) == 1
        found = {(record.partition, record.offset): record.value async for record in kraft.read(wide)}
        assert [found[receipt.partition, receipt.offset] for receipt in receipts] == values
        sends = [kraft.send(wide, "v", partition=at % 2, timestamp=2**45 if at == 2 else None) for at in range(6)]
        outcomes = await asyncio.gather(*sends, return_exceptions=True)
    assert [isinstance(outcome, Refused) for outcome in outcomes] == [at == 2 for at in range(6)]


@pytest.mark.ci
def test_no_bundle_is_above_900_kb_although_headers_are_underestimated(kraft, kraft_cluster, tap):
    topic = kraft_cluster.create_topic(partitions=16)
    headers = dict.fromkeys("abcdefghijklmnopqrst", b"")
    kraft.send_many(topic, (Message(number, key=number, headers=headers) for number in range(4000)))
    assert 800_000 < max(write.size for write in tap.bundles) <= 900_000
    assert stored(kraft, topic) == list(range(4000))


@pytest.mark.ci
def test_records_with_a_schema_share_a_request_and_their_runs_do_not_grow(kraft, wide, tap, monkeypatch):
    monkeypatch.setattr(bulk_send, "REQUEST_RECORDS_MAX", 8)
    kraft.api.register_schema(f"{wide}-value", {"schema": '"long"'})
    kraft.send_many(wide, spread(range(40)), schema=True)
    assert [len(write.batches) for write in tap.writes] == [PARTITIONS] * 5
    assert sorted(record.json() for record in kraft.read(wide, schema=True)) == list(range(40))


# ---- a bundle is only a first attempt


async def lose_response(_, send, __):
    await send()
    raise lost()


async def lose_request(*_):
    raise lost()


async def refuse_copy(_, send, __):
    await send()
    return refusal(503)


async def refuse_parts(write, send, _):
    await send()
    return Answer(200, {}, json.dumps({"results": [{"outcome": "not_written"}] * len(write.batches)}).encode())


async def know_no_route(*_):
    raise ProxyFailureError("a proxy", Answer(404, {}, b"<html>"))


async def limit_size(*_):
    return Answer(413, {}, b"<html>")


async def be_another_program(*_):
    return Answer(200, {}, b'{"results": []}')


@pytest.mark.sampled(4)
@pytest.mark.parametrize(
    ("accident", "bundles_count"),
    [
        (lose_response, 2),
        (lose_request, 2),
        (refuse_parts, 2),
        (refuse_copy, 1),
        (know_no_route, 1),
        (limit_size, 1),
        (be_another_program, 1),
    ],
)
def test_p2_parts_without_an_offset_go_again_as_they_were(kraft, wide, tap, monkeypatch, accident, bundles_count):
    """After a refusal of the whole, the next batches go alone too."""
    monkeypatch.setattr("kraft_log.core.producing.partition_writer.ALONE_S", 0)
    tap.handle = lambda write, send, runtime: accident(write, send, runtime) if len(tap.writes) == 1 else send()
    kraft.send_many(wide, spread(range(8)))
    first, *repeats = tap.writes
    assert sorted(batch for write in repeats for batch in write.batches) == first.batches
    assert not any(write.is_bundle for write in repeats)
    wait_until(lambda: not kraft._parts.producer._dispatcher._busy)  # a writer that is still busy would miss the bundle
    kraft.send_many(wide, spread(range(8, 16)))
    assert len(tap.bundles) == bundles_count
    assert stored(kraft, wide) == list(range(16))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("status", [403, 413])
def test_s15_a_part_in_doubt_is_neither_cut_nor_reported_as_refused(kraft, wide, tap, status):
    async def refuse_repeats(write, send, runtime):
        return await lose_response(write, send, runtime) if write.is_bundle else refusal(status)

    tap.handle, passing = refuse_repeats, tap.handle
    with pytest.raises(OutcomeUnknown) as failure:
        kraft.send_many(wide, spread(range(8)))
    assert failure.value.progress == (0, (), tuple(range(8)))
    assert len(tap.writes) == 1 + PARTITIONS
    tap.handle = passing
    kraft.send_many(wide, spread(range(8, 16)))
    assert stored(kraft, wide) == list(range(16))


def test_a_bundle_waits_out_a_429_as_a_whole_and_spends_its_numbers(connect, kraft_cluster, wide, tap, monkeypatch):
    async def throttle(_, send, __):
        return refusal(429) if len(tap.writes) < 3 else await send()

    async def throttle_copy(_, send, __):
        await send()
        monkeypatch.setattr("kraft_log.core.protocol.retries.retry_after_s", lambda _: 3600)
        return refusal(429)

    monkeypatch.setattr("kraft_log.core.protocol.retries.retry_after_s", lambda _: 0.001)
    monkeypatch.setattr("kraft_log.core.runtimes.runtime.JITTER_S_MAX", 0)
    kraft, tap.handle = connect(kraft_cluster.http_servers), throttle
    kraft.send_many(wide, spread(range(4)))
    tap.handle = throttle_copy
    with pytest.raises(Unavailable):
        kraft.send_many(wide, spread(range(4, 8)))
    tap.handle = throttle
    kraft.send_many(wide, spread(range(8, 12)))
    assert [write.is_bundle for write in tap.writes] == [True] * 5
    assert stored(kraft, wide) == list(range(12))


async def test_a_429_does_not_end_a_part_that_has_more_time_than_its_bundle(kraft_cluster, wide, tap, monkeypatch):
    async def throttle_bundles(write, send, _):
        return refusal(429) if write.is_bundle else await send()

    monkeypatch.setattr("kraft_log.core.protocol.retries.retry_after_s", lambda _: 3600)
    tap.handle = throttle_bundles
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send(wide, 0, partition=0)
        ages_s = iter([10, 0])
        monkeypatch.setattr(producer, "Run", lambda deadline_s: Run(deadline_s - next(ages_s)))
        old, young = await asyncio.gather(*(kraft.send(wide, one) for one in spread([1, 2])), return_exceptions=True)
    assert isinstance(old, Unavailable)
    assert young.offset == 0


async def test_an_error_before_a_bundle_leaves_is_no_doubt(kraft_cluster, wide, tap):
    async def fail_as_a_token_function(*_):
        raise LookupError

    tap.handle = fail_as_a_token_function
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        errors = await asyncio.gather(*(kraft.send(wide, one) for one in spread([1, 2])), return_exceptions=True)
    assert [write.is_bundle for write in tap.writes] == [True]
    assert list(map(type, errors)) == [LookupError] * 2


# ---- cancellation


def cancel_other_tasks(spared=()):
    for task in asyncio.all_tasks() - {asyncio.current_task(), *spared}:
        task.cancel()


@pytest.mark.parametrize("spares_callers", [False, True])
async def test_p2_no_record_is_lost_after_all_tasks_were_cancelled_during_a_bundle(
    kraft_client, kraft_cluster, wide, tap, spares_callers
):
    written = asyncio.Event()

    async def withhold_response(_, send, __):
        await send()
        written.set()
        await asyncio.Event().wait()

    tap.handle, passing = withhold_response, tap.handle
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        sends = [asyncio.create_task(kraft.send(wide, message)) for message in spread(range(4))]
        await written.wait()
        unsent = asyncio.create_task(kraft.send(wide, 4, partition=0))
        await asyncio.sleep(0)
        tap.handle = passing
        cancel_other_tasks([unsent, *sends] if spares_callers else [unsent])
        outcomes = await asyncio.gather(*sends, return_exceptions=True)
        assert set(map(type, outcomes)) == {OutcomeUnknown if spares_callers else asyncio.CancelledError}
        assert (await unsent).offset == 1
        await kraft.send_many(wide, spread(range(8, 12)))
    assert stored(kraft_client, wide) == [*range(5), *range(8, 12)]


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize("iterations_max", [4, pytest.param(60, marks=pytest.mark.ci)])
async def test_every_send_ends_whenever_the_background_tasks_are_cancelled(
    kraft_client, kraft_cluster, wide, is_first, iterations_max
):
    numbers, acknowledged, possible = itertools.count(), set(), set()
    kraft = AsyncClient(kraft_cluster.http_servers)

    async def send(number):
        try:
            await kraft.send(wide, number, partition=number % PARTITIONS)
            acknowledged.add(number)
        except OutcomeUnknown:
            possible.add(number)
        except Unavailable:
            pass

    for iterations in range(1, iterations_max):
        sends = [asyncio.create_task(send(next(numbers))) for _ in range(1 + iterations % 3)]
        for _ in range(iterations):
            await asyncio.sleep(0)
        cancel_other_tasks(sends)
        await asyncio.wait_for(asyncio.gather(*sends), 20)
        await asyncio.wait_for(send(last := next(numbers)), 20)
        assert last in acknowledged
        if is_first:
            await asyncio.wait_for(kraft.close(), 20)
    await kraft.close()
    found = stored(kraft_client, wide)
    assert len(set(found)) == len(found)
    assert acknowledged <= set(found) <= acknowledged | possible


def exit_in_the_background(calls_count):
    """Raise SystemExit at the dispatcher's call with this number in a background task, as a signal handler could."""
    left = itertools.count(calls_count, -1)

    def on_event(frame, event, _):
        # Python ignores an exception that comes while it closes a generator.
        if event != "call" or frame.f_code.co_flags & inspect.CO_GENERATOR:
            return
        callers = [caller.f_code for caller, _ in traceback.walk_stack(frame.f_back)]
        if Dispatcher._serve.__code__ in callers and callers[0].co_filename == dispatcher.__file__ and not next(left):
            raise SystemExit

    sys.setprofile(on_event)
    return left


@pytest.mark.ci
def test_an_exit_in_a_background_task_reaches_the_loop_and_every_send_ends(kraft_client, kraft_cluster, wide):
    acknowledged, possible = set(), set()
    kraft = AsyncClient(kraft_cluster.http_servers)

    async def send_wave(first):
        numbers = range(first, first + 3)
        sends = asyncio.gather(*(kraft.send(wide, one) for one in spread(numbers)), return_exceptions=True)
        for number, outcome in zip(numbers, await asyncio.wait_for(sends, 20), strict=True):
            assert isinstance(outcome, Receipt | OutcomeUnknown | Unavailable)
            if not isinstance(outcome, Unavailable):
                (acknowledged if isinstance(outcome, Receipt) else possible).add(number)

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio would report each exit again, during a later test
        for calls_count in itertools.count():
            loop.run_until_complete(send_wave(6 * calls_count))
            assert 6 * calls_count in acknowledged
            wave = loop.create_task(send_wave(6 * calls_count + 3))
            left = exit_in_the_background(calls_count)
            try:
                loop.run_until_complete(wave)
            except SystemExit:
                loop.run_until_complete(wave)
            else:
                sys.setprofile(None)
                assert next(left) >= 0, "the exit was swallowed"
                break
        loop.run_until_complete(asyncio.wait_for(kraft.close(), 20))
    found = stored(kraft_client, wide)
    assert calls_count > 10
    assert len(set(found)) == len(found)
    assert acknowledged <= set(found) <= acknowledged | possible


# ---- bounds


@pytest.fixture
def few_requests(monkeypatch):
    for name, count in (("PATIENT_MAX", 1), ("ALONE_MAX", 2), ("REQUESTS_MAX", 3)):
        monkeypatch.setattr(dispatcher, name, count)


class Stalls:
    """Responds as a node does while all partitions but the first have no leader, and counts the requests."""

    def __init__(self):
        self.has_ended = False
        self.running = []
        self.running_max = 0

    async def handle(self, write, send, runtime):
        stalled = [batch.partition > 0 and not self.has_ended for batch in write.batches]
        self.running.append(write)
        self.running_max = max(self.running_max, len(self.running))
        try:
            if all(stalled):
                for _ in range(int(write.timeout_s * 100)):
                    await runtime.sleep(0 if self.has_ended else 0.01)
                return refusal(503)
            if not any(stalled):
                return await send()
            return Answer(200, {}, json.dumps({"results": [{"outcome": "unknown"}] * len(stalled)}).encode())
        finally:
            self.running.remove(write)


@pytest.mark.ci
@pytest.mark.usefixtures("few_requests")
@pytest.mark.parametrize("may_share", [True, False])
def test_stalled_partitions_do_not_take_the_connections_of_the_others(
    kraft, kraft_cluster, tap, monkeypatch, may_share
):
    monkeypatch.setattr("kraft_log.core.producing.bundles.Bundles.is_usable", may_share)
    topic, stalls = kraft_cluster.create_topic(partitions=9), Stalls()
    tap.handle = stalls.handle
    with ThreadPoolExecutor(8) as threads:
        waiting = [threads.submit(kraft.send, topic, at, partition=at) for at in range(1, 9)]
        wait_until(lambda: len({batch.partition for write in [*tap.writes] for batch in write.batches}) == 8)
        assert [kraft.send(topic, 10 + at, partition=0).offset for at in range(3)] == [0, 1, 2]
        assert not any(send.done() for send in waiting)
        stalls.has_ended = True
        assert [send.result().offset for send in waiting] == [0] * 8
    assert stalls.running_max <= 3
    assert len({batch for write in tap.writes for batch in write.batches}) == 8 + 3, "each batch has kept its numbers"


@pytest.mark.ci
@pytest.mark.usefixtures("few_requests")
def test_a_run_to_stalled_partitions_ends_with_its_timeout(connect, kraft_cluster, tap, monkeypatch):
    """The timeout counts from the write to the first partition, which may take the new topic a while."""
    monkeypatch.setattr(producer, "Run", lambda deadline_s, scale: Run(deadline_s + 60, scale))
    topic, tap.handle = kraft_cluster.create_topic(partitions=30), Stalls().handle
    kraft = connect(kraft_cluster.http_servers, timeout_s=2)
    with pytest.raises(OutcomeUnknown) as failure:
        kraft.send_many(topic, spread(range(30), 30))
    assert failure.value.progress == (1, (), tuple(range(1, 30)))
    assert sum(write.timeout_s for write in tap.writes) < 15, "the partitions have not each had a timeout"


@pytest.mark.ci
def test_waiting_behind_its_own_run_does_not_count_against_a_parts_timeout(kraft, kraft_cluster, tap, monkeypatch):
    def note_run(deadline_s, scale):
        runs.append(Run(deadline_s, scale))
        return runs[-1]

    async def take_ten_seconds(_, send, __):
        runs[0].deadline_s -= 10
        return await send()

    runs = []
    monkeypatch.setattr(producer, "Run", note_run)
    monkeypatch.setattr(dispatcher, "REQUESTS_MAX", 1)
    monkeypatch.setattr("kraft_log.core.producing.bundles.PARTS_MAX", 2)
    topic, tap.handle = kraft_cluster.create_topic(partitions=20), take_ten_seconds
    assert kraft.send_many(topic, spread(range(20), 20)) == 20
    assert len(tap.bundles) == 10


async def test_stalled_partitions_hold_a_bounded_amount_however_many_they_are(kraft_cluster, wide, tap, monkeypatch):
    monkeypatch.setattr("kraft_log.core.producing.producer.WAITING_BYTES_MAX", 1000)
    monkeypatch.setattr(dispatcher, "STALLED_S", 0)
    monkeypatch.setattr(dispatcher, "CHECK_INTERVAL_S", 0.001)
    stalls = Stalls()
    tap.handle = stalls.handle
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send(wide, "proven", partition=0)
        waiting = [asyncio.create_task(kraft.send(wide, bytes(1500), partition=at)) for at in (1, 2)]
        await until(lambda: kraft._parts.producer._dispatcher.stalled_bytes(asyncio.get_running_loop().time()) > 3000)
        for partition in (1, 3):
            with pytest.raises(Unavailable, match="already waiting"):
                await kraft.send(wide, "more", partition=partition)
        await kraft.send(wide, "still", partition=0)
        stalls.has_ended = True
        await asyncio.gather(*waiting)


@pytest.mark.ci
@pytest.mark.usefixtures("tap")
@pytest.mark.parametrize("may_share", [True, False])
def test_threads_do_not_grow_with_the_partitions(kraft_cluster, kraft_client, monkeypatch, may_share):
    monkeypatch.setattr("kraft_log.core.producing.bundles.Bundles.is_usable", may_share)
    topic, before = kraft_cluster.create_topic(partitions=300), threading.active_count()
    with Client(kraft_cluster.http_servers) as kraft:
        kraft.send_many(topic, spread(range(900), 300))
        assert threading.active_count() - before <= (6 if may_share else 56)
    assert stored(kraft_client, topic) == list(range(900))


# ---- grown runs


@pytest.mark.ci
def test_a_run_that_has_grown_with_its_partitions_survives_a_link_that_slows_down(connect, kraft_cluster, monkeypatch):
    monkeypatch.setattr(bulk_send, "REQUEST_BYTES_MAX", 50_000)
    monkeypatch.setattr("kraft_log.core.requests.requester.FAR_S", 1000)
    topic = kraft_cluster.create_topic(partitions=16)

    def messages():
        yield from spread(range(145), 16, 10_000)
        link.bytes_per_s = 110_000  # a grown run now takes longer than the timeout
        yield from spread(range(145, 190), 16, 10_000)

    with SlowProxy(int(kraft_cluster.http_url.rpartition(":")[2])) as link:
        assert connect(link.servers, timeout_s=3).send_many(topic, messages()) == 190
    assert stored(connect(kraft_cluster.http_servers), topic) == list(range(190))


@pytest.mark.regression
def test_a_grown_run_completes_although_it_meets_a_quota(connect, kraft_cluster, kraft_client, tap, request):
    def limit(rate):
        kraft_client.api.update_quotas({"data": [{"entity": {"user": None}, "limits": {"producer_byte_rate": rate}}]})

    def messages():
        yield from spread(range(300), 40, 10_000)
        limit(1_000_000)
        yield from spread(range(300, 1800), 40, 10_000)

    async def note_status(_, send, __):
        statuses.append((answer := await send()).status)
        return answer

    topic, statuses, tap.handle = kraft_cluster.create_topic(partitions=40), [], note_status
    request.addfinalizer(lambda: limit(None))
    assert connect(kraft_cluster.http_servers).send_many(topic, messages()) == 1800
    assert 0 < statuses.count(429) < 2 * statuses.count(200)
    assert stored(kraft_client, topic) == list(range(1800))


# ---- records without a key


@pytest.mark.long
@pytest.mark.kraft(nodes=3, settings={"broker.session.timeout.ms": 3000})
def test_a_record_without_a_key_avoids_a_partition_without_a_leader(connect, kraft_cluster, kraft_client):
    kraft_client.create_topic(topic := "leaderless", partitions=3, replicas=1, exist_ok=True)
    (offline,) = (
        one["partition_id"] for one in kraft_client.api.list_partitions(topic)["data"] if one["leader_id"] == 3
    )
    kraft_cluster.kill(3)
    wait_until(lambda: kraft_client.api.get_topic(topic).get("offline_partition_ids") == [offline])
    for _ in range(3):
        kraft = connect(kraft_cluster.http_url, timeout_s=5)
        assert {kraft.send(topic, "x").partition for _ in range(4)} == {0, 1, 2} - {offline}
        assert sum(kraft.send_many(topic, ["x"]) for _ in range(3)) == 3
    kraft_cluster.start(3)
    wait_until(lambda: "offline_partition_ids" not in kraft_client.api.get_topic(topic))
    kraft_client.delete_topic(topic)
