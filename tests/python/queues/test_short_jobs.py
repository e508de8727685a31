"""A worker asks for many short jobs at once, because the requests are nearly their whole cost."""

from kraft_log import AsyncClient
from kraft_log.core.queues import worker
from kraft_log.core.queues.acquire_size import AcquireSize


async def test_a_worker_fills_all_slots_in_one_request_although_its_first_job_came_alone(
    kraft_cluster, topic, monkeypatch
):
    counts, note = [], AcquireSize.note

    def note_count(size, answer, jobs_count, lock_s):
        counts.append(jobs_count)
        note(size, answer, jobs_count, lock_s)

    async def do_nothing(job):
        pass

    monkeypatch.setattr(AcquireSize, "note", note_count)
    monkeypatch.setattr(worker, "RENEWAL_WAIT_S", 5)
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send_many(topic, range(160))
        await kraft.work(topic, do_nothing, group=topic, concurrency=8, drain="ready")
    assert counts[0] == 1
    assert 8 in counts
