"""Both clients write each record once, although a proxy hides answers or limits the size of requests (P2)."""

import json

import pytest

from kraft_log import KraftError, OutcomeUnknown, Refused, ScheduledMessage
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.requester import Requester
from tests.python.harness.both_clients import values


@pytest.fixture
def replace_answer(monkeypatch):
    """Return a function after whose call the next POST to a route is carried out, but gets another answer."""
    send, replacements = Requester._send, {}

    async def send_and_replace(requester, attempt):
        answer = await send(requester, attempt)
        route = attempt.call.target.partition("?")[0].rpartition("/")[2]
        return replacements.pop(route, answer) if attempt.call.method == "POST" and answer.status == 200 else answer

    def replace(route, status, **fields):
        replacements[route] = Answer(status, {}, json.dumps(fields).encode())

    monkeypatch.setattr(Requester, "_send", send_and_replace)
    return replace


def test_a_receipt_is_true_after_any_refusal_of_a_second_copy(kraft, topic, replace_answer):
    for status in (400, 403, 404, 413, 507):
        replace_answer("records", status, error_code=status, message="no", outcome="not_written")
        with pytest.raises(KraftError):
            kraft.send(topic, "hidden", partition=0)
        receipt = kraft.send(topic, str(status), partition=0)
        assert values(kraft.read(topic))[receipt.offset] == str(status)


def test_the_json_of_another_program_is_no_receipt(kraft, topic, replace_answer):
    replace_answer("records", 200, message="please log in")
    with pytest.raises(OutcomeUnknown, match="please log in"):
        kraft.send(topic, "a")


def test_schedules_with_an_unknown_outcome_are_in_doubt(kraft, topic, replace_answer):
    replace_answer("schedules:batch", 500, error_code=500, message="a bug")
    with pytest.raises(OutcomeUnknown) as failure:
        kraft.schedule_many(topic, [ScheduledMessage("v", delay_s=3600)] * 2)
    assert failure.value.progress == (0, (), (0, 1))


def test_requests_shrink_to_a_proxys_limit_and_the_error_names_it(kraft, topic, monkeypatch):
    send = Requester._send

    async def send_if_small(requester, attempt):
        return Answer(413, {}, b"<html>") if len(attempt.call.body or b"") > 900 else await send(requester, attempt)

    monkeypatch.setattr(Requester, "_send", send_if_small)
    texts = [*(letter * 300 for letter in "abcde"), "f" * 1000, "g"]
    later = [ScheduledMessage(text, id=text[0], delay_s=3600) for text in texts]
    for write, messages in ((kraft.send_many, texts), (kraft.schedule_many, later)):
        with pytest.raises(Refused, match=r"a proxy responded with 413.* its limit") as failure:
            write(topic, messages)
        assert failure.value.progress == (5, (), ())
    assert values(kraft.read(topic)) == texts[:5]
    assert sorted(schedule.id for schedule in kraft.schedules(topic)) == [*"abcde"]
