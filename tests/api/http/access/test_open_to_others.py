"""A node that other machines reach lets in only clients that log in, even while access control is off."""

import pytest

from metadata.access.access_state import AccessControl
from metadata.requests import SetAccessControlRequest
from tests.api.http.conftest import quick
from tests.api.http.harness.logins import basic


@pytest.fixture
def settings():
    return quick(needs_login=True)


@pytest.mark.parametrize("control", [AccessControl.OFF, AccessControl.REPORT])
async def test_clients_on_other_machines_must_log_in(two_nodes, control, monkeypatch):
    two_nodes.cluster.apply_acls("alice")
    two_nodes.cluster.ask(SetAccessControlRequest(control=control))
    assert (await two_nodes("GET", "/v3/clusters/-/topics")).status == 200, "on this machine nothing changes"
    monkeypatch.setattr("api.http.access.login.is_loopback", lambda _: False)
    topic, alice = {"topic_name": "t", "partitions_count": 2}, basic("alice")
    assert (await two_nodes("POST", "/v3/clusters/-/topics", json=topic)).status == 401
    assert (await two_nodes("POST", "/v3/clusters/-/topics", json=topic, headers=alice)).status == 201
    for partition in (0, 1):
        refused = await two_nodes.fetch("t", partition)
        assert refused.status == 401
        assert "WWW-Authenticate" in refused.headers
        assert (await two_nodes.fetch("t", partition, headers=alice)).status == 200, "forwarded or not"
    assert (await two_nodes("GET", "/healthz")).status == 200
