"""The rows of the README's table. Each starts its own servers, and takes its load from another benchmark."""

import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final, NamedTuple

from msgspec import structs

from scripts.bench import http, small_requests, wrk
from scripts.bench.failover import clients, kills
from scripts.bench.headline.figures import Figure, TableName
from scripts.bench.nodes import KRAFT, Node
from scripts.bench.peers import rows as peers
from scripts.bench.peers import write_rows
from scripts.bench.peers.comparison import MIB, Row, Taken, jit_share, line_of, number_text, take_rounds
from scripts.bench.peers.pump import fail
from scripts.bench.peers.servers import Servers, temporary_servers
from scripts.bench.raw_http import create_topic
from scripts.bench.steady import servers as steady_servers
from scripts.bench.steady.latency import Run, percentiles_ms, through_server

BATCHES_IN_FLIGHT: Final = 4
READ_BATCHES: Final = 200
STEADY_PER_S: Final = 10_000
PROMISES: Final = {"both fsync": (True, True), "neither fsyncs": (False, False), "each with its default": (True, False)}
"""Whether Kraft and Kafka fsync before they acknowledge a write."""
PAUSING_CLIENTS: Final = {
    clients.HTTP: "writes over HTTP, through a surviving node",
    clients.PLAIN: "writes with librdkafka",
    clients.IDEMPOTENT: "idempotent writes with librdkafka",
    clients.GROUP: "the records of a consumer group",
    clients.COMMIT: "a group's commits",
    clients.QUEUE: "the jobs of a queue",
    clients.TRANSACTION: "transactions with three partitions",
}


class Plan(NamedTuple):
    """How long the rows measure."""

    rounds: int = 9
    write_rounds: int = 5
    """The rows of writes have fewer rounds, because each round has four sides."""
    round_s: float = 3
    warm_up_s: float = 240
    """The longest warm-up of a Kafka whose figure includes its compilers. It ends as soon as Kafka is warm."""
    cpu_warm_up_s: float = 80
    """The longest warm-up for each of three JVMs, in the rows that leave the compilers' CPU time out."""
    steady_s: int = 120
    idle_s: float = 15
    kraft_kills: int = 9
    kafka_kills: int = 3
    directory: str | None = None


TRIAL: Final = Plan(
    rounds=1,
    write_rounds=1,
    round_s=0.5,
    warm_up_s=1,
    cpu_warm_up_s=0.3,
    steady_s=1,
    idle_s=1,
    kraft_kills=1,
    kafka_kills=2,
)
"""The second kill of Kafka follows a restart, which the first does not try."""


# --- HTTP, which Kafka does not have ---------------------------------------------------------------------------------


def _single_rate(checkout: small_requests.Checkout, name: str, plan: Plan) -> str:
    load = checkout.load(name, small_requests.ROWS[name])
    rates = [1000.0]
    for _ in range(1 + plan.rounds):
        count = max(round(rates[-1] * plan.round_s / 2), small_requests.COUNT_MIN)
        rates.append(wrk.send(load, count=count, connections=small_requests.CONNECTIONS).per_s)
    return number_text(statistics.median(rates[2:]))  # the first round has warmed up


def _batch_rate(node: Node, case: http.Case, plan: Plan) -> str:
    with ExitStack() as stack:
        connections = [stack.enter_context(node.connect()) for _ in range(BATCHES_IN_FLIGHT)]
        rounds = [http.measure(node, connections, case, plan.round_s / 3) for _ in range(plan.rounds)]
    return number_text(statistics.median(float(str(figures["records_per_s"])) for figures in rounds))


def _case(cases: Sequence[http.Case], name: str) -> http.Case:
    return next(case for case in cases if case.name == name)


def _http_node(stack: ExitStack, plan: Plan) -> small_requests.Checkout:
    """Start a node with the topic `batches`."""
    checkout = small_requests.Checkout(stack, KRAFT, plan.directory)
    with checkout.one[0].connect() as connection:
        create_topic(connection, "batches")
    return checkout


def http_writes(plan: Plan) -> list[Figure]:
    with ExitStack() as stack:
        checkout = _http_node(stack, plan)
        singly = _single_rate(checkout, "write", plan)
        case = _case(http.produce_cases("batches"), "v3 records:batch STRING acks=all")
        in_batches = _batch_rate(checkout.one[0], case, plan)
    rates = f"{singly} /s singly, {in_batches} /s in batches of 1,000"
    return [Figure(table="details", measure="writes over HTTP", kraft=rates)]


