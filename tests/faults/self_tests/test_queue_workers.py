"""The checks of the workers' history find what is planted in it."""

import pytest

from tests.faults.harness.clients.queue_workers import Job, check_jobs

DONE = Job(last_asked_s=1, finished_s=2, was_accepted=True)


@pytest.mark.parametrize(
    ("job", "dead", "expired_count", "names"),
    [
        (DONE, set(), 0, []),
        (Job(last_asked_s=3, finished_s=2, was_accepted=True), set(), 0, ["job-after-its-end"]),
        (Job(last_asked_s=1, finished_s=2), set(), 0, ["lost-job"]),
        (Job(last_asked_s=1, finished_s=2), {(0, 1)}, 0, []),
        (Job(), set(), 1, []),
    ],
)
def test_a_job_ends_once_and_in_one_of_three_ways(job, dead, expired_count, names):
    found = check_jobs({(0, 0): DONE, (0, 1): job}, [(0, 0), (0, 1)], dead, expired_count)
    assert [name for name, _ in found] == names
