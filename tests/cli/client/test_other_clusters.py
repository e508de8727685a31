"""Commands use an advertised address only while it leads to their own cluster, and real nodes enforce that (N1)."""

import asyncio
import contextlib
import functools
import signal
from types import SimpleNamespace

import pytest

from cli.client.bootstrap import Server
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.diagnosis.cluster_report import read_cluster_report
from cli.jobs.worker_sessions import WorkerSession, access_of
from cli.monitor.cluster_view import ClusterView
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from kraft_log import AsyncClient, Unavailable
from kraft_log.core.access import settings
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from tests.cli.backups.sites import running_site
from tests.cli.mirroring.conftest import running_mirror
from tests.waiting import until


class Tunnel:
    """A port that leads to the HTTP listener of `site`, or nowhere."""

    def __init__(self, site):
        self.site, self.port, self._writers = site, 0, []

    def lead_to(self, site):
        self.site = site
        while self._writers:
            self._writers.pop().transport.abort()

    async def serve(self, reader, writer):
        async def copy(source, sink):
            with contextlib.closing(sink), contextlib.suppress(OSError):
                while data := await source.read(65536):
                    sink.write(data)

        if self.site is None:
            writer.close()
            return
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port_of(self.site))
        self._writers += [writer, far_writer]
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))


def port_of(site):
    return site.cluster.nodes[0].http.port


@pytest.fixture
async def twins(tmp_path, monkeypatch, away):
    """The clusters `far` and `near`, with one id. A tunnel leads to `far`, whose advertised address leads to `near`."""
    monkeypatch.setattr("tests.clusters.new_cluster_id", lambda: "a288e3a657c640af7c73bA")
    async with running_site(tmp_path / "far") as far, running_site(tmp_path / "near") as near:
        await far.create("far-jobs")
        await near.create("near-jobs")

        def advertised(client, **options):
            http = {"host": "127.0.0.1", "port": port_of(near)}
            return [broker | {"http": http} for broker in list_brokers(client, **options)]

        for module in ("client.node_servers", "monitor.cluster_view", "diagnosis.cluster_report"):
            monkeypatch.setattr(f"cli.{module}.list_brokers", advertised)
        tunnel = Tunnel(far)
        async with await asyncio.start_server(tunnel.serve, "127.0.0.1", 0) as listener:
            tunnel.port = listener.sockets[0].getsockname()[1]
            yield far, near, tunnel
            tunnel.lead_to(None)


@pytest.fixture
def client(twins):
    with contextlib.closing(HttpClient([Server("http", "127.0.0.1", twins[2].port)], timeout_s=10)) as made:
        yield made


async def topics_of(client):
    return [row["topic_name"] for row in (await asyncio.to_thread(client.api.list_topics))["data"]]


@pytest.mark.ci
async def test_n1_a_node_does_nothing_for_a_request_that_names_another_cluster(twins):
    far, near, _ = twins

    async def create(site, expected, name):
        url, headers = site.cluster.url("/v3/clusters/-/topics"), {"Kraft-Cluster": expected}
        async with site.cluster.client.post(url, json={"topic_name": name}, headers=headers) as answer:
            return answer.status, answer.headers.get("Kraft-Cluster"), (await answer.json()).get("error_code")

    _, identity, _ = await create(far, "-", "first")
    assert await create(far, identity, "second") == (201, None, None)
    assert await create(far, far.cluster.cluster_id, "third") == (201, identity, None)
    for expected in (identity, "another", "", f"{far.cluster.cluster_id}/"):
        assert await create(near, expected, "stray") == (421, None, 42101)
    assert near.topic_names == ["near-jobs"]


@pytest.mark.ci
async def test_n1_no_client_of_a_command_goes_on_with_a_twin_when_the_tunnel_breaks(twins, client):
    far, _, tunnel = twins
    await asyncio.to_thread(add_nodes, Invocation(), client)
    assert len(client.servers) == 2
    tunnel.lead_to(None)
    with contextlib.closing(HttpClient(client.servers[::-1])) as made_from_servers:
        for one in (client, made_from_servers):
            with pytest.raises(Failure):
                await topics_of(one)
        tunnel.lead_to(far)
        assert await topics_of(client) == await topics_of(made_from_servers) == ["far-jobs"]


