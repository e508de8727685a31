"""A damaged checkpoint file is rejected as a whole: a flipped bit costs a scan, never a record (S1, S12, S18)."""

import pytest

from logstore.files.checkpoints import CheckpointError, RecoveryLine, RecoveryPoint, parse_checkpoint, render_checkpoint
from tests.logstore.harness.damaged_logs import CONFIG, a_log, flip, records_around_damage, reopen
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage


def test_a_checkpoint_is_read_as_it_was_written():
    for lines in ([], ["one"], ["1 2 3", "4 5 6"]):
        assert parse_checkpoint(render_checkpoint(lines)) == lines


def test_a_checkpoint_without_a_checksum_is_read_as_kafka_reads_it():
    assert parse_checkpoint(b"0\n1\n1 2 3\n") == ["1 2 3"]
    with pytest.raises(CheckpointError, match="announces 2 lines"):
        parse_checkpoint(b"0\n2\n1 2 3\n")
    with pytest.raises(CheckpointError, match="version 2"):
        parse_checkpoint(b"2\n1\n1 2 3\n")


def parse_line(text):
    return RecoveryLine.parse([int(word) for word in text.split()])


@pytest.mark.parametrize(
    ("text", "first_base_offset", "segment_sizes"),
    [
        ("90 80 700 85 1 12", None, ()),
        ("90 80 700 85 1 12 0", 0, ()),
        ("90 80 700 85 1 12 10 4900 80 700", 10, ((10, 4900), (80, 700))),
    ],
)
def test_a_line_of_the_recovery_points_keeps_its_stored_form(text, first_base_offset, segment_sizes):
    line = RecoveryLine(
        point=RecoveryPoint(offset=90, segment_base_offset=80, position=700),
        producers_end_offset=85,
        has_transactions=True,
        start_offset=12,
        first_base_offset=first_base_offset,
        segment_sizes=segment_sizes,
    )
    assert parse_line(text) == line
    assert line.render() == text


def test_a_shorter_line_of_an_earlier_release_leaves_the_later_fields_unknown():
    point = RecoveryPoint(90, 80, 700)
    assert parse_line("90 80 700") == RecoveryLine(point)
    assert parse_line("90 80 700 0") == RecoveryLine(point, producers_end_offset=0)
    assert parse_line("90 80 700 85 1") == RecoveryLine(point, producers_end_offset=85, has_transactions=True)


def test_a_listed_segment_without_a_size_is_ignored():
    assert parse_line("90 80 700 85 0 12 10 4900 80").segment_sizes == ((10, 4900),)


def test_a_line_without_a_whole_recovery_point_is_rejected():
    with pytest.raises(CheckpointError):
        parse_line("90 80")


def test_no_flipped_bit_and_no_missing_end_goes_unnoticed():
    whole = render_checkpoint(["1 2 3", "4 5 6"])
    for position in range(len(whole)):
        with pytest.raises(CheckpointError):
            parse_checkpoint(whole[:position])
        for bit in range(8):
            flipped = bytearray(whole)
            flipped[position] ^= 1 << bit
            with pytest.raises(CheckpointError):
                parse_checkpoint(bytes(flipped))


@pytest.mark.ci
@pytest.mark.parametrize("name", ["recovery-point", "log-start", "replication"])
def test_s18_a_bit_flipped_in_a_checkpoint_truncates_and_hides_nothing(name):
    path = f"data/{name}-offset-checkpoint"
    size_bytes = len(a_log(12, checkpointed=12)[0].file(path).live)
    for position in range(size_bytes * 8):
        storage, log_path = a_log(12, checkpointed=12)
        before = len(storage.file(log_path).live)
        flip(storage, path, position // 8, position % 8)
        _, log = reopen(storage)
        assert len(storage.file(log_path).live) == before, position
        assert records_around_damage(log) == [*range(12)], position
        assert append(log, [b"another"], epoch=9).base_offset == 12, position


@pytest.mark.ci
def test_s5_a_bit_flipped_in_the_leader_epochs_changes_no_history():
    def made():
        storage = SimulatedStorage()
        owner = Owner(storage).open(CONFIG)
        log = owner.log(config=CONFIG)
        for index in range(12):
            append(log, [b"record-%02d" % index], epoch=1 if index < 4 else 3)
        owner.settle()
        owner.directory.checkpoint()
        owner.settle()
        storage.kill()
        return storage, f"{log.folder}/leader-epoch-checkpoint"

    storage, path = made()
    for position in range(len(storage.file(path).live) * 8):
        storage, path = made()
        flip(storage, path, position // 8, position % 8)
        _, log = reopen(storage)
        assert log.leader_epochs._entries == [(1, 0), (3, 4)], position
