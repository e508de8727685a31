"""A power failure neither loses nor separates the quorum's files while they are set aside."""

from kraft.files.disk import move_files
from tests.real_syncs import RealSyncs


def test_a_move_of_files_becomes_durable_in_steps_that_a_start_can_complete(tmp_path, monkeypatch):
    (tmp_path / "journal").write_bytes(b"entries")
    syncs = RealSyncs(tmp_path, monkeypatch)
    move_files(tmp_path, ["journal", "missing"], "old")
    assert [set(state) for state in syncs.states] == [
        {"journal", "old.moving"},  # the mark of an unfinished move comes before any file moves
        {"journal", "old.moving", "old.moving/journal"},  # the new name comes before the old name goes
        {"old.moving", "old.moving/journal"},  # the old name goes before the mark
        {"old", "old/journal"},
    ]
