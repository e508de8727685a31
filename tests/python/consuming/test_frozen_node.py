"""A member whose load balancer sends some attempts to a frozen node loses little time, and keeps its partitions."""

import msgspec
import pytest

from kraft_log import Unavailable
from kraft_log.core.consuming.instance import Instance, Reading
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import Attempts, NoAnswerError
from kraft_log.core.runtimes.blocking_runtime import run


class Balancer:
    """One address with the client's real rules for retries, on a clock that only the waits move."""

    timeout_s, attempt_s, is_far = 60.0, 10.0, False

    def __init__(self):
        self.runtime = self
        self.now_s, self.frozen_count, self.waits_s = 0.0, 0, []
        self.freeze_s = 0.0
        """For how long the client's own process is frozen in its next wait."""

    async def sleep(self, seconds):
        self.now_s += seconds

    async def request(self, call, **options):
        attempts = Attempts(call, options, servers_count=1, timeout_s=self.timeout_s, now_s=self.now_s)
        while True:
            if call.number is not None:
                call.number(call.target)
            if len(self.waits_s) >= self.frozen_count:
                document = {"incarnation": "i", "partitions": []}
                no_records = msgspec.msgpack.encode({"partition_data_list": []})
                return Answer(200, {}, no_records if "/records" in call.target else msgspec.json.encode(document))
            self.waits_s.append(attempts.answer_s(self.now_s))
            self.now_s, self.freeze_s = self.now_s + self.waits_s[-1] + self.freeze_s, 0.0
            silence = NoAnswerError("balancer", "timed out", is_sent=True)
            silence.has_timed_out = True
            attempts.on_silence(silence, self.now_s)


@pytest.fixture
def balancer(monkeypatch):
    balancer = Balancer()
    monkeypatch.setattr("kraft_log.core.consuming.instance.monotonic", lambda: balancer.now_s)
    return balancer


def join(balancer, *, then_frozen):
    instance = Instance(balancer, Reading(["t"], "g"), dict)
    run(instance.join(lambda: True))
    balancer.frozen_count = then_frozen
    return instance


@pytest.mark.parametrize(
    ("send", "waits_s"),
    [
        pytest.param(lambda instance: instance.poll(0, None), [2, 4, 6.1, 10], id="poll"),
        pytest.param(lambda instance: instance.ask_for_rebalance(), [2, 4, 6.1, 10], id="query"),
        pytest.param(lambda instance: instance.delete(), [2, 3], id="deletion"),
        pytest.param(lambda instance: instance.commit({("t", 0): (0, 1)}), [10, 10, 10], id="commit"),
    ],
)
def test_the_first_attempt_is_short_and_grows_but_not_for_a_commit(balancer, send, waits_s):
    run(send(join(balancer, then_frozen=len(waits_s))))
    assert balancer.waits_s == pytest.approx(waits_s)


def test_a_confirmation_dates_from_the_attempt_that_has_succeeded(balancer):
    instance = join(balancer, then_frozen=3)
    run(instance.poll(1, None))
    assert 0 < balancer.now_s == instance.confirmed_s
    balancer.frozen_count += 3
    run(instance.ask_for_rebalance())
    assert instance.confirmed_s == balancer.now_s


def test_a_member_that_was_frozen_itself_keeps_trying(balancer):
    instance = join(balancer, then_frozen=3)
    balancer.freeze_s = 130
    assert run(instance.poll(1, None)) == []


def test_a_query_that_fails_confirms_nothing(balancer):
    instance = join(balancer, then_frozen=100)
    with pytest.raises(Unavailable):
        run(instance.ask_for_rebalance())
    assert instance.confirmed_s < 0
