"""What access control costs: one check, requests of a user with rights, and logins beside a consumer.

Check: the rules of 10,000 ACLs in memory; `first` has no earlier decision, as right after a change of the ACLs.
Requests: one node, small produces and fetches in pairs of rounds: an anonymous client while access control is off, and
a user with SCRAM while it is on with 1,000 ACLs; CPU is that of the node's loop, which is its process's first thread.
Logins: 100 a second, half of them with a wrong password, in a process of their own; the delay is the difference of the
slowest fetches with and without them.
"""

import asyncio
import contextlib
import secrets
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from broker.access.first_user import write_first_user
from kraft_log.api_types import NewAcl
from metadata.access.acl_rules import AclRules
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.credentials import ScramMechanism
from metadata.access.scram import ScramClient, credentials_of
from scripts.bench.kafka import create
from scripts.bench.kafka_producer import KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Cluster, Node, cluster
from scripts.bench.replication import batch_of, kafka_port
from scripts.bench.report import bound, parser, show
from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from wire.messages.sasl_handshake import SaslHandshakeRequest
from wire.schema import Message

CHECK_US_MAX: Final = 10.0
EXTRA_CPU_PERCENT_MAX: Final = 5.0
DELAY_MS_MAX: Final = 20.0
LOGINS_PER_S: Final = 100
FETCH_PAUSE_S: Final = 0.005
IN_FLIGHT: Final = 5
PRODUCE_VERSION: Final = 13
FETCH_VERSION: Final = 17
USER: Final = "bench"
TOPIC: Final = "read"


# -- one check --------------------------------------------------------------------------------------------------------


def acls_of(count: int, shape: str) -> list[Acl]:
    """`spread`: 1,000 users with topics and prefixes each; the others put everything in one place."""
    found = []
    for number in range(count):
        pattern_type = PatternType.PREFIXED if number % 2 else PatternType.LITERAL
        name = "orders" if shape == "one topic" else f"topic-{number}"
        if shape == "one topic":
            user = number
        elif shape == "one user":
            user = 0
        else:
            user = number % 1000
        pattern = ResourcePattern(ResourceType.TOPIC, pattern_type, name)
        found.append(Acl(pattern, AclEntry(f"User:{user}", "*", Operation.READ, Permission.ALLOW)))
    return found


def measure_check(shape: str, *, count: int, rounds: int) -> dict[str, object]:
    acls = AclSet(acls_of(count, shape))
    names = ["orders", *(f"topic-{number}" for number in range(2000))]
    firsts = list[float]()
    agains = list[float]()
    changes = list[float]()
    for number in range(rounds):
        began_s = time.thread_time()
        pattern = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, f"new-{number}")
        acls = acls.changed(added=[Acl(pattern, AclEntry("User:7", "*", Operation.READ, Permission.ALLOW))])
        changes.append(1e3 * (time.thread_time() - began_s))
        rules = AclRules(acls)
        for found in (firsts, agains):
            began_s = time.thread_time()
            for name in names:
                rules.allows("User:0", "10.0.0.1", Operation.READ, ResourceType.TOPIC, name)
            found.append(1e6 * (time.thread_time() - began_s) / len(names))
    first_us = statistics.median(firsts)
    return {
        "acls": f"{count:,}, {shape}",
        "first_us": round(first_us, 2),
        "again_us": round(statistics.median(agains), 2),
        "change_ms": round(statistics.median(changes), 2),
        "bound": bound(first_us, at_most=CHECK_US_MAX),
    }


# -- a node with users ------------------------------------------------------------------------------------------------


class Served(NamedTuple):
    """A node with an open listener and one for users."""

    node: Node
    open_port: int
    users_port: int
    password: str


def add_users_listener(made: Cluster) -> Served:
    """Restart the node with a SASL listener and a user."""
    password = secrets.token_urlsafe(12)
    directory = made.nodes[0].directory
    open_port = kafka_port(directory)
    made.stop()
    write_first_user(directory, USER, credentials_of(password, salt=secrets.token_bytes(16)))
    config = directory / "server.properties"
    opened = f"listeners=PLAINTEXT://127.0.0.1:{open_port}"
    added = f"{opened},USERS://127.0.0.1:0\nlistener.security.protocol.map=USERS:SASL_PLAINTEXT"
    config.write_text(config.read_text(encoding="utf-8").replace(opened, added), encoding="utf-8")
    made.start()
    return Served(made.nodes[0], open_port, _users_port(made.nodes[0]), password)


def _users_port(node: Node) -> int:
    with node.connect() as connection:
        (broker,) = connection.client.api.list_brokers()["data"]
    return int(broker["listeners"]["USERS"]["port"])


