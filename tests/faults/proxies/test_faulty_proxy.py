"""Both Python clients are exact behind a faulty proxy, and the ledger finds a bug in each of P1 to P3."""

import itertools
import re

import pytest

from kraft_log import Client, KraftError
from kraft_log.core.consuming.instance import Instance
from kraft_log.core.producing.bundles import Bundles
from kraft_log.core.producing.write_rules import Sequencer
from kraft_log.core.requests import requester
from tests.faults.proxies.faulty_proxy import Fault, FaultyProxy, at_random
from tests.faults.proxies.ledger import TIMEOUT_S, Ledger
from tests.python.harness.both_clients import clients_of_kind


def ports_of(cluster):
    return [int(node.http_url.rpartition(":")[2]) for node in cluster.nodes]


@pytest.fixture
def violations(kraft_cluster, kraft_topic, monkeypatch):
    monkeypatch.setattr("kraft_log.core.producing.bundles.REFUSED_S", 0)  # so that bundles meet every fault

    def run(plan, waves, kind="blocking"):
        with (
            FaultyProxy(ports_of(kraft_cluster), plan) as proxy,
            clients_of_kind(kind) as connect,
            Client(kraft_cluster.http_servers) as direct,
        ):
            found = Ledger(connect(proxy.servers, timeout_s=TIMEOUT_S), direct, f"{kraft_topic}-ledger").run(
                range(waves)
            )
            assert proxy.hits
            return found

    return run


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["blocking", "async"])
@pytest.mark.parametrize("waves", [3, pytest.param(20, marks=[pytest.mark.long, pytest.mark.timeout(600)])])
def test_a_faulty_proxy_makes_clients_lose_skip_or_double_nothing(violations, chance, kind, waves):
    assert violations(at_random(chance.random()), waves, kind) == {}


def test_a_consumer_outlasts_a_refusal_that_lost_answers_follow(kraft_cluster, kraft_topic):
    faults = iter([Fault.REFUSED_COPY, Fault.PAGE, Fault.CLOSED])

    def plan(request):
        return next(faults, None) if request.method == "GET" and "/records" in request.path else None

    with FaultyProxy(ports_of(kraft_cluster), plan) as proxy, Client(proxy.servers) as kraft:
        kraft.send(kraft_topic, "a")
        with kraft.consume(kraft_topic, group=kraft_topic) as records:
            assert next(records).text == "a"


def p1_a_page_counts_as_a_refusal(patch):
    patch.setattr(requester, "is_proxy_failure", lambda _: False)


def p2_a_refused_sequence_is_used_again(patch):
    write = Sequencer.write

    async def write_and_keep_sequence(self, *arguments, **options):
        sequence = self._sequence or 0
        try:
            return await write(self, *arguments, **options)
        except KraftError:
            self._sequence = sequence
            raise

    patch.setattr(Sequencer, "write", write_and_keep_sequence)


def p2_a_part_is_repeated_with_new_numbers(patch):
    send = Bundles.send

    async def send_and_forget_numbers(self, parts, *arguments, **options):
        await send(self, parts, *arguments, **options)
        for part in parts:
            part.sequencer.give_up()

    patch.setattr(Bundles, "send", send_and_forget_numbers)


def p3_a_lost_answer_counts_as_received(patch):
    last_sent = property(lambda self: self._sequence - 1, lambda *_: None)
    patch.setattr(Instance, "_received", last_sent, raising=False)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("bug", "fault", "violation"),
    [
        (p1_a_page_counts_as_a_refusal, Fault.PAGE, "stopped"),
        (p2_a_refused_sequence_is_used_again, Fault.FULL_COPY, "lost"),
        (p2_a_part_is_repeated_with_new_numbers, Fault.PAGE, "written twice"),
        (p3_a_lost_answer_counts_as_received, Fault.TWICE, "skipped"),
    ],
)
def test_a_planted_bug_is_found(violations, monkeypatch, bug, fault, violation):
    bug(monkeypatch)
    plan, polls = at_random(0, [fault]), itertools.count()

    def let_the_consumer_advance(request):
        """A consumer whose every creation or poll loses its first answer would stand still until its timeout."""
        is_creation = re.fullmatch("/consumers/[^/]+", request.path)
        is_later_poll = "/instances/" in request.path and request.method == "GET" and next(polls) > 12
        return None if is_creation or is_later_poll else plan(request)

    assert violation in violations(let_the_consumer_advance, 4)
