"""A fetch session keeps the leader's set of partitions equal to the follower's."""

import random
from uuid import UUID

from broker.replication.fetch_session import NO_SESSION, SESSION_EPOCH_MAX, FetchSession, Key
from broker.replication.follower import FetchPosition

A, B, C = ((UUID(int=n), 0) for n in (1, 2, 3))


def at(offset: int) -> FetchPosition:
    return FetchPosition(leader_epoch=1, fetch_offset=offset, last_fetched_epoch=1, log_start_offset=0)


def test_without_a_session_each_request_is_full() -> None:
    session = FetchSession()
    for _ in range(3):
        session.want(A, at(0))
        session.want(B, at(0))
        asked = session.next_request()
        assert (asked.session_id, asked.session_epoch, set(asked.changed)) == (NO_SESSION, 0, {A, B})
        session.on_answer(NO_SESSION)


def test_a_request_in_a_session_has_only_changes() -> None:
    session = FetchSession()
    session.want(A, at(0))
    session.want(B, at(0))
    session.next_request()
    session.on_answer(7)
    session.want(A, at(5))
    session.drop(B)
    asked = session.next_request()
    assert (asked.session_id, asked.session_epoch, list(asked.changed), asked.forgotten) == (7, 1, [A], [B])
    session.on_answer(7)
    asked = session.next_request()
    assert (asked.session_id, asked.session_epoch, asked.changed, asked.forgotten) == (7, 2, {}, [])


def test_epoch_1_follows_the_last_epoch() -> None:
    session = FetchSession()
    session.on_answer(7)
    session._epoch = SESSION_EPOCH_MAX
    session.on_answer(7)
    assert session.next_request().session_epoch == 1


def test_a_partition_that_was_just_fetched_moves_behind_the_others() -> None:
    session = FetchSession()
    for key in (A, B, C):
        session.want(key, at(0))
    session.want(A, at(9))
    assert list(session.next_request().changed) == [B, C, A]


def test_after_a_reset_a_full_request_closes_the_old_session() -> None:
    session = FetchSession()
    session.want(A, at(0))
    session.next_request()
    session.on_answer(7)
    session.next_request()
    session.reset()
    asked = session.next_request()
    assert (asked.session_id, asked.session_epoch, set(asked.changed)) == (7, 0, {A})
    session.on_answer(8)
    assert (session.next_request().session_id, session.next_request().session_epoch) == (8, 1)


def test_the_leader_always_knows_the_wanted_partitions() -> None:
    chance = random.Random(20)
    session = FetchSession()
    known: dict[Key, int] = {}
    for step in range(2_000):
        for _ in range(chance.randrange(4)):
            key = chance.choice((A, B, C))
            if chance.random() < 0.3:
                session.drop(key)
            else:
                session.want(key, at(step))
        if chance.random() < 0.05:
            session.reset()
        asked = session.next_request()
        if asked.session_epoch == 0:
            known.clear()
        for key in asked.forgotten:
            known.pop(key, None)
        known.update({key: position.fetch_offset for key, position in asked.changed.items()})
        assert known == {key: position.fetch_offset for key, position in session.wanted.items()}
        session.on_answer(chance.choice((7, 7, 7, NO_SESSION)))
