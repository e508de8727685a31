"""Mutual TLS between nodes: a certificate of the cluster's authority, and of this very node, or no link."""

import asyncio
import os
import shutil
import ssl
from pathlib import Path

import pytest
import structlog

from kraft.peers import transport as peer_transport
from kraft.peers.mutual_tls import is_certificate_at, is_certificate_of, names_of
from kraft.peers.transport import PeerTransport
from kraft.quorum_config import PeerTls
from kraft.voters import Voter
from tests.kraft.peer_authority import Authority
from tests.kraft.quorum_harness import quorum_configs
from tests.waiting import until


def is_refusal(entry: dict) -> bool:
    return entry["log_level"] == "warning" and "Connect call failed" not in entry["reason"]


@pytest.fixture
async def linked(tmp_path):
    """linked(tls of node 1, tls of node 2) -> what was logged until both were linked or one was turned away."""
    started: list[PeerTransport] = []

    async def link(*tls: PeerTls | None) -> tuple[bool, list[str]]:
        configs = quorum_configs(tmp_path, voters=3, tls=lambda node_id: tls[node_id - 1] if node_id < 3 else None)
        with structlog.testing.capture_logs() as log:
            for node_id in (1, 2):
                transport = PeerTransport(configs[node_id], wake=lambda: None)
                await transport.start()
                started.append(transport)
            one, two = started
            await until(lambda: (one.connected_ids() and two.connected_ids()) or any(map(is_refusal, log)))
        return two.connected_ids() == {1}, [entry.get("reason", "") for entry in log]

    link.started = started
    yield link
    await asyncio.gather(*(transport.stop() for transport in started))


async def test_nodes_with_their_own_certificates_are_linked(tmp_path, linked):
    authority = Authority(tmp_path)
    is_linked, _ = await linked(authority.node("node-1"), authority.node("any", alternative_names=("h.org", "node-2")))
    assert is_linked


@pytest.mark.ci
async def test_bytes_that_a_slow_peer_has_not_read_are_counted_over_tls(tmp_path, linked, monkeypatch):
    """asyncio's own figure leaves out what is encrypted already."""
    monkeypatch.setattr(peer_transport, "SLOW_PEER_BYTES", 16 << 20)
    authority = Authority(tmp_path)
    await linked(authority.node("node-1"), authority.node("node-2"))
    one, two = linked.started
    two.connection_of(1)._transport.pause_reading()
    while one.send(Voter(2), {"type": "append_entries", "entries": [(bytes(1 << 20), 1, 1)]}):
        assert not one.connection_of(2).queued_bytes
    one.flush()
    assert one.connection_of(2).is_slow


async def test_a_certificate_of_another_node_is_refused_by_name(tmp_path, linked):
    authority = Authority(tmp_path)
    is_linked, reasons = await linked(authority.node("node-1"), authority.node("node-3"))
    assert not is_linked
    assert "the certificate does not carry the name node-2" in reasons


@pytest.mark.ci
async def test_a_renewed_certificate_is_used_without_a_restart(tmp_path, linked):
    authority = Authority(tmp_path)
    wrong, right = authority.node("node-9"), authority.node("node-2")
    is_linked, _ = await linked(authority.node("node-1"), wrong)
    assert not is_linked
    os.unlink(wrong.certificate_file)  # noqa: PTH108 - ruff has no rule against this one in a coroutine
    await asyncio.sleep(0.03)  # sleeps: a connection or two must find the file missing and go on
    shutil.copyfile(right.key_file, wrong.key_file)
    shutil.copyfile(right.certificate_file, wrong.certificate_file)
    await until(lambda: all(transport.connected_ids() for transport in linked.started))


async def test_a_listener_with_another_nodes_certificate_is_refused_too(tmp_path, linked):
    authority = Authority(tmp_path)
    is_linked, reasons = await linked(authority.node("node-3"), authority.node("node-2"))
    assert not is_linked
    assert "the certificate does not carry the name node-1" in reasons


async def test_a_common_name_does_not_count_beside_alternative_names(tmp_path, linked):
    authority = Authority(tmp_path)
    is_linked, _ = await linked(authority.node("node-1"), authority.node("node-2", alternative_names=("node-3",)))
    assert not is_linked


async def test_a_certificate_of_another_authority_is_refused(tmp_path, linked):
    authority, other = Authority(tmp_path), Authority(tmp_path, "other")
    is_linked, _ = await linked(authority.node("node-1"), other.node("node-2", trusts="authority"))
    assert not is_linked


async def test_a_node_without_tls_does_not_get_in(tmp_path, linked):
    is_linked, _ = await linked(Authority(tmp_path).node("node-1"), None)
    assert not is_linked


def test_a_missing_key_file_is_an_error_before_anything_listens(tmp_path):
    tls = Authority(tmp_path).node("node-1")
    Path(tls.key_file).unlink()
    config = quorum_configs(tmp_path, voters=1, tls=lambda _: tls)[1]
    with pytest.raises(OSError, match="No such file"):
        PeerTransport(config, wake=lambda: None)


def test_a_certificate_has_its_alternative_names_or_else_its_common_name():
    subject = ((("commonName", "node-1"),),)
    assert names_of({"subject": subject}) == ["node-1"]
    assert names_of({"subject": subject, "subjectAltName": (("DNS", "node-2"), ("IP Address", "::1"))}) == ["node-2"]
    assert not is_certificate_of(None, 1)
    assert not is_certificate_of({"subject": subject}, 11)
    assert ssl.HAS_TLSv1_3


@pytest.mark.parametrize(
    ("names", "host", "is_valid"),
    [
        ([("DNS", "node-1"), ("DNS", "kafka1.example.com")], "elsewhere", True),
        ([("DNS", "node-2"), ("DNS", "kafka1.example.com")], "kafka1.example.com", False),
        ([("DNS", "kafka1.example.com")], "Kafka1.example.com", True),
        ([("DNS", "kafka1.example.com")], "kafka2.example.com", False),
        ([("DNS", "*.example.com")], "kafka2.example.com", True),
        ([("DNS", "*.example.com")], "a.b.example.com", False),
        ([("DNS", "*.example.com")], "example.com", False),
        ([("DNS", "*.")], "localhost", False),
        ([("DNS", "10.0.0.1"), ("IP Address", "10.0.0.2")], "10.0.0.1", False),
        ([("IP Address", "0:0:0:0:0:0:0:1")], "::1", True),
    ],
)
def test_a_certificate_that_names_no_node_is_valid_for_its_host(names, host, is_valid):
    assert is_valid is is_certificate_at({"subjectAltName": names}, 1, host)
