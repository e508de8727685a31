"""The same kills for three servers of NATS JetStream, with streams and consumers of three replicas.

The client stays with a surviving server and asks again without waiting for an answer. So these are the pauses of the
servers alone; a usual client adds its timeout.
"""

import contextlib
import json
import select
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from cli.local.ports import free_ports
from scripts.bench.failover.clients import QUEUE, VALUE
from scripts.bench.failover.kills import Pauses, Servers, kill_in_turn, scratch
from scripts.bench.failover.workload import PACE_S, TIMEOUT_S, Workload
from scripts.bench.peers.nats import nats_program
from scripts.bench.peers.pump import connect, fail

PUBLISH: Final = "NATS, an acknowledged publish"
STREAMS: Final = ("s0", "s1", "s2")
"""The server with the same number leads a stream and its consumer before each kill."""


class _Client:
    """NATS's text protocol, as far as this bench needs it."""

    def __init__(self, port: int, inbox: str) -> None:
        self.socket = connect(port)
        self._inbox = inbox
        self._lines = self.socket.makefile("rb", buffering=0)
        self.socket.sendall(f'CONNECT {{"verbose":false}}\r\nSUB {inbox} 1\r\n'.encode())

    def publish(self, subject: str, text: str) -> None:
        self.socket.sendall(f"PUB {subject} {self._inbox} {len(text)}\r\n{text}\r\n".encode())

    def receive(self, timeout_s: float) -> tuple[list[bytes], bytes] | None:
        """Return the words of the next message's head, and its body."""
        while select.select([self.socket], [], [], max(0.0, timeout_s))[0]:
            if not (words := self._lines.readline().split()):
                raise ConnectionResetError
            if words[0] == b"PING":
                self.socket.sendall(b"PONG\r\n")
            elif words[0] == b"MSG":
                return words, self.socket.recv(int(words[-1]) + 2, socket.MSG_WAITALL)
        return None


def _ask(port: int, subject: str, document: object, until: Callable[[Any], bool] = lambda _: True) -> Any:
    """Repeat a request to the API until it succeeds with an answer that passes `until`."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        with contextlib.suppress(OSError), (client := _Client(port, "_INBOX.api")).socket:
            client.publish(f"$JS.API.{subject}", json.dumps(document))
            if (message := client.receive(2.0)) and "error" not in (answer := json.loads(message[1])) and until(answer):
                return answer
        time.sleep(0.2)
    return fail(f"NATS does not answer {subject}")


def _has_caught_up(answer: Any) -> bool:
    return "leader" in answer["cluster"] and all(replica["current"] for replica in answer["cluster"]["replicas"])


def _settle(port: int) -> None:
    for index, stream in enumerate(STREAMS):
        for kind, name in (("STREAM", stream), ("CONSUMER", f"{stream}.workers")):
            deadline_s = time.monotonic() + TIMEOUT_S
            while _ask(port, f"{kind}.INFO.{name}", {}, _has_caught_up)["cluster"]["leader"] != f"n{index}":
                if time.monotonic() > deadline_s:
                    fail(f"NATS does not let server {index} lead {name}")
                _ask(port, f"{kind}.LEADER.STEPDOWN.{name}", {})


def _run(
    workload: Workload, ports: list[int], stream: str, stored: Callable[[], None], taken: Callable[[], None]
) -> None:
    while workload.goes_on(after_s=0):
        with (client := _Client(ports[entry := workload.survivor], f"_INBOX.{stream}")).socket:
            while entry == workload.survivor and workload.goes_on(after_s=0):
                client.publish(stream, VALUE)
                client.publish(f"$JS.API.CONSUMER.MSG.NEXT.{stream}.workers", '{"batch":100,"expires":100000000}')
                next_s = time.perf_counter() + PACE_S
                while (message := client.receive(next_s - time.perf_counter())) is not None:
                    if message[0][1] == stream.encode():
                        client.socket.sendall(b"PUB %b 0\r\n\r\n" % message[0][3])
                        taken()
                    elif b'"seq"' in message[1] and b'"error"' not in message[1]:
                        stored()


def of_nats(rounds: int, *, directory: str | None) -> Pauses:
    program = nats_program()
    all_ports = free_ports(6)
    ports = all_ports[:3]
    routes = [f"nats://127.0.0.1:{port}" for port in all_ports[3:]]
    options = ["-a", "127.0.0.1", "-js", "-sd", ".", "--cluster_name", "bench", "--routes", ",".join(routes)]
    commands = [[program, *options, "-n", f"n{at}", "-p", str(ports[at]), "--cluster", routes[at]] for at in range(3)]
    with scratch(directory) as (folder, stack), Workload() as workload:
        for stream in STREAMS:
            (folder / stream).mkdir()
        servers = Servers(stack, commands, [folder / stream for stream in STREAMS])
        for stream in STREAMS:
            _ask(ports[0], f"STREAM.CREATE.{stream}", {"name": stream, "subjects": [stream], "num_replicas": 3})
            consumer = {"durable_name": "workers", "ack_policy": "explicit"}
            _ask(ports[0], f"CONSUMER.CREATE.{stream}.workers", {"stream_name": stream, "config": consumer})
            workload.start(partial(_run, workload, ports, stream, workload.add(PUBLISH), workload.add(QUEUE)))

        def restore() -> None:
            servers.start_killed()
            _settle(ports[workload.survivor])

        restore()
        return kill_in_turn(workload, rounds, kill=servers.kill, restore=restore)
