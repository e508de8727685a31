"""Tests against a real cluster, which the fixtures start; installing Kraft has added them to pytest.

pytest test_signup_service.py
"""

from collections.abc import Iterator

import pytest
from fastapi.testclient import TestClient
from signup_service import Signup, app

from kraft_log import Client
from kraft_log.testing import Cluster


@pytest.fixture
def service(kraft_cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft_cluster.http_servers)
    with TestClient(app) as service:
        yield service
    kraft_cluster.delete_topic("signups")


def test_a_signup_becomes_a_job(service: TestClient, kraft_client: Client) -> None:
    assert service.post("/signups", json={"address": "alice@example.com"}).status_code == 202
    assert [record.json(Signup) for record in kraft_client.read("signups")] == [Signup(address="alice@example.com")]


def test_a_change_of_the_leader_costs_no_signup(
    service: TestClient, kraft_cluster: Cluster, kraft_client: Client
) -> None:
    kraft_cluster.fail_next("produce", "NOT_LEADER_OR_FOLLOWER", times=2)
    assert service.post("/signups", json={"address": "bob@example.com"}).status_code == 202
    assert [record.key for record in kraft_client.read("signups")] == [b"bob@example.com"]
