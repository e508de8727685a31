"""Deadlines that are often moved: each is due once, at its time."""

import random

from broker.coordination.deadlines import Deadlines


def test_the_earliest_deadline_is_due_first_and_each_once():
    deadlines: Deadlines[str] = Deadlines()
    for key, at_ms in (("b", 20), ("a", 10), ("c", 30)):
        deadlines.set(key, at_ms)
    assert None is deadlines.pop_due(9)
    assert [deadlines.pop_due(25) for _ in range(3)] == ["a", "b", None]
    assert [deadlines.pop_due(100) for _ in range(2)] == ["c", None]


def test_a_deadline_can_be_moved_and_cleared():
    deadlines: Deadlines[str] = Deadlines()
    for key in "abc":
        deadlines.set(key, 10)
    deadlines.set("a", 50)
    deadlines.set("b", 5)
    deadlines.clear("c")
    assert deadlines.next_ms == 5
    assert [deadlines.pop_due(49) for _ in range(2)] == ["b", None]
    assert [deadlines.pop_due(50) for _ in range(2)] == ["a", None]


def test_moving_a_deadline_a_thousand_times_leaves_one_entry():
    deadlines: Deadlines[str] = Deadlines()
    for now_ms in range(1000):
        deadlines.set("a", now_ms + 10)
    assert len(deadlines._heap) == 1


def test_random_changes_match_a_dict():
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")  # noqa: T201 - shown when the test fails
    chance = random.Random(seed)
    deadlines: Deadlines[int] = Deadlines()
    model: dict[int, float] = {}
    now_ms = 0
    for _ in range(5000):
        key = chance.randrange(20)
        match chance.randrange(4):
            case 0 | 1:
                model[key] = now_ms + chance.randrange(50)
                deadlines.set(key, model[key])
            case 2:
                model.pop(key, None)
                deadlines.clear(key)
            case 3:
                now_ms += chance.randrange(20)
                due = sorted(at_ms for at_ms in model.values() if at_ms <= now_ms)
                found = []
                while (popped := deadlines.pop_due(now_ms)) is not None:
                    found.append(model.pop(popped))
                assert found == due
        if model:
            assert deadlines.next_ms is not None
            assert deadlines.next_ms <= min(model.values())