def http_reads(plan: Plan) -> list[Figure]:
    with ExitStack() as stack:
        checkout = _http_node(stack, plan)
        singly = _single_rate(checkout, "read-1", plan)
        with checkout.one[0].connect() as connection:
            http.fill(connection, "batches", READ_BATCHES)
        case = _case(http.fetch_cases("batches", READ_BATCHES), "v3 fetch JSON auto")
        in_batches = _batch_rate(checkout.one[0], case, plan)
    rates = f"{singly} /s singly, {in_batches} /s in batches of 1,000"
    return [Figure(table="details", measure="reads over HTTP", kraft=rates)]


def log_lines(plan: Plan) -> list[Figure]:
    with ExitStack() as stack:
        rate = _batch_rate(_http_node(stack, plan).one[0], http.lines_case("batches"), plan)
    return [Figure(table="details", measure="log lines on `/lines`, 1,000 in a request", kraft=f"{rate} /s")]


# --- Rounds in turns with Kafka --------------------------------------------------------------------------------------


def _rounds(row: Row, plan: Plan) -> list[tuple[Taken, Taken]]:
    warm_up_s = plan.cpu_warm_up_s if row.shows_cpu_time else plan.warm_up_s
    taken = take_rounds(row, rounds=plan.rounds, seconds=plan.round_s, warm_up_s=warm_up_s)
    return [(ours, theirs) for ours, theirs in taken]


def _table(*, kraft_loses: bool) -> TableName:
    """Besides the writes, the README has only the rows that Kraft loses."""
    return "readme" if kraft_loses else "details"


def _figure(row: Row, pairs: Sequence[tuple[Taken, Taken]], measure: str) -> Figure:
    line = line_of(row, row.sides[1], pairs)
    ratio = float(line["ratio"].split()[0].strip("*").replace(",", ""))
    return Figure(
        table=_table(kraft_loses=ratio < 1),
        measure=measure,
        kraft=line["Kraft"],
        kafka=line["the other"],
        ratio=line["ratio"],
        for_same_cpu=line["for the same CPU"],
        jit_share=jit_share([theirs for _, theirs in pairs]),
        leaves_compiler_out=row.shows_cpu_time,
    )


def beside_kafka(make_row: Callable[[Servers], Row], measure: str, plan: Plan) -> list[Figure]:
    with temporary_servers(plan.directory) as servers, servers.of_row:
        row = make_row(servers)
        return [_figure(row, _rounds(row, plan), measure)]


def writes(nodes: int, plan: Plan) -> list[Figure]:
    """Measure all loads of writes on the same servers, so that Kafka needs only one long warm-up."""
    figures = []
    with temporary_servers(plan.directory) as servers:
        for load in write_rows.LOADS.values():
            if load.nodes == nodes:
                with servers.of_row:
                    figures += _by_promise(load, servers, plan)
    return figures


def _by_promise(load: write_rows.WriteLoad, servers: Servers, plan: Plan) -> list[Figure]:
    """Let four topics take turns: one with an fsync and one without, on each of the two systems."""
    sides = {
        (server.name, fsyncs): write_rows.write_side(load, servers, server, fsyncs=fsyncs)
        for fsyncs in (True, False)
        for server in write_rows.servers_for(load, servers)
    }
    row = Row(title=load.title, unit="MB/s", sides=list(sides.values()))
    taken = take_rounds(row, rounds=plan.write_rounds, seconds=plan.round_s, warm_up_s=plan.warm_up_s / load.nodes)
    rounds = [dict(zip(sides, samples, strict=True)) for samples in taken]
    figures = []
    for promise, (kraft_fsyncs, kafka_fsyncs) in PROMISES.items():
        pairs = [(samples["Kraft", kraft_fsyncs], samples["Kafka", kafka_fsyncs]) for samples in rounds]
        figures.append(structs.replace(_figure(row, pairs, load.title), promise=promise))
    return figures


def compacted(plan: Plan) -> list[Figure]:
    """It has fewer rounds, because each also waits for the cleaners."""
    measure = "CPU time of a keyed log line on a compacted topic, on three secure nodes"
    return beside_kafka(peers.compacted, measure, plan._replace(rounds=min(plan.rounds, 5)))


def request_sizes(plan: Plan) -> list[Figure]:
    with temporary_servers(plan.directory) as servers, servers.of_row:
        row = peers.request_sizes(servers)
        line = line_of(row, row.sides[1], _rounds(row, plan))
    return [
        Figure(table="request-sizes", measure="8", kraft=line["Kraft"]),
        Figure(table="request-sizes", measure="64", kraft=line["the other"]),
    ]