@pytest.mark.ci
async def test_n1_a_worker_that_begins_after_the_tunnel_has_broken_skips_the_twin(twins, client):
    far, _, tunnel = twins
    await asyncio.to_thread(add_nodes, Invocation(), client)
    tunnel.lead_to(None)
    session = WorkerSession(access_of(client, far.cluster.cluster_id, 10))
    try:
        with pytest.raises(Unavailable):  # it takes a second attempt to use an advertised address
            await asyncio.to_thread(run, session.ask(CALLS.list_topics(), patient=True, timeout_s=0.5))
    finally:
        await session.runtime.close()


@pytest.mark.ci
async def test_n1_the_async_client_skips_a_twin_and_follows_only_its_own_address(twins, monkeypatch, caplog):
    far, near, tunnel = twins
    advertised = {1: settings.Server("http", "127.0.0.1", port_of(near))}
    monkeypatch.setattr("kraft_log.core.requests.session.usable_nodes", lambda *_, **__: advertised)
    for site in (far, near):
        await site.create("t")
    async with AsyncClient(f"127.0.0.1:{tunnel.port}") as client:
        await client.send("t", b"far")
        tunnel.lead_to(None)
        with pytest.raises(Unavailable, match="formed separately"):
            await client.api.using(patient=False).list_topics()
        tunnel.lead_to(near)
        await client.send("t", b"near")
    assert [site.replica().high_watermark for site in (far, near)] == [1, 1]
    assert caplog.text.count("now leads to another cluster with the same id") == 1


@pytest.mark.ci
async def test_a_command_follows_its_own_address_and_says_so_unless_it_must_not(twins, client, capfd):
    _, near, tunnel = twins
    assert await topics_of(client) == ["far-jobs"]
    tunnel.lead_to(near)
    client.cluster.follows = False
    with pytest.raises(Failure, match="has the same id but was formed separately"):
        await topics_of(client)
    client.cluster.follows = True
    assert await topics_of(client) == await topics_of(client) == ["near-jobs"]
    assert capfd.readouterr().err.count("now leads to another cluster with the same id") == 1


async def test_the_doctor_does_not_examine_a_twin_and_says_so(client):
    findings = (await asyncio.to_thread(read_cluster_report, client)).findings
    assert any("node 1 was not checked" in str(one) and "formed separately" in str(one) for one in findings)


@pytest.mark.ci
async def test_top_shows_no_numbers_of_a_twin_and_begins_again_when_it_follows(twins):
    _, near, tunnel = twins
    invocation = Invocation(bootstrap_servers=f"127.0.0.1:{tunnel.port}")
    view = await asyncio.to_thread(functools.partial(ClusterView, invocation, 0.05, internal=False))
    try:
        await asyncio.to_thread(view.wait, 1, 60)
        report = view.report()
        assert (report["nodes"][0]["memory_bytes"], report["notice"]) == (None, None)
        assert any("formed separately" in reason for reason in report["reasons"])
        tunnel.lead_to(near)
        await until(lambda: view._notices)
        await asyncio.to_thread(view.report)
        await asyncio.to_thread(view.wait, 1, 60)
        report = view.report()
        assert "now leads to another cluster" in report["notice"]
        assert report["nodes"][0]["memory_bytes"]
    finally:
        await asyncio.to_thread(view.close)


@pytest.mark.long
async def test_a_mirror_copies_everything_again_into_the_cluster_that_takes_its_address(twins, tmp_path):
    far, near, tunnel = twins

    def has_the_commit(site):
        return any(one.topic == "__consumer_offsets" and one.high_watermark for one in site.node.replicas())

    async with running_site(tmp_path / "source") as source:
        await source.create("t")
        await source.fill(3)
        await source.commit("g", 2)
        async with running_mirror(source, SimpleNamespace(servers=f"127.0.0.1:{tunnel.port}"), tmp_path) as mirror:
            for site in (far, near):
                tunnel.lead_to(site)
                await until(lambda site=site: has_the_commit(site) and site.replica().high_watermark == 3)
                assert await site.read() == await source.read()
                assert [*await site.offsets()] == [("g", "t", 0)]
            await mirror.says("the mirror restarts there")
            assert await mirror.end(signal.SIGTERM) == 0
