"""If a leader's log starts in the middle of a batch, a follower that starts there can copy it."""

import pytest

from logstore.storage import PosixStorage
from tests.logstore.harness.owner import Owner, append, read_all
from wire.errors import RefusedError


@pytest.fixture
def logs(tmp_path):
    leading, following = (Owner(PosixStorage(), str(tmp_path / name), reserved_bytes=0).open() for name in "lf")
    yield leading, following
    leading.close()
    following.close()


def test_an_empty_follower_starts_with_the_whole_first_batch(logs):
    leading, following = logs
    leader, follower = leading.log(), following.log()
    append(leader, [b"a", b"b", b"c", b"d"])
    append(leader, [b"e"])
    leading.settle()
    leader.advance_high_watermark(5)
    leader.delete_records_before(2)
    follower.truncate_fully_and_start_at(2)
    fetched = leader.read(2, max_bytes=1 << 20, upper_offset=5).data
    follower.append_replicated(fetched, now_ms=0)
    following.settle()
    assert (follower.log_start_offset, follower.log_end_offset, follower.durable_end_offset) == (0, 5, 5)
    follower.advance_high_watermark(5)
    follower.delete_records_before(2)
    assert read_all(follower) == read_all(leader)


def test_a_log_with_records_does_not_restart_for_a_batch_that_it_holds_in_part(logs):
    leading, following = logs
    leader, follower = leading.log(), following.log()
    append(leader, [b"a", b"b", b"c"])
    append(follower, [b"a", b"b"])
    fetched = leader.read(2, max_bytes=1 << 20, upper_offset=3).data
    with pytest.raises(RefusedError, match="not at offset 2"):
        follower.append_replicated(fetched, now_ms=0)
    assert read_all(follower) == [(0, b"a"), (1, b"b")]
