"""Both clients schedule, list and cancel records, also when answers are lost (D4)."""

import datetime as dt
from zoneinfo import ZoneInfo

import pytest

from kraft_log import Refused, ScheduledMessage
from kraft_log.core.producing import scheduler
from tests.python.harness.both_clients import values
from tests.waiting import wait_until


def test_a_record_comes_at_its_time_and_a_cancelled_one_never(kraft, topic):
    at = dt.datetime.now(dt.timezone(dt.timedelta(hours=2))).replace(microsecond=0) + dt.timedelta(days=1)
    assert kraft.schedule(topic, "never", id="cart/17", at=at).due == at
    soon = kraft.schedule(topic, {"to": "alice"}, key="alice", headers={"a": "b"}, delay_s=0.1)
    record = next(kraft.read(topic, follow=True))
    assert (record.json(), record.key, record.headers["a"]) == ({"to": "alice"}, b"alice", b"b")
    assert record.headers["__schedule.id"] == soon.id.encode()
    assert soon.due.timestamp() * 1000 <= record.timestamp + 0.5
    assert kraft.cancel_schedule(topic, "cart/17")
    assert not kraft.cancel_schedule(topic, soon.id)
    assert list(kraft.schedules(topic)) == []


def test_a_lost_answer_makes_no_second_schedule_and_no_false_cancel(connect, kraft, proxy, topic):
    lossy = connect(proxy.address)
    kraft.schedule(topic, "later", id="later", delay_s=3600)
    proxy.losses += ["/schedules", "/schedules/later"]
    lossy.schedule(topic, "once", delay_s=0)
    assert lossy.cancel_schedule(topic, "later")
    assert proxy.losses == []
    wait_until(lambda: not list(kraft.schedules(topic)))
    assert values(kraft.read(topic)) == ["once"]


def test_many_records_are_scheduled_in_order_until_one_is_refused(kraft, topic, monkeypatch):
    monkeypatch.setattr(scheduler, "SCHEDULES_MAX", 4)
    monkeypatch.setattr(scheduler, "PAGE_SCHEDULES", 3)
    messages = [ScheduledMessage("v", id=name, delay_s=3600 + 60 * at) for at, name in enumerate("aabcdefg")]
    assert [schedule.id for schedule in kraft.schedule_many(topic, messages)] == [*"aabcdefg"]
    assert [schedule.id for schedule in kraft.schedules(topic)] == [*"abcdefg"]
    with pytest.raises(Refused, match="never comes") as refused:
        kraft.schedule_many(topic, [*messages[2:], ScheduledMessage("v", id="z", cron="0 0 31 2 *", timezone="UTC")])
    assert refused.value.progress.written_count == 6
    with pytest.raises(ValueError, match="delay_s") as invalid:
        kraft.schedule_many(topic, [*messages[2:], ScheduledMessage("v", delay_s=float("inf"))])
    assert invalid.value.__notes__ == ["schedule_many has scheduled the first 4 messages"]
    assert invalid.value.progress == (4, (), ())


def test_a_repeating_schedule_can_be_declared_at_every_start(kraft, topic):
    declared = [kraft.schedule(topic, "daily", id="d", cron="0 3 1 1 *", timezone="Europe/Berlin") for _ in range(2)]
    assert (declared[1].due, declared[1].is_replacement) == (declared[0].due, True)
    assert list(kraft.schedules(topic)) == declared[:1]


@pytest.mark.parametrize(
    "timing",
    [{"at": dt.datetime(2030, 1, 1)}, {"delay_s": float("nan")}, {"timezone": dt.timezone.max}],  # noqa: DTZ001 - the mistake
)
def test_an_unclear_time_is_refused_before_any_request(connect, timing):
    with pytest.raises(ValueError, match="must be a"):
        connect("127.0.0.1:1").schedule("t", "v", **timing)


def test_a_record_that_was_read_is_scheduled_again_with_a_timedelta(kraft, topic):
    kraft.send(topic, "remind", key="alice", headers={"trace": "7"})
    kraft.schedule(topic, *kraft.read(topic), delay_s=dt.timedelta(milliseconds=1))
    wait_until(lambda: not list(kraft.schedules(topic)))
    assert [(one.key, one.text, one.headers["trace"]) for one in kraft.read(topic)] == [(b"alice", "remind", b"7")] * 2


def test_a_scheduled_message_is_never_written_at_once(kraft, topic):
    message = ScheduledMessage("remind", delay_s=3600)
    for write, value in ((kraft.send, message), (kraft.send, [message]), (kraft.send_many, [message])):
        with pytest.raises(TypeError, match="schedule_many"):
            write(topic, value)
    assert list(kraft.read(topic)) == []


def test_a_line_from_celery_is_stored_in_the_standard_form_with_a_warning(kraft, topic):
    with pytest.warns(UserWarning, match="MON#1"):
        made = kraft.schedule(topic, "v", id="a", cron="0 23-1 1-7 * MON", timezone=ZoneInfo("Asia/Tokyo"))
    assert (made.cron, made.timezone) == ("0 23,0-1 1-7 * MON", "Asia/Tokyo")
    assert list(kraft.schedules(topic)) == [made]


def test_a_deduplication_id_enqueues_a_job_once_and_a_lost_response_is_no_duplicate(connect, proxy, topic):
    kraft = connect(proxy.address)
    proxy.losses.append("/schedules")
    first, second = (kraft.schedule(topic, text, delay_s=0, deduplication_id="order-17") for text in "ab")
    assert (first.is_duplicate, second.is_duplicate, proxy.losses) == (False, True, [])
    messages = [ScheduledMessage(name, delay_s=0, deduplication_id=name) for name in ("order-17", "c", "c")]
    assert [one.is_duplicate for one in kraft.schedule_many(topic, messages)] == [True, False, True]
    wait_until(lambda: not list(kraft.schedules(topic)))
    assert sorted(values(kraft.read(topic))) == ["a", "c"]
