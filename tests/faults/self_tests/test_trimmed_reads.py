"""The checker of S36 finds a read below an acknowledged trim, and accepts only the invariant's exceptions."""

import pytest

from tests.faults.harness.checkers.trimmed_reads import Read, Trim, check_trimmed_reads

TRIM = Trim("t-0", before_offset=10, acknowledged_s=5.0, leader_epoch=3, in_sync_ids=(1, 2))
"""Node 3 is down."""
READ = Read("t-0", began_s=6.0, served_by=3, leader_epoch=4, first_offset=9)
"""Node 3 is back, leads, and serves the last trimmed record."""


def found(trims: list[Trim], read: Read) -> list[tuple[str, str]]:
    return [(violation.name, violation.partition) for violation in check_trimmed_reads(trims, [read])]


@pytest.mark.parametrize(
    ("trim", "read"),
    [
        pytest.param(TRIM, READ, id="returned replica"),
        pytest.param(TRIM, READ._replace(served_by=1, leader_epoch=3), id="leader of the trim"),
        pytest.param(TRIM, READ._replace(leader_epoch=3), id="replica out of sync that knows the trim's epoch"),
        pytest.param(TRIM, READ._replace(served_by=2, leader_epoch=2), id="former leader that was in sync"),
        pytest.param(TRIM, READ._replace(batch_last_offset=9), id="whole trimmed batch in a Kafka fetch"),
        pytest.param(TRIM._replace(in_sync_ids=(1,), eligible_ids=(2,)), READ, id="another replica was eligible"),
    ],
)
def test_trimmed_record_is_found(trim: Trim, read: Read):
    assert found([trim], read) == [("trimmed-read", "t-0")]


@pytest.mark.parametrize(
    ("trim", "read"),
    [
        pytest.param(TRIM, READ._replace(first_offset=10), id="first record that is kept"),
        pytest.param(TRIM, READ._replace(began_s=4.9), id="read began before the acknowledgement"),
        pytest.param(TRIM, READ._replace(partition="t-1"), id="another partition"),
        pytest.param(TRIM, READ._replace(batch_last_offset=10), id="trimmed part of a batch in a Kafka fetch"),
        pytest.param(TRIM._replace(in_sync_ids=(1,), eligible_ids=(3,)), READ, id="eligible replica"),
        pytest.param(TRIM, READ._replace(leader_epoch=2), id="replaced leader"),
    ],
)
def test_allowed_read_is_accepted(trim: Trim, read: Read):
    assert found([trim], read) == []


def test_exception_for_one_trim_does_not_excuse_the_records_below_an_earlier_trim():
    missed = Trim("t-0", before_offset=20, acknowledged_s=5.5, leader_epoch=3, in_sync_ids=(1,), eligible_ids=(3,))
    assert found([TRIM, missed], READ._replace(first_offset=10)) == []
    assert found([TRIM, missed], READ) == [("trimmed-read", "t-0")]
