"""The decisions that `read` and `kraft consume` share."""

from kraft_log.core.consuming.read_positions import NO_END, ReadPositions
from kraft_log.core.consuming.time_spans import TimeSpans


def test_an_offset_is_passed_on_once_and_only_within_the_range():
    positions = ReadPositions()
    positions.begin(0, 2, range(4, 10))
    positions.begin(1, 5, range(5, 5))
    assert positions.advance(0, 6) == range(4, 10)
    assert positions.advance(0, 3) == range(6, 10)
    assert positions.offsets == {0: 6}
    assert positions.advance(0, 12) == range(6, 10)
    assert positions.is_finished


def test_a_range_of_time_continues_after_each_span_up_to_the_end_at_its_start():
    spans = TimeSpans("t", 100, 200)
    positions = ReadPositions(spans)
    positions.begin(0, 0, range(50))
    positions.take_span(0, {"start_offset": 5, "end_offset": 8})
    assert positions.advance(0, 20) == range(5, 8)
    assert (spans.due, positions.is_finished) == ({0: 8}, False)
    positions.take_span(0, {"start_offset": 40, "end_offset": None})
    assert positions.advance(0, 60) == range(40, 50)
    assert positions.is_finished


def test_a_reader_leaves_a_node_once_for_all_partitions_that_have_failed_for_three_seconds():
    positions = ReadPositions()
    for partition in (0, 1):
        positions.begin(partition, 0, range(NO_END))
    changes = [(now_s, at) for now_s in range(9) for at in (0, 1) if positions.note_outage(at, "no leader", now_s)]
    assert changes == [(4, 0), (8, 0)]
    positions.advance(0, 0)
    assert not positions.note_outage(0, "no leader", 100)


def test_s17_the_positions_belong_to_the_first_topic_id():
    positions = ReadPositions()
    assert [positions.is_of_topic(found) for found in (None, "a", None, "b", "a")] == [True, True, True, False, True]


def test_a_long_pause_between_two_failures_counts_only_ten_seconds_of_outage():
    positions = ReadPositions()
    for now_s in (100, 101, 701, 702):
        positions.note_outage(0, "no leader", now_s)
    assert 702 - positions.outages[0].since_s == 1 + 10 + 1