def add_acls(node: Node, count: int) -> None:
    """The user's own rights on the topic, those of others, and the right to switch access control for this bench."""

    def acl(user: str, operation: str, resource_type: str, name: str) -> NewAcl:
        return NewAcl(
            resource_type=resource_type,
            resource_name=name,
            pattern_type="LITERAL",
            principal=f"User:{user}",
            host="*",
            operation=operation,
            permission="ALLOW",
        )

    own = [acl(USER, operation, "TOPIC", TOPIC) for operation in ("READ", "WRITE")]
    switch = acl("ANONYMOUS", "ALL", "CLUSTER", "kafka-cluster")
    others = [acl(f"user-{number % 100}", "READ", "TOPIC", f"topic-{number}") for number in range(count - 3)]
    with node.connect() as connection:
        connection.client.api.update_access_control({"control": "off"})  # ACLs need a mode
        connection.client.api.batch_create_acls({"data": [*own, switch, *others]})


def log_in(connection: KafkaConnection, password: str) -> None:
    exchange = ScramClient(ScramMechanism.SHA_256, USER, password, nonce=secrets.token_hex(12))
    connection.ask(ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest(ScramMechanism.SHA_256))

    def send(message: bytes) -> bytes:
        answer = connection.ask(ApiKey.SASL_AUTHENTICATE, 2, SaslAuthenticateRequest(message))
        assert isinstance(answer, SaslAuthenticateResponse), answer
        if answer.error_code:
            raise SystemExit(f"bench: the login was refused: {answer.error_message}")
        return bytes(answer.auth_bytes)

    exchange.check(send(exchange.final(send(exchange.first()))))


# -- requests of a user -----------------------------------------------------------------------------------------------


def loop_cpu_s(node: Node) -> float:
    """The CPU time of the process's first thread, which runs the loop."""
    return int(Path(f"/proc/{node.pid}/task/{node.pid}/schedstat").read_text(encoding="utf-8").split()[0]) / 1e9


def cpu_us_per_request(
    connection: KafkaConnection, node: Node, key: ApiKey, version: int, request: Message, *, count: int
) -> float:
    """The CPU time of the node's loop for each of `count` requests, `IN_FLIGHT` at a time."""
    before_s = loop_cpu_s(node)
    sent = 0
    answered = 0
    while answered < count:
        while sent < count and sent - answered < IN_FLIGHT:
            connection.send(key, version, request)
            sent += 1
        for answer in connection.receive():
            connection.sent_s.popleft()
            answered += 1
            if key is ApiKey.PRODUCE:
                check(answer)
            else:
                check_fetched(answer)
    return 1e6 * (loop_cpu_s(node) - before_s) / count


def check_fetched(answer: Message) -> None:
    assert isinstance(answer, FetchResponse), answer
    partition = answer.responses[0].partitions[0]
    if partition.error_code or not partition.records:
        raise SystemExit(f"bench: fetch was refused: {partition}")


def fetch_request(leaders: Leaders) -> FetchRequest:
    wanted = FetchPartition(0, fetch_offset=0, partition_max_bytes=1)
    return FetchRequest(max_bytes=1, min_bytes=1, topics=[FetchTopic("", leaders.topic_id, [wanted])])


def compare_requests(
    served: Served, leaders: Leaders, *, acls: int, rounds: int, count: int
) -> Iterator[dict[str, object]]:
    produce = produce_request(leaders.topic_id, [0], batch_of(1024), 1)
    for key, version, request in (
        (ApiKey.PRODUCE, PRODUCE_VERSION, produce),
        (ApiKey.FETCH, FETCH_VERSION, fetch_request(leaders)),
    ):
        pairs = []
        with (
            KafkaConnection("127.0.0.1", served.open_port) as anonymous,
            KafkaConnection("127.0.0.1", served.users_port) as user,
        ):
            log_in(user, served.password)
            for number in range(rounds + 1):
                costs = {}
                for control, connection in (("off", anonymous), ("on", user))[:: 1 if number % 2 else -1]:
                    with served.node.connect() as operator:
                        operator.client.api.update_access_control({"control": "on" if control == "on" else "off"})
                    costs[control] = cpu_us_per_request(connection, served.node, key, version, request, count=count)
                if number:  # the first pair warms up
                    pairs.append((costs["off"], costs["on"]))
        extra = 100 * (statistics.median([on / off for off, on in pairs]) - 1)
        yield {
            "request": f"{key.name.lower()}, {acls:,} ACLs",
            "open_us": round(statistics.median([off for off, _ in pairs]), 1),
            "user_us": round(statistics.median([on for _, on in pairs]), 1),
            "extra_percent": round(extra, 1),
            "bound": bound(extra, at_most=EXTRA_CPU_PERCENT_MAX),
        }


# -- logins beside a consumer -----------------------------------------------------------------------------------------


