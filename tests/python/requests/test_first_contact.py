"""A silent first server does not delay a new client, and the race for its first read weakens none of N1, N2 and P1."""

import contextlib
import json
import multiprocessing
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import click
import pytest

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.terminal.invocation import Invocation
from kraft_log import Client, __version__
from kraft_log.core.protocol import retries
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests import first_contact, session
from tests.waiting import wait_until

LONG_S = 600
NO_BROKERS = json.dumps({"kind": "KafkaBrokerList", "data": []}).encode()


class Stand(ThreadingHTTPServer):
    """A node or a proxy, which holds its responses until `may_respond` is set."""

    def __init__(self, cluster="shop/1", status=200, body=NO_BROKERS, *, is_frozen=False, wakes=None):
        super().__init__(("127.0.0.1", 0), Responder)
        self.cluster, self.status, self.body, self.wakes = cluster, status, body, wakes
        self.requests, self.may_respond, self.address = [], threading.Event(), f"127.0.0.1:{self.server_port}"
        self.writes_count = 0
        if not is_frozen:
            self.may_respond.set()


class Responder(BaseHTTPRequestHandler):
    def do_GET(self):
        stand = self.server
        stand.requests.append(self.headers)
        if stand.wakes:
            stand.wakes.may_respond.set()
        stand.may_respond.wait(LONG_S)
        self.send_response(stand.status)
        if stand.cluster:
            self.send_header("Kraft-Cluster", stand.cluster)
            self.send_header("Kraft-Release", __version__)
        self.send_header("Content-Length", str(len(stand.body)))
        self.end_headers()
        self.wfile.write(stand.body)

    def do_POST(self):
        self.server.writes_count += 1
        self.do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def stand(monkeypatch):
    """Make stand-ins. No attempt times out, so that only a race gets a client past a silent one."""
    monkeypatch.setattr(first_contact, "HEAD_START_S", 0.01)
    for module, name in ((retries, "CONNECT_S"), (retries, "READ_ATTEMPT_S"), (session, "WRITE_ATTEMPT_S")):
        monkeypatch.setattr(module, name, LONG_S)
    with contextlib.ExitStack() as stack:

        def start(*arguments, **keywords):
            made = stack.enter_context(Stand(*arguments, **keywords))
            threading.Thread(target=made.serve_forever, args=(0.005,)).start()
            stack.callback(made.shutdown)
            stack.callback(made.may_respond.set)
            return made

        yield start


def ask(connect, *stands, **options):
    client = connect([one.address for one in stands], timeout_s=LONG_S, **options)
    assert client.api.list_brokers()["data"] == []
    return client


def test_frozen_servers_get_only_the_first_read(stand, connect):
    stands = stand(is_frozen=True), stand(is_frozen=True), stand()
    ask(connect, *stands)
    wait_until(lambda: [len(one.requests) for one in stands] == [1, 1, 2])


def test_a_server_that_drops_packets_is_overtaken(stand, connect):
    # Linux drops the SYN for a listener whose queue is full.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        client = connect([f"127.0.0.1:{full.getsockname()[1]}", stand().address], timeout_s=LONG_S)
        assert client.api.list_brokers()["data"] == []


def test_a_prompt_server_causes_no_further_request(stand, connect, monkeypatch):
    monkeypatch.setattr(first_contact, "HEAD_START_S", LONG_S)
    stands = stand(), stand()
    ask(connect, *stands)
    assert [len(one.requests) for one in stands] == [2, 0]


@pytest.mark.parametrize(
    ("status", "body"), [(200, b"<html>"), (502, b"Bad Gateway"), (401, b'{"error_code": 40101, "message": "no"}')]
)
def test_p1_only_a_nodes_success_overtakes_a_far_server(stand, connect, status, body):
    far, quick = stand(is_frozen=True), stand(None, status, body)
    ask(connect, far, quick, stand(is_frozen=True, wakes=far))
    wait_until(lambda: [len(far.requests), len(quick.requests)] == [2, 1])


def test_n2_a_further_address_gets_no_password_before_a_node_has_responded_there(stand, connect):
    tls_port, node = stand(None, 400, b"plain HTTP was sent to an HTTPS port"), stand()
    ask(connect, stand(is_frozen=True), tls_port, node, user="alice", password="secret")
    wait_until(lambda: tls_port.requests)
    assert ["Authorization" in one for one in (*tls_port.requests, *node.requests)] == [False, False, True, True]


def test_n1_a_late_response_of_another_cluster_causes_a_warning_and_changes_nothing(stand, connect, caplog):
    late, node = stand("shop/2", is_frozen=True), stand()
    client = ask(connect, late, node)
    late.may_respond.set()
    warning = f"{node.address} and {late.address} lead to different clusters"
    wait_until(lambda: client.api.list_brokers() and warning in caplog.text)
    client.api.list_brokers()
    assert (len(late.requests), node.requests[-1]["Kraft-Cluster"]) == (1, "shop/1")


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_gets_past_the_frozen_server_too(stand):
    with ask(Client, stand(is_frozen=True), stand()) as client:
        child = multiprocessing.get_context("fork").Process(target=client.api.list_brokers)
        child.start()
        child.join(60)
        child.kill()
    assert child.exitcode == 0


def command_client(*stands):
    return contextlib.closing(
        HttpClient([Server("http", "127.0.0.1", one.server_port) for one in stands], timeout_s=LONG_S)
    )


def test_a_command_stays_with_the_server_that_has_responded(stand):
    with command_client(stand(is_frozen=True), node := stand()) as client:
        client.api.list_brokers()
        assert client.server.port == node.server_port


@pytest.mark.parametrize(
    "call", [Call("POST", "/a", is_write=True), Call("GET", "/a", is_write=True), Call("GET", "/a", wait_s=1)]
)
def test_writes_and_long_polls_never_race(stand, call):
    slow, other = stand(is_frozen=True), stand()
    threading.Timer(5 * first_contact.HEAD_START_S, slow.may_respond.set).start()
    with command_client(slow, other) as client:
        client.request(call)
    assert other.requests == []


def write_by_command(*stands):
    """Make a write that can't be repeated, and return how often each stand-in has got it."""
    with click.Context(click.Command("write")):
        client = HttpClient.of(Invocation(bootstrap_servers=",".join(one.address for one in stands)))
        client.request(Call("POST", "/a", is_write=True), repeatable=False)
    return [one.writes_count for one in stands]


def test_the_first_write_of_a_command_goes_only_to_a_server_that_has_responded(stand):
    assert write_by_command(stand(is_frozen=True), stand()) == [0, 1]


def test_a_lost_read_before_the_first_write_leaves_no_doubt_about_that_write(stand, monkeypatch):
    monkeypatch.setattr(first_contact, "HEAD_START_S", LONG_S)
    assert write_by_command(stand(None, 502, b"Bad Gateway"), stand()) == [0, 1]


def test_a_command_with_one_address_writes_at_once(stand):
    write_by_command(node := stand())
    assert len(node.requests) == 1
