"""A restore and a mirror do not give up a transfer that moves, unless `--timeout` says so (P6)."""

import socket

import pytest

from cli.mirroring.source_connection import Address, _DistantConnection
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.requester import Requester
from runtime.system import IS_LINUX
from tests.cli.backups.sites import records
from tests.simulation.harness.machines.transport import TCP_USER_TIMEOUT
from tests.slow_network.slow_proxy import SlowProxy

pytestmark = pytest.mark.ci

SIZE_BYTES = 400_000
TIMEOUT_S = 2


@pytest.fixture(autouse=True)
async def one_large_record(source, monkeypatch):
    for name in (
        "client.http_client.DEFAULT_TIMEOUT_S",
        "mirroring.commands.DEFAULT_TIMEOUT_S",
        "mirroring.fetcher.ANSWER_S",
    ):
        monkeypatch.setattr(f"cli.{name}", TIMEOUT_S)
    await source.create("t")
    await source.write(records(b"x" * SIZE_BYTES))


def slow_link(port):
    link = SlowProxy(port)
    link.bytes_per_s = SIZE_BYTES / (1.5 * TIMEOUT_S)
    return link


async def test_only_a_given_timeout_ends_a_slow_restore(source, target, kraft, tmp_path):
    await kraft(source, "backup", tmp_path / "backup", "--timeout", 30)
    with slow_link(target.cluster.nodes[0].http.port) as link:
        await kraft(link, "restore", tmp_path / "backup")
        assert link.passed_bytes < 1.3 * SIZE_BYTES
        assert await target.read() == await source.read()
        limited = "--topics", "t", "--prefix", "second-", "--timeout", TIMEOUT_S
        assert (
            "kB/s) of a request of 400 kB" in (await kraft(link, "restore", tmp_path / "backup", *limited, code=5)).err
        )


async def test_a_restore_sends_less_at_once_to_a_node_that_does_not_wait(source, target, kraft, tmp_path, monkeypatch):
    send, refusals = Requester._send, []

    async def send_if_small(requester, attempt):
        if len(attempt.call.body or b"") < 1.5 * SIZE_BYTES:
            return await send(requester, attempt)
        refusals.append(Answer(408, {}, b'{"error_code": 408, "message": "too slow"}'))
        return refusals[-1]

    await source.write(records(b"y" * SIZE_BYTES))
    await kraft(source, "backup", tmp_path / "backup", "--timeout", 30)
    monkeypatch.setattr(Requester, "_send", send_if_small)
    await kraft(target, "restore", tmp_path / "backup", "--timeout", 30)
    assert len(refusals) == 1
    assert await target.read() == await source.read()


@pytest.mark.usefixtures("mirror")
async def test_a_mirror_waits_for_a_slow_fetch_and_a_slow_write(source, target, kraft, monkeypatch):
    with (
        slow_link(int(source.cluster.bootstrap.rpartition(":")[2])) as front,
        slow_link(target.cluster.nodes[0].http.port) as back,
    ):
        monkeypatch.setattr("cli.mirroring.source.Address", lambda host, _: Address(host, front.port))
        await kraft(back, "mirror", "--from", source.cluster.bootstrap, "--once")
    assert await target.read() == await source.read()
    assert SIZE_BYTES < front.passed_bytes < 1.3 * SIZE_BYTES
    assert SIZE_BYTES < back.passed_bytes < 1.7 * SIZE_BYTES  # with the responses about topics and settings


@pytest.mark.skipif(not IS_LINUX, reason="not applicable: only Linux has this option")
@pytest.mark.usefixtures("mirror")
async def test_a_mirror_has_the_kernel_end_a_dead_connection(source, target, kraft, monkeypatch):
    made, limits_ms = _DistantConnection.connection_made, []

    def note_limit(connection, transport):
        made(connection, transport)
        limits_ms.append(transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT))

    monkeypatch.setattr(_DistantConnection, "connection_made", note_limit)
    await kraft(target, "mirror", "--from", source.cluster.bootstrap, "--once", "--timeout", 30)
    assert 5_000 < min(limits_ms) <= max(limits_ms) < 15_000