async def log_in_forever(port: int, password: str) -> None:
    """Open `LOGINS_PER_S` connections a second that log in, every second one with a password of its own."""
    loop = asyncio.get_running_loop()
    number = 0
    began_s = loop.time()
    logins = set[asyncio.Task[None]]()
    while True:
        given = password if number % 2 else secrets.token_hex(8)
        login = loop.create_task(log_in_once(port, given))
        logins.add(login)
        login.add_done_callback(logins.discard)
        number += 1
        await asyncio.sleep(max(0.0, began_s + number / LOGINS_PER_S - loop.time()))


async def log_in_once(port: int, password: str) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    wire = ClientConnection("bench")
    message = SaslAuthenticateRequest(f"\0{USER}\0{password}".encode())
    with contextlib.suppress(ConnectionError):
        for key, version, request in (
            (ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest("PLAIN")),
            (ApiKey.SASL_AUTHENTICATE, 2, message),
        ):
            writer.write(b"".join(wire.send(key, version, request)[1]))
            await reader.read(1 << 16)
    writer.close()


@contextmanager
def logins(served: Served) -> Iterator[None]:
    """Logins from another process within the block; it gets the password on stdin."""
    arguments = [sys.executable, "-m", "scripts.bench.access", "--log-in", str(served.users_port)]
    process = subprocess.Popen(arguments, stdin=subprocess.PIPE, text=True)
    assert process.stdin is not None
    process.stdin.write(served.password + "\n")
    process.stdin.flush()
    try:
        time.sleep(1.0)  # until it has begun
        yield
    finally:
        process.kill()
        process.wait()


def fetch_latencies_ms(connection: KafkaConnection, request: FetchRequest, seconds: float) -> list[float]:
    found = []
    until_s = time.perf_counter() + seconds
    while (began_s := time.perf_counter()) < until_s:
        check_fetched(connection.ask(ApiKey.FETCH, FETCH_VERSION, request))
        found.append(1e3 * (time.perf_counter() - began_s))
        time.sleep(FETCH_PAUSE_S)
    return sorted(found)


def slowest_ms(found: Sequence[list[float]]) -> float:
    return statistics.median([latencies[-1] for latencies in found])


def measure_logins(served: Served, leaders: Leaders, *, rounds: int, seconds: float) -> list[dict[str, object]]:
    request = fetch_request(leaders)
    quiet = []
    busy = []
    with KafkaConnection("127.0.0.1", served.users_port) as connection:
        log_in(connection, served.password)
        for _ in range(rounds):
            quiet.append(fetch_latencies_ms(connection, request, seconds))
            with logins(served):
                busy.append(fetch_latencies_ms(connection, request, seconds))
    delay_ms = slowest_ms(busy) - slowest_ms(quiet)
    return [
        {
            "fetches": name,
            "p50_ms": round(statistics.median([sorted_ms[len(sorted_ms) // 2] for sorted_ms in found]), 2),
            "p99_ms": round(statistics.median([sorted_ms[len(sorted_ms) * 99 // 100] for sorted_ms in found]), 2),
            "slowest_ms": round(slowest_ms(found), 2),
            "bound": bound(delay_ms, at_most=DELAY_MS_MAX) if found is busy else "",
        }
        for name, found in (("without logins", quiet), (f"{LOGINS_PER_S} logins a second", busy))
    ]


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--rounds", type=int, default=7, help="pairs whose median counts (default: 7)")
    options.add_argument("--requests", type=int, default=5000, help="in each round (default: 5000)")
    options.add_argument("--seconds", type=float, default=3.0, help="of each round with logins (default: 3)")
    options.add_argument("--acls", type=int, default=1000, help="while requests are measured (default: 1000)")
    options.add_argument("--log-in", metavar="PORT", type=int, help="send logins (the bench starts it itself)")
    chosen = options.parse_args()
    if chosen.log_in:
        asyncio.run(log_in_forever(chosen.log_in, sys.stdin.readline().strip()))
        return
    rows = [measure_check(shape, count=10_000, rounds=chosen.rounds) for shape in ("spread", "one topic", "one user")]
    show("One check", rows, as_json=chosen.json)
    with cluster(directory=chosen.directory) as made:
        served = add_users_listener(made)
        create(served.node, TOPIC, partitions=1)
        add_acls(served.node, chosen.acls)
        leaders = Leaders(("127.0.0.1", served.open_port), TOPIC)
        rows = list(compare_requests(served, leaders, acls=chosen.acls, rounds=chosen.rounds, count=chosen.requests))
        show("Requests of a user with rights, beside an open node", rows, as_json=chosen.json)
        rows = measure_logins(served, leaders, rounds=chosen.rounds, seconds=chosen.seconds)
        show("Fetches beside logins, half of them wrong", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
