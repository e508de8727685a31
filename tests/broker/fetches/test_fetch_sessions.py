"""Fetch sessions: epochs, limited slots in which brokers come before clients, and changes-only answers."""

import itertools

import pytest

from broker.async_purgatory import AsyncPurgatory
from broker.fetches.fetch_sessions import EPOCH_MAX, STALE_AFTER_S, FetchMetadata, FetchSessions, has_changed, note_sent
from broker.fetches.fetch_set import FetchedPartition, FetchSet
from broker.fetches.fetch_values import FetchResult, Follower, ReadPosition
from broker.replication.replica import Fetched
from logstore.log_answers import LogSlice
from wire.errors import ErrorCode, RefusedError

BROKER = Follower(2, 20)


class Sessions(FetchSessions):
    """Two slots, and a clock that the test moves."""

    def __init__(self, slots: int = 2) -> None:
        self.time_s = 1000.0
        ids = itertools.count(1)
        super().__init__(slots=slots, new_id=lambda: next(ids), now_s=lambda: self.time_s)

    def begin(self, size: int = 1, *, follower: Follower | None = None, connection: object = None):
        """Open a session, over a new connection unless one is given."""
        fetched = FetchSet(AsyncPurgatory(None), follower=follower)
        fetched.add("t", [(index, ReadPosition(0, 1)) for index in range(size)])
        return self.open(fetched, uses_topic_ids=False, connection=connection or object())

    def refusal(self, session_id: int, epoch: int, *, follower=None, uses_topic_ids=False) -> ErrorCode:
        with pytest.raises(RefusedError) as caught:
            self.resume(
                FetchMetadata(session_id, epoch), follower=follower, uses_topic_ids=uses_topic_ids, connection=object()
            )
        return caught.value.code

    def use(self, session, epoch: int, connection: object = None):
        return self.resume(
            FetchMetadata(session.session_id, epoch),
            follower=session.follower,
            uses_topic_ids=False,
            connection=connection or session.connection,
        )


def test_each_request_has_the_next_epoch():
    sessions = Sessions()
    session = sessions.begin()
    assert session is sessions.use(session, 1)
    assert session is sessions.use(session, 2)
    assert sessions.refusal(session.session_id, 2) == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert sessions.refusal(session.session_id, 4) == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert session is sessions.use(session, 3)


def test_epoch_1_follows_the_last_epoch():
    sessions = Sessions()
    session = sessions.begin()
    session.epoch = EPOCH_MAX
    sessions.use(session, EPOCH_MAX)
    assert session is sessions.use(session, 1)


def test_a_session_can_only_be_used_by_the_follower_that_opened_it():
    """S9: a consumer that guesses a follower's session id cannot acknowledge records for it."""
    sessions = Sessions()
    session = sessions.begin(follower=BROKER)
    for other in (None, Follower(3, 30), Follower(2, 19)):
        assert sessions.refusal(session.session_id, 1, follower=other) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        sessions.close(session.session_id, follower=other)
    assert session is sessions.use(session, 1)


def test_an_unknown_session_and_a_switch_to_topic_ids_are_refused():
    sessions = Sessions()
    assert sessions.refusal(77, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    session = sessions.begin()
    assert sessions.refusal(session.session_id, 1, uses_topic_ids=True) == ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
    assert sessions.refusal(session.session_id, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_without_a_free_slot_a_client_gets_no_session():
    sessions = Sessions(slots=2)
    assert [sessions.begin() is not None for _ in range(3)] == [True, True, False]
    assert len(sessions) == 2
    assert Sessions(slots=0).begin() is None


def test_a_stale_session_gives_up_its_slot():
    sessions = Sessions()
    stale, used = sessions.begin(), sessions.begin()
    sessions.time_s += STALE_AFTER_S
    sessions.use(used, 1)
    assert sessions.begin() is not None
    assert sessions.refusal(stale.session_id, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert used is sessions.use(used, 2)


def test_a_broker_evicts_the_smallest_session_of_a_client_and_never_that_of_a_broker():
    sessions = Sessions()
    large, small = sessions.begin(9), sessions.begin(2)
    assert sessions.begin(follower=BROKER) is not None
    assert sessions.refusal(small.session_id, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert sessions.begin(follower=Follower(3, 30)) is not None
    assert sessions.refusal(large.session_id, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert sessions.begin(follower=Follower(4, 40)) is None
    sessions.time_s += STALE_AFTER_S
    assert sessions.begin(1000) is None


def test_a_larger_session_evicts_a_smaller_one_that_is_old_enough():
    sessions = Sessions()
    small, other = sessions.begin(1), sessions.begin(5)
    assert sessions.begin(9) is None, "a new session keeps its slot for a while"
    sessions.time_s += STALE_AFTER_S
    sessions.use(small, 1)
    sessions.use(other, 1)
    assert sessions.begin(1) is None
    assert sessions.begin(3) is not None
    assert sessions.refusal(small.session_id, 2) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_a_connection_has_one_session_and_a_broker_has_one_over_all_connections():
    sessions = Sessions(slots=9)
    consumer, other = sessions.begin(), sessions.begin()
    again = sessions.begin(connection=consumer.connection)
    assert sessions.refusal(consumer.session_id, 1) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    before = sessions.begin(follower=BROKER)
    restarted = sessions.begin(follower=BROKER._replace(broker_epoch=21))
    assert sessions.refusal(before.session_id, 1, follower=BROKER) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert len(sessions) == 3
    for session in (other, again, restarted):
        assert session is sessions.use(session, 1)


@pytest.mark.parametrize("follower", [None, BROKER])
def test_a_session_ends_with_the_connection_that_used_it_last(follower):
    sessions = Sessions()
    session = sessions.begin(follower=follower)
    first, second = session.connection, object()
    sessions.use(session, 1, connection=second)
    sessions.on_connection_lost(first)
    assert session is sessions.use(session, 2)
    sessions.on_connection_lost(second)
    sessions.on_connection_lost(second)
    assert len(sessions) == 0
    assert sessions.refusal(session.session_id, 3, follower=follower) == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert not sessions._by_client


def test_a_session_that_moves_to_another_sessions_connection_replaces_it():
    sessions = Sessions()
    session, other = sessions.begin(), sessions.begin()
    sessions.use(session, 1, connection=other.connection)
    assert len(sessions) == 1
    assert session is sessions.use(session, 2)


def test_an_incremental_answer_contains_only_changed_partitions():
    partition = FetchedPartition(FetchSet(AsyncPurgatory(None), follower=None), "t", 0, ReadPosition(0, 1))

    def answered(data: bytes = b"", high_watermark: int = 5, log_start_offset: int = 0) -> FetchResult:
        return FetchResult(Fetched(LogSlice(data, 0, 0), high_watermark, log_start_offset, 9), None)

    assert has_changed(partition, answered())
    note_sent(partition, answered())
    assert not has_changed(partition, answered())
    assert has_changed(partition, answered(b"records"))
    assert has_changed(partition, answered(high_watermark=6))
    assert has_changed(partition, answered(log_start_offset=1))
    refused = FetchResult(None, RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "no"))
    assert has_changed(partition, refused)
    note_sent(partition, refused)
    assert has_changed(partition, refused), "an error is repeated until it is over"
    assert has_changed(partition, answered()), "the end of an error is a change"
