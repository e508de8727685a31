"""The node gives the reference of a job that an operator has found by its offset, or as a schedule."""

import base64
import datetime as dt
from hashlib import blake2b

import pytest
import pytest_asyncio

from tests.api.http.harness.job_refs import cancel, declared, found, schedule
from tests.api.http.harness.real_groups import C, group_cluster

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.long, pytest.mark.ci]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "replica.fetch.wait.max.ms=20"]
    async with group_cluster(tmp_path_factory.mktemp("refs"), size=3, replicas=1, settings=settings) as api:
        yield api


def digest(value):
    return blake2b(value, digest_size=8).hexdigest()


async def job_at(queue, offset):
    answer = await queue.api("GET", f"{queue.path}/jobs", params={"offset": offset, "with_ref": "true"}, node=2)
    assert answer.status == 200, answer
    return answer.body["jobs"][0]


async def produce(queue, value, headers):
    encoded = [{"name": name, "value": base64.b64encode(text).decode()} for name, text in headers.items()]
    body = {"value": {"type": "STRING", "data": value}, "headers": encoded}
    assert (await queue.api("POST", f"{C}/topics/{queue.name}/records", json=body)).status == 200


async def written(queue, count):
    query = {"offset": count - 1, "timeout": 60_000}
    answer = await queue.api("GET", f"{C}/topics/{queue.name}/partitions/0/records", params=query)
    assert answer.body["records"], answer


async def test_a_written_job_gets_the_reference_that_its_producer_has_got(nodes):
    for _ in range(3):  # the coordinator of some of these queues is not their leader
        queue, _ = await declared(nodes, "first", "second", "third")
        await nodes("POST", f"{C}/topics/{queue.name}/partitions/0/records:trim", json={"before_offset": 1})
        jobs = [await job_at(queue, offset) for offset in (0, 2, 3)]
        assert [job["ref"] for job in jobs] == [None, f"{queue.name}:0:2:{digest(b'third')}", None]
        assert [job["due"] for job in jobs] == [None] * 3
    assert "ref" not in (await nodes("GET", f"{queue.path}/jobs", params={"offset": 2})).body["jobs"][0]
    assert (await nodes("GET", f"{queue.path}/jobs", params={"with_ref": "true"})).status == 400


async def test_a_unique_job_gets_the_reference_whose_cancel_frees_its_id(nodes):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "mail", delay_s=0, deduplication_id="once")
    await written(queue, 1)
    job = await job_at(queue, 0)
    assert job["ref"] == f"{ref}:{digest(b'mail')}"
    assert round(dt.datetime.fromisoformat(job["due"]).timestamp() * 1000) == int(ref.split(":")[2])
    assert await cancel(queue, job["ref"]) == "cancelled"
    await schedule(queue, "again", delay_s=0, deduplication_id="once")
    await written(queue, 2)
    assert (await job_at(queue, 1))["state"] == "waiting"


async def test_a_record_with_the_headers_of_a_schedule_gets_no_reference_of_another_job(nodes):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "mail", delay_s=0)
    await written(queue, 1)
    _, _, due, schedule_id = ref.encode().split(b":")
    others = [(schedule_id, due), (b"nightly", due), (b"\xff", due), (schedule_id, b"-1"), (schedule_id, b"9" * 5000)]
    for offset, (other_id, other_due) in enumerate(others, 1):
        await produce(queue, "mail", {"__schedule.id": other_id, "__schedule.due": other_due})
        assert (await job_at(queue, offset))["ref"] == f"{queue.name}:0:{offset}:{digest(b'mail')}"


async def test_a_pending_schedule_has_a_reference_only_if_that_can_name_its_job(nodes):
    queue, _ = await declared(nodes)
    once = await schedule(queue, "mail", delay_s=3600)
    await schedule(queue, "mail", delay_s=3600, id="named")
    await schedule(queue, "mail", every_s=3600, id="f" * 32)
    ids = once.split(":")[3], "named", "f" * 32
    refs = [(await nodes("GET", f"{C}/topics/{queue.name}/schedules/{name}")).body["ref"] for name in ids]
    assert refs == [f"{once}:{digest(b'mail')}", None, None]
    assert (await found(queue, refs[0]))["state"] == "scheduled"
