"""The leader epochs by which replicas find where their logs diverge (KIP-101, KIP-279, KIP-320; S4)."""

import pytest

from logstore.files.checkpoints import CheckpointError
from logstore.log.leader_epochs import EpochStart, LeaderEpochs


def epochs(*entries):
    return LeaderEpochs([EpochStart(*entry) for entry in entries])


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        (-1, (-1, -1)),  # no epoch: a follower that has nothing yet
        (0, (0, 5)),  # older than all known epochs: its records are deleted, and it ends where the first known begins
        (1, (1, 5)),
        (2, (2, 10)),
        (3, (2, 10)),  # unknown here: the largest below it, and its end
        (4, (2, 10)),
        (5, (5, 20)),
        (7, (5, 20)),
        (8, (8, 33)),  # the latest epoch ends where the log ends
        (9, (-1, -1)),  # newer than the log's latest epoch
        (2**31 - 1, (-1, -1)),
    ],
)
def test_an_epoch_ends_where_the_next_one_begins(asked, answer):
    """The rules of OffsetsForLeaderEpoch (KIP-101, KIP-279)."""
    assert epochs((2, 5), (5, 10), (8, 20)).end_offset_for(asked, 33) == answer


def test_an_epoch_in_which_nothing_followed_ends_where_it_began():
    assert epochs((2, 5), (8, 20)).end_offset_for(8, 20) == (8, 20)


def test_without_history_there_is_no_answer():
    assert LeaderEpochs().end_offset_for(3, 10) == (-1, -1)
    assert LeaderEpochs().latest is None


def test_epochs_never_fall():
    """S4: otherwise two records could get the same offset."""
    history = epochs((2, 5))
    with pytest.raises(AssertionError, match="S4"):
        history.assign(1, 9)


def test_an_epoch_without_records_gives_way_to_its_successor():
    history = epochs((2, 5))
    history.assign(3, 9)
    history.assign(4, 9)
    assert history._entries == [(2, 5), (4, 9)]


@pytest.mark.parametrize(("offset", "epoch"), [(4, None), (5, 2), (9, 2), (10, 5), (99, 5)])
def test_every_offset_was_written_in_the_epoch_that_was_in_force(offset, epoch):
    assert epochs((2, 5), (5, 10)).epoch_for(offset) == epoch


def test_truncating_the_end_forgets_what_began_there():
    history = epochs((2, 5), (5, 10), (8, 20))
    history.truncate_from_end(10)
    assert history._entries == [(2, 5)]
    assert history.is_dirty


def test_truncating_the_start_keeps_the_epoch_in_force():
    history = epochs((2, 5), (5, 10), (8, 20))
    history.truncate_from_start(15)
    assert history._entries == [(5, 15), (8, 20)]


def test_the_file_reads_back():
    history = epochs((2, 5), (5, 10))
    assert LeaderEpochs.parse(history.render())._entries == history._entries


@pytest.mark.parametrize(
    "text", [b"", b"0\n2\n1 1\n", b"0\n1\nx 1\n", b"0\n2\n2 5\n1 9\n", b"0\n2\n1 5\n2 5\n", b"9\n0\n"]
)
def test_a_malformed_file_is_refused(text):
    with pytest.raises(CheckpointError):
        LeaderEpochs.parse(text)
