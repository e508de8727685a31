"""A change of a group is undone if the log refuses it, and revealed only when the log has committed it (G1)."""

from broker.coordination.effects import Effects, LogRecord, Now
from broker.groups.journal import Journal
from wire.errors import ErrorCode

NOW = Now(0, 0)
FULL = ErrorCode.COORDINATOR_NOT_AVAILABLE


def journal_with_write(events):
    effects = Effects()
    journal = Journal(effects)
    for name in "ab":
        journal.write([LogRecord(name.encode(), b"")], lambda _, name=name: events.append(f"undo {name}"))
    journal.when_appended(lambda code: events.append(f"append {code.name}"))
    journal.when_committed(events.append)
    (write,) = effects.take_writes()
    assert [record.key for record in write.records] == [b"a", b"b"]
    return journal, write


def test_a_refused_write_is_undone_backwards_and_holds_up_no_later_answer():
    events = []
    journal, write = journal_with_write(events)
    write.failed(FULL, NOW)
    journal.when_committed(events.append)
    assert events == ["undo b", "undo a", f"append {FULL.name}", FULL, ErrorCode.NONE]


def test_an_overdue_write_stays_and_nothing_is_revealed_until_it_is_committed():
    events = []
    journal, write = journal_with_write(events)
    write.appended()
    journal.when_committed(events.append)
    assert events == ["append NONE"]
    write.failed(FULL, NOW)
    journal.when_committed(events.append)
    write.committed(NOW)
    journal.when_committed(events.append)
    assert events == ["append NONE", FULL, FULL, FULL, ErrorCode.NONE]
