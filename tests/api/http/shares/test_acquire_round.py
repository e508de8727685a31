"""The rules by which a request for jobs chooses its leaders and its waits."""

from collections import Counter
from uuid import UUID

import pytest

from api.http.shares.acquire_round import Round, Wait
from broker.groups.share.state import SharedPartition
from wire.errors import ErrorCode, RefusedError

URGENT, BULK, OTHER = (SharedPartition(UUID(int=number), 0) for number in range(3))
LED = [(URGENT, 1), (BULK, 1), (OTHER, 2)]
ALL = {1: [URGENT, BULK], 2: [OTHER]}
MOVED = RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "moved")


def test_a_leader_comes_first_in_proportion_to_its_partitions_with_jobs():
    firsts = (next(iter(Round(LED, rotation=step / 100).in_rotation({1: 3, 2: 1}))) for step in range(100))
    assert Counter(firsts) == {1: 75, 2: 25}


def test_a_wait_is_short_while_a_leader_is_missing_or_has_failed():
    assert Round([(BULK, 1), (OTHER, None)], rotation=0).next_wait(60) == Wait({1: [BULK]}, 501)
    assert Round(LED, rotation=0).next_wait(60) == Wait(ALL, 10_001)
    core = Round(LED, rotation=0)
    core.on_failed(1, MOVED)
    assert core.next_wait(60) == Wait({2: [OTHER]}, 501)
    assert core.failure() is None


def test_a_round_fails_without_a_wait_if_all_leaders_have_failed():
    core = Round(LED, rotation=0)
    for broker_id in ALL:
        core.on_failed(broker_id, MOVED)
    assert core.next_wait(60) is None
    assert MOVED is core.failure()


def test_a_group_that_is_missed_during_the_wait_is_left_to_the_next_round():
    core = Round(LED, rotation=0)
    core.next_wait(60)
    core.on_failed(2, RefusedError(ErrorCode.GROUP_ID_NOT_FOUND, "no such group"))
    assert (core.failure(), core.must_enlist) == (None, True)


def test_a_request_without_time_asks_again_only_for_a_silent_leader():
    assert Round(LED, rotation=0).next_wait(-0.1) is None
    core = Round(LED, rotation=0)
    core.on_probed({}, [2])
    assert core.next_wait(-0.1) == Wait(ALL, 0)


@pytest.mark.parametrize(
    ("has_rate_limit", "ready_counts", "wait"),
    [(False, {1: 1}, Wait(ALL, 10_001)), (True, {1: 1}, Wait({1: [URGENT]}, 251)), (True, {}, Wait(ALL, 501))],
)
def test_a_rate_limit_keeps_a_request_at_the_urgent_jobs(has_rate_limit, ready_counts, wait):
    core = Round(LED, rotation=0, urgent_ids={URGENT.topic_id}, has_rate_limit=has_rate_limit)
    assert core.on_urgent_probed(ready_counts, []) == {broker_id: [URGENT] for broker_id in ready_counts}
    core.on_urgent_taken()
    assert core.next_wait(60) == wait


def test_q2_a_request_that_ends_with_jobs_still_adds_a_topic_that_the_group_lacks():
    core = Round(LED, rotation=0)
    core.on_failed(2, RefusedError(ErrorCode.GROUP_ID_NOT_FOUND, "no such group"))
    core.on_taken(has_jobs=True, last_delivery_waits=False)
    assert core.next_wait(60) is None
    assert core.may_miss_topics
