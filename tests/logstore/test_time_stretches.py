"""The times that a log remembers are those of its present records."""

import pytest

from logstore.time_stretches import STRETCH_BYTES, TimeStretch, TimeStretches
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage


@pytest.mark.parametrize("is_emptied", [False, True])
def test_s4_times_of_truncated_records_do_not_return_when_their_offsets_have_left_the_disk(is_emptied):
    owner = Owner(SimulatedStorage()).open()
    log = owner.log()
    for _ in range(4):
        append(log, [b"old"])
    owner.settle()
    log.advance_high_watermark(4)
    known = TimeStretches(log, 0)
    known.add(stretch := TimeStretch(0, 4, lowest_ms=1, highest_ms=2, size_bytes=STRETCH_BYTES))
    known.store()
    assert TimeStretches(log, 0).at_or_after(0) == stretch
    if is_emptied:
        log.truncate_fully_and_start_at(5)
    else:
        log.truncate_to(2)
        for _ in range(3):
            append(log, [b"new"])
        owner.settle()
        log.advance_high_watermark(5)
        log.delete_records_before(5)
    assert log.log_start_offset == 5
    assert TimeStretches(log, 0).at_or_after(0) is None
