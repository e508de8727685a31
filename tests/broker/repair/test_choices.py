"""Which log `kraft partition repair` keeps, and where and how fast a scrub reads (S18)."""

from types import SimpleNamespace
from uuid import UUID

import pytest

from broker.repair.loss_calls import IntactExtent
from broker.repair.lost_ends import best_extent
from broker.repair.scrubber import choose_origin, choose_rate


def extent(broker_id, epoch, intact_end_offset, *, start_offset=0, end_offset=100, gaps=()):
    return IntactExtent(
        broker_id=broker_id, is_stopped=intact_end_offset < end_offset, start_offset=start_offset, last_epoch=epoch,
        intact_end_offset=intact_end_offset, end_offset=end_offset, gaps=gaps, is_compacted=False,
    )  # fmt: skip


@pytest.mark.parametrize(
    ("worse", "better"),
    [
        (extent(1, 3, 90), extent(2, 4, 50)),
        (extent(1, 4, 50, end_offset=50), extent(2, 4, 60)),
        (extent(1, 4, 50), extent(2, 4, 60, gaps=((5, 9),))),
        (extent(1, 4, 50), extent(2, -1, 70, start_offset=70)),
        (extent(1, 4, 50), extent(3, 4, 50)),
    ],
    ids=["later epoch", "damaged but longer", "inner gaps", "emptied by retention", "the leader wins a tie"],
)
def test_the_log_whose_intact_part_ends_latest_is_kept(worse, better):
    assert best_extent([worse, better], 3) == best_extent([better, worse], 3) == better


def test_replicas_of_one_large_partition_begin_their_passes_far_apart():
    logs = [SimpleNamespace(key=(UUID(int=1), 0), size_bytes=1 << 30, log_start_offset=500, log_end_offset=1_500)]
    first, second, third = sorted(choose_origin(logs, node_id)[1] for node_id in (1, 2, 3))
    assert 500 <= first < second - 200 < third - 400 < 1_100


@pytest.mark.parametrize(("size_bytes", "mib_per_s"), [(0, 1), (100 << 30, 1), (2 << 40, 4), (40 << 40, 8)])
def test_the_rate_of_the_scrub_follows_the_size_of_the_records(size_bytes, mib_per_s):
    assert choose_rate(size_bytes) >> 20 == mib_per_s
