"""Random walks of a group: members join, leave, disconnect and time out; writes fail or are late; coordinators change.

Always: commits belong to the log's latest generation, a generation has one leader, and each call gets one answer.
"""

import random

import pytest

from broker.groups.records import GroupRecord, OffsetRecord, read_record
from tests.broker.groups.group_walk import walk


@pytest.mark.sampled(4)
@pytest.mark.parametrize("_", range(25))
def test_a_random_walk_keeps_the_rules(_):
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")  # noqa: T201 - shown where this fails
    walk(seed)


@pytest.mark.long
def test_many_random_walks_keep_the_rules():
    for seed in range(1500):
        print(f"seed {seed}")  # noqa: T201 - shown where this fails
        walk(seed)


@pytest.mark.ci
def test_walks_commit_offsets_and_generations():
    walks = [walk(seed) for seed in range(10)]
    logs = [read_record(*record) for made in walks for record in made.group.log]
    assert sum(isinstance(record, OffsetRecord) for record in logs) > 50
    assert sum(isinstance(record, GroupRecord) for record in logs) > 50