def memory(plan: Plan) -> list[Figure]:
    with temporary_servers(plan.directory) as servers:
        both = servers.single
        time.sleep(plan.idle_s)
        idle_bytes = [server.memory_bytes() for server in both]
        with servers.of_row:
            pairs = _rounds(peers.ONE_NODE["library-writes"](servers), plan._replace(rounds=3))
        # A reading between two rounds would miss the buffers that a server has freed by then.
        peak_bytes = [server.peak_memory_bytes() for server in both]

    def text(side: int) -> str:
        return f"{idle_bytes[side] / MIB:,.0f} and {peak_bytes[side] / MIB:,.0f} MiB"

    figure = Figure(
        table=_table(kraft_loses=idle_bytes[0] > idle_bytes[1] or peak_bytes[0] > peak_bytes[1]),
        measure="memory of a node, when it is new and at its peak under one librdkafka producer",
        kraft=text(0),
        kafka=text(1),
        jit_share=jit_share([theirs for _, theirs in pairs]),
    )
    return [figure]


# --- One server after the other --------------------------------------------------------------------------------------


def latency(plan: Plan) -> list[Figure]:
    runs = []
    for start in (steady_servers.kraft, steady_servers.kafka):
        with kills.scratch(plan.directory) as (folder, stack):
            server = stack.enter_context(start(folder, 1))
            runs.append(through_server(server, per_s=STEADY_PER_S, seconds=plan.steady_s, warm_up_s=plan.warm_up_s))
    kraft, kafka = runs
    share = kafka.jit_s / kafka.cpu_s

    def text(run: Run, *shares: float) -> str:
        return " and ".join(f"{ms:,.1f}" for ms in percentiles_ms(run.latencies_us, *shares)) + " ms"

    def is_slower(*shares: float) -> bool:
        pairs = zip(*(percentiles_ms(run.latencies_us, *shares) for run in runs), strict=True)
        return any(ours > theirs for ours, theirs in pairs)

    usual = Figure(
        table=_table(kraft_loses=is_slower(0.5, 0.99)),
        measure="median and p99 from Java's producer to its consumer, at 10 MB/s",
        kraft=text(kraft, 0.5, 0.99),
        kafka=text(kafka, 0.5, 0.99),
        jit_share=share,
    )
    worst = Figure(
        table=_table(kraft_loses=is_slower(0.999, 1)),
        measure="p99.9 and the highest latency of that load",
        kraft=text(kraft, 0.999, 1),
        kafka=text(kafka, 0.999, 1),
        jit_share=share,
    )
    return [usual, worst]


def failover(plan: Plan) -> list[Figure]:
    kraft = kills.of_kraft(plan.kraft_kills, directory=plan.directory, settings=())
    kafka, share = kills.of_kafka(plan.kafka_kills, directory=plan.directory, warm_up_s=plan.warm_up_s)
    if missing := PAUSING_CLIENTS.keys() - kraft.keys():
        fail(f"no pause was measured for {', '.join(missing)}")

    def median(pauses_s: Sequence[float]) -> str:
        return f"{statistics.median(pauses_s):.2f} s"

    def with_worst(pauses_s: Sequence[float]) -> str:
        return f"{median(pauses_s)}, at worst {max(pauses_s):.2f} s"

    kraft_s = statistics.median(kraft[clients.IDEMPOTENT])
    kafka_s = statistics.median(kafka[clients.IDEMPOTENT])
    headline = Figure(
        table=_table(kraft_loses=kraft_s > kafka_s),
        measure=(
            "pause of an idempotent librdkafka producer after `kill -9` of one node of three; "
            "a dead machine adds Kraft's session timeout of 3 s, while Kafka waits for its 9 s in both cases"
        ),
        kraft=median(kraft[clients.IDEMPOTENT]),
        kafka=median(kafka[clients.IDEMPOTENT]),
        jit_share=share,
    )
    figures = [headline]
    for client, measure in PAUSING_CLIENTS.items():
        figure = Figure(
            table="failover",
            measure=measure,
            kraft=with_worst(kraft[client]),
            kafka=with_worst(kafka[client]) if client in kafka else "",
            jit_share=share if client in kafka else None,
        )
        figures.append(figure)
    return figures


ROWS: Final[Mapping[str, Callable[[Plan], list[Figure]]]] = {
    "writes-1": partial(writes, 1),
    "writes-3": partial(writes, 3),
    "http-writes": http_writes,
    "http-reads": http_reads,
    "lines": log_lines,
    "library-reads": partial(beside_kafka, peers.library_reads, "one librdkafka consumer"),
    "backlog": partial(beside_kafka, peers.backlog_reader, "the read of a backlog in 32 partitions"),
    "keyed-groups": partial(
        beside_kafka,
        peers.keyed_groups,
        "CPU time of a record on three secure nodes, with four keyed producers, transactions and two groups",
    ),
    "compacted": compacted,
    "latency": latency,
    "failover": failover,
    "memory": memory,
    "request-sizes": request_sizes,
}
"""In the order of the tables' lines."""
