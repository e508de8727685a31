"""The budget for a backlog follows the link, whatever makes the rounds long."""

import pytest

from broker.fetches.catch_up import CatchUp

PARTITION_BYTES, PARTITIONS = 1 << 20, 8


def copy(catch_up, *, fixed_s, bytes_per_s, rounds=20, in_sync_share=0.0):
    """Copy an endless backlog, and return the last round's time and its bytes of the backlog."""
    round_s = size_bytes = 0
    for _ in range(rounds):
        size_bytes = 0
        for partition in range(PARTITIONS):
            allowed = catch_up.allow(partition, bytes_in=0, max_bytes=PARTITION_BYTES)
            catch_up.on_read(partition, allowed, is_limited=allowed < PARTITION_BYTES)
            size_bytes += allowed
        answer_bytes = size_bytes + int(in_sync_share * bytes_per_s * round_s)
        catch_up.on_answer(answer_bytes, 0.0)
        catch_up.on_fetch(round_s := fixed_s + answer_bytes / bytes_per_s)
    return round_s, size_bytes


@pytest.mark.parametrize("fixed_s", [0.001, 0.15, 0.6])
def test_fast_link_gets_full_answers_at_any_distance(fixed_s):
    assert copy(CatchUp(), fixed_s=fixed_s, bytes_per_s=125e6)[1] == PARTITIONS * PARTITION_BYTES


@pytest.mark.parametrize("fixed_s", [0.1, 0.14, 0.16, 0.4])
def test_budget_recovers_when_the_follower_becomes_slow_for_every_answer(fixed_s):
    copy(catch_up := CatchUp(), fixed_s=0.001, bytes_per_s=125e6)
    assert copy(catch_up, fixed_s=fixed_s, bytes_per_s=125e6, rounds=50)[1] == PARTITIONS * PARTITION_BYTES


def test_link_that_becomes_thin_costs_one_long_round():
    copy(catch_up := CatchUp(), fixed_s=0.001, bytes_per_s=125e6)
    assert copy(catch_up, fixed_s=0.001, bytes_per_s=2.5e6, rounds=2)[0] < 0.2


@pytest.mark.parametrize("in_sync_share", [0, 0.5, 0.8])
def test_backlog_gets_most_of_what_the_link_has_left(in_sync_share):
    round_s, size_bytes = copy(CatchUp(), fixed_s=0.03, bytes_per_s=2.5e6, in_sync_share=in_sync_share)
    assert size_bytes / round_s > 0.75 * (1 - in_sync_share) * 2.5e6


def test_second_read_of_a_partition_replaces_the_first():
    catch_up = CatchUp()
    allowed = catch_up.allow(0, bytes_in=0, max_bytes=PARTITION_BYTES)
    catch_up.on_read(0, allowed, is_limited=True)
    assert catch_up.allow(1, bytes_in=0, max_bytes=PARTITION_BYTES) == 0
    assert catch_up.allow(0, bytes_in=0, max_bytes=PARTITION_BYTES) == allowed
