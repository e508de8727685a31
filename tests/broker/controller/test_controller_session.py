"""A broker's session ends no later than the controller can fence it."""

from broker.controller.controller_session import ControllerSession

TIMEOUT_MS = 6_000


def session(*, sent_ms: float = 0, is_certain: bool = True, is_applied: bool = True) -> ControllerSession:
    made = ControllerSession(TIMEOUT_MS)
    made.on_answer(sent_ms=sent_ms, is_certain=is_certain, is_applied=is_applied)
    return made


def test_without_an_answered_heartbeat_there_is_no_session() -> None:
    made = ControllerSession(TIMEOUT_MS)
    assert not made.is_live(0)
    assert not made.is_up_to_date(0)


def test_s15_a_session_counts_from_before_the_heartbeat_was_sent() -> None:
    """The answer may have been slow, and the process may have been paused."""
    made = session(sent_ms=1_000)
    assert made.is_live(1_000 + TIMEOUT_MS - 1)
    assert not made.is_live(1_000 + TIMEOUT_MS)


def test_s15_an_answer_of_a_controller_that_may_have_been_replaced_starts_no_session() -> None:
    """A controller that was paused may answer its own broker before it learns of its successor."""
    made = session(is_certain=False)
    assert not made.is_live(0)
    assert not made.is_up_to_date(0)


def test_s15_a_broker_is_up_to_date_only_if_it_has_applied_the_controllers_metadata() -> None:
    """Then it knows whether it still leads its partitions."""
    made = session(is_applied=False)
    assert made.is_live(0)
    assert not made.is_up_to_date(0)
