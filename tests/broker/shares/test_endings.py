"""`Endings` against a model that has one entry for each offset (Q11)."""

import random

from broker.groups.share import endings, updates
from broker.groups.share.endings import Endings
from broker.groups.share.state import Ending, ShareState

OFFSETS = 60


def test_q11_each_ending_is_true_or_unknown_and_its_changes_give_the_whole_record(monkeypatch):
    monkeypatch.setattr(endings, "ENDINGS_MAX", 8)
    state = ShareState(next_offset=0, endings_known_from=0)
    record = Endings(state)
    model = dict.fromkeys(range(OFFSETS))
    for _ in range(300):
        first = random.randrange(OFFSETS)
        end = min(OFFSETS, first + random.randint(0, 6))
        action = random.random()
        if action < 0.05:
            record.truncate(first)
            model |= dict.fromkeys(range(first, OFFSETS))
        elif action < 0.1:
            record.discard_letters()
            model |= {offset: Ending.DISCARDED for offset in model if model[offset] is Ending.DEAD}
        elif action < 0.15:
            offsets = [offset for offset in range(first, OFFSETS, 2) if model[offset] is None]
            record.note_all([(offset, offset + 1) for offset in offsets], Ending.DROPPED)
            model |= dict.fromkeys(offsets, Ending.DROPPED)
        else:
            ending = random.choice([None, Ending.DEAD, Ending.DISCARDED, Ending.SKIPPED])
            record.note(first, end, ending)
            model |= dict.fromkeys(range(first, end), ending)

        for offset, ending in model.items():
            assert record.at(offset) is ending or (record.at(offset) is Ending.UNKNOWN and offset < record.known_from)
        state = updates.applied(state, ShareState(endings=list(record.changed.values())))
        record.changed = {}
        assert state.endings == record.ranges
        assert len(record.ranges) <= 8


def test_q11_consecutive_jobs_with_one_ending_take_one_range(monkeypatch):
    monkeypatch.setattr(endings, "ENDINGS_MAX", 2)
    record = Endings(ShareState(endings_known_from=0))
    for offset in (3, 5, 4, 6, 2):
        record.note(offset, offset + 1, Ending.DEAD)
    record.note(7, 2**40, Ending.SKIPPED)
    assert [record.at(offset) for offset in (1, 2, 6, 7, 2**40)] == [
        None,
        Ending.DEAD,
        Ending.DEAD,
        Ending.SKIPPED,
        None,
    ]
