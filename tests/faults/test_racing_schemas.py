"""Clients register schemas that exclude each other, while the registry's coordinator is killed (C1, C2)."""

import http.client
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.faults.conftest import Form
from tests.waiting import wait_until

KILLS = 3
ACKNOWLEDGED_BETWEEN_KILLS = 60
TYPES = (("int", 0), ("string", ""), ("boolean", True), ("null", None))
"""No reader of one of them can read another."""


def ask(node, method, path, body=None):
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
    try:
        connection.request(method, path, body and json.dumps(body))
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())
    except (OSError, http.client.HTTPException):
        return 503, None
    finally:
        connection.close()


def schema_of(number, rival):
    kind, default = TYPES[rival]
    return json.dumps(
        {"type": "record", "name": f"R{number}", "fields": [{"name": "n", "type": kind, "default": default}]}
    )


@pytest.mark.long
@pytest.mark.timeout(600)
def test_an_acknowledged_id_stays_and_of_rivals_only_one_gets_in(form: Form, chance):
    cluster = form(3, "broker.session.timeout.ms=2000")
    nodes, is_over, acknowledged, refused = [cluster[one] for one in (1, 2, 3)], threading.Event(), [], []
    rounds = threading.Barrier(len(TYPES))

    def race(rival):
        """All rivals send their schema for the same subject at once, each until it has a verdict."""
        for number in itertools.count():
            rounds.wait()
            status, text = 503, schema_of(number, rival)
            while status == 503 and not is_over.is_set():
                status, answer = ask(chance.choice(nodes), "POST", f"/subjects/s{number}/versions", {"schema": text})
                is_over.wait(0.05 if status == 503 else 0)
            assert status in (200, 409, 503), answer
            if status != 503:
                (acknowledged if status == 200 else refused).append((number, text, answer.get("id")))

    def wait_for_more():
        wanted = len(acknowledged) + ACKNOWLEDGED_BETWEEN_KILLS
        wait_until(lambda: len(acknowledged) >= wanted, "registrations go on", timeout_s=120)

    with ThreadPoolExecutor(len(TYPES)) as threads:
        races = [threads.submit(race, rival) for rival in range(len(TYPES))]
        try:
            for _ in range(KILLS):
                wait_for_more()
                cluster.wait_well("__schemas", 1)
                cluster.leader_of("__schemas", 0).kill()
                wait_for_more()
                cluster.restart_dead()
                cluster.wait_ready()
        finally:
            is_over.set()
            rounds.abort()
    assert all(isinstance(one.exception(), threading.BrokenBarrierError) for one in races), [
        one.exception() for one in races
    ]

    print(f"{len(acknowledged)} acknowledged, {len(refused)} refused")  # noqa: T201 - a run with few proves nothing
    assert (
        len(acknowledged) == len({number for number, _, _ in acknowledged}) == len({one for _, _, one in acknowledged})
    )
    for node in nodes:
        assert [ask(node, "GET", f"/schemas/ids/{one}")[1]["schema"] for _, _, one in acknowledged] == [
            text for _, text, _ in acknowledged
        ]
    stored = {(one["subject"], one["version"]): one["schema"] for one in ask(nodes[0], "GET", "/schemas")[1]}
    assert {version for _, version in stored} == {1}
    assert not {text for _, text, _ in refused} & set(stored.values())
