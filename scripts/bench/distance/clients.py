"""The rows for clients and commands that are far from their cluster, with TLS and records that can't be compressed."""

import argparse
import re
import shlex
import statistics
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.distance.client_programs import RECORD_BYTES, values
from scripts.bench.distance.client_site import ClientSite, Outcome, client_site
from scripts.bench.report import bound
from tests.slow_network.relay import Link

Tables = Iterator[tuple[str, Sequence[Mapping[str, object]]]]

LONG: Final = Link(round_trip_ms=150, mbit=50)
THIN: Final = Link(round_trip_ms=150, mbit=0.5, queue_ms=300)
BULK_RECORDS: Final = 50_000
SHORT_RECORDS: Final = 5_000
BULK_AT_ONCE: Final = 4
"""How many bulk transfers run side by side. Each has its own link, and mostly waits."""
NEAR_RECORDS: Final = 30_000
"""Concurrent sends of more records would pass the 32 MiB that a client lets wait."""
THIN_RECORDS: Final = 3_000
JOBS: Final = 6
WIDE: Final = 50


class Transfer(NamedTuple):
    """A row. In its lines, `{full}` is a topic with `{count}` records, and `{new}` is an unused name."""

    name: str
    line: str
    before: str = ""
    after: str = ""
    peer: "Transfer | None" = None
    """The same work with confluent-kafka. A row without a peer is no bulk transfer."""
    least_ratio: float = 0.8


_CREATE: Final = "kraft topic create {new} -p {partitions}"
_CREATE_WIDE: Final = f"kraft topic create {{new}} -p {WIDE}"
_DELETE: Final = "kraft topic delete {new} --if-exists"
_LOCAL: Final = "unset KRAFT_COMMAND_CONFIG; mkdir -p {new}; cd {new}; kraft"
WRITE: Final = Transfer("confluent-kafka writes", "program confluent_write {new} {count}", _CREATE, _DELETE)
KEYED: Final = Transfer(
    "confluent-kafka writes keys", "program confluent_write_with_keys {new} {count}", _CREATE_WIDE, _DELETE
)
READ: Final = Transfer("confluent-kafka reads", "program confluent_read {full} {count}")
TRANSFERS: Final = (
    Transfer("Client.send_many", "program send_many {new} {count}", _CREATE, _DELETE, WRITE),
    Transfer("AsyncClient.send_many", "program async_send_many {new} {count}", _CREATE, _DELETE, WRITE),
    Transfer("concurrent AsyncClient.send", "program async_send {new} {count}", _CREATE, _DELETE),
    Transfer("kraft produce", "kraft produce {new} < lines", _CREATE, _DELETE, WRITE),
    Transfer("kraft restore", "kraft restore ./{full} --topics {full} --prefix {new}", peer=WRITE),
    Transfer("Client.send_many with keys", "program send_many_with_keys {new} {count}", _CREATE_WIDE, _DELETE, KEYED),
    Transfer("kraft produce with keys", "kraft produce {new} -K : < lines", _CREATE_WIDE, _DELETE, KEYED),
    Transfer("Client.read", "program read {full} {count}", peer=READ),
    Transfer("AsyncClient.read", "program async_read {full} {count}", peer=READ),
    Transfer("kraft consume", "kraft consume {full} --from-beginning", peer=READ),
    Transfer("kraft backup", "kraft backup ./{new} --topics {full}", peer=READ),
    Transfer(
        "kraft mirror",
        _LOCAL + " mirror --from $NODE:9092 --from-config ../java.properties --topics {full} --once",
        _LOCAL + " up -n 1 --any-port",
        _LOCAL + " down",
        READ,
    ),
    Transfer("Client.consume", "program consume {full} {count}", peer=READ, least_ratio=0.5),
    Transfer("AsyncClient.consume", "program async_consume {full} {count}", peer=READ, least_ratio=0.5),
    Transfer("kraft consume -g", "kraft consume {full} -g {new} -o start -n {count}", peer=READ, least_ratio=0.5),
    Transfer("Client.work, jobs of 400 kB", f"program work jobs {JOBS}"),
    Transfer("AsyncClient.work, jobs of 400 kB", f"program async_work jobs {JOBS}"),
)


def _fill(site: ClientSite, partitions: int, count: int) -> None:
    """Create the topic `full-PARTITIONS`, its backup, and a file with as many lines."""
    topic = f"full-{partitions}"
    site.prepare(f"kraft topic create {topic} -p {partitions}; program send_many {topic} {count}")
    site.prepare(f"kraft backup ./{topic} --topics {topic}")
    lines = (b"%07d:%b\n" % (number, value[8:].replace(b"\n", b" ")) for number, value in enumerate(values(count)))
    (site.folder / "lines").write_bytes(b"".join(lines))


def _lines_of(site: ClientSite, partitions: int, count: int, transfer: Transfer) -> list[str]:
    names = {"full": f"full-{partitions}", "new": site.new_name(), "partitions": partitions, "count": count}
    return [text.format(**names) for text in (transfer.before, transfer.line, transfer.after)]


def _run(site: ClientSite, link: Link, partitions: int, count: int, transfer: Transfer) -> Outcome:
    before, line, after = _lines_of(site, partitions, count, transfer)
    return site.measure(line, link, before=before, after=after)


def _chosen(options: argparse.Namespace) -> list[Transfer]:
    return [transfer for transfer in TRANSFERS if re.search(options.transfers, transfer.name)]


def measure_short(options: argparse.Namespace) -> Tables:
    """Measure transfers of a few seconds, which end before their sizes have grown. They have no bound."""
    return measure_bulk(options, SHORT_RECORDS)


def measure_bulk(options: argparse.Namespace, count: int = BULK_RECORDS) -> Tables:
    peers = {transfer: transfer.peer for transfer in _chosen(options) if transfer.peer is not None}
    size_mb = count * RECORD_BYTES / 1e6
    rows: list[dict[str, object]] = []
    with client_site(options, BULK_AT_ONCE) as site, ThreadPoolExecutor(BULK_AT_ONCE) as threads:
        for partitions in options.partitions:
            _fill(site, partitions, count)
            both = dict.fromkeys([*peers.values(), *peers])
            outcomes = dict(zip(both, threads.map(partial(_run, site, LONG, partitions, count), both), strict=True))
            for transfer, peer in peers.items():
                own = outcomes[transfer]
                other = outcomes[peer]
                ratio = other.seconds / own.seconds
                row = {"transfer": transfer.name, "partitions": WIDE if peer is KEYED else partitions}
                row |= {"MB/s": size_mb / own.seconds, "confluent-kafka MB/s": size_mb / other.seconds, "ratio": ratio}
                verdict = bound(ratio, at_least=transfer.least_ratio) if count == BULK_RECORDS else "none"
                rows.append(row | {"bound": own.error or other.error or verdict})
            peers = {transfer: peer for transfer, peer in peers.items() if peer is not KEYED}
    yield f"{size_mb:g} MB at 150 ms and 50 Mbit, from the start of the process to its end", rows


def measure_thin(options: argparse.Namespace) -> Tables:
    transfers = _chosen(options)
    partitions = 4
    with client_site(options, len(transfers)) as site, ThreadPoolExecutor(len(transfers)) as threads:
        _fill(site, partitions, THIN_RECORDS)
        site.prepare(f"kraft topic create jobs; program send_jobs jobs {JOBS}")
        fast = [_run(site, Link(), partitions, THIN_RECORDS, transfer) for transfer in transfers]
        thin = list(threads.map(partial(_run, site, THIN, partitions, THIN_RECORDS), transfers))
    rows = [
        {
            "transfer": transfer.name,
            "seconds": slow.seconds,
            "MB on the link": slow.link_bytes / 1e6,
            "relative to a fast link": (ratio := slow.link_bytes / max(1, quick.link_bytes)),
            "bound": quick.error or slow.error or bound(ratio, at_most=1.3),
        }
        for transfer, quick, slow in zip(transfers, fast, thin, strict=True)
    ]
    yield f"{THIN_RECORDS * RECORD_BYTES / 1e6:g} MB at 150 ms and 0.5 Mbit", rows


def measure_wide(options: argparse.Namespace) -> Tables:
    link = Link(round_trip_ms=300)
    rows = []
    lines = {
        "kraft produce with keys": "seq -f %g:value 200 | kraft produce wide-{count} -K :",
        "Client.read": "program read wide-{count} 200",
        "kraft consume from a time": "kraft consume wide-{count} -o @-1h",
        "kraft topic trim": "kraft topic trim wide-{count} -o end",
        "kraft topic describe": "kraft topic describe $(seq -f topic-%g {count})",
    }
    with client_site(options, 1) as site:
        site.prepare(f"kraft topic create wide-1 $(seq -f topic-%g {WIDE}); kraft topic create wide-{WIDE} -p {WIDE}")
        for name, line in lines.items():
            single, many = (site.measure(line.format(count=count), link) for count in (1, WIDE))
            more = (many.seconds - single.seconds) * 1000 / link.round_trip_ms
            verdict = single.error or many.error or bound(more, at_most=25)
            rows.append({"operation": name, "more round trips": round(more), "bound": verdict})
    yield f"{WIDE} partitions or topics instead of one, with 200 records", rows


def measure_near(options: argparse.Namespace) -> Tables:
    if options.against is None:
        return
    other_path = shlex.quote(str(Path(options.against, ".venv/bin").absolute()))
    partitions = 6
    rows = []

    def seconds(transfer: Transfer, *, is_other: bool) -> float:
        before, line, after = _lines_of(site, partitions, NEAR_RECORDS, transfer)
        site.prepare(before)
        began_s = time.monotonic()
        site.prepare(f"PATH={other_path}:$PATH; {line}" if is_other else line)
        ended_s = time.monotonic()
        site.prepare(after)
        return ended_s - began_s

    with client_site(options, 1) as site:
        _fill(site, partitions, NEAR_RECORDS)
        site.prepare(f"kraft topic create jobs; program send_jobs jobs {JOBS}")
        for transfer in _chosen(options):
            orders = [(number % 2 == 0, number % 2 == 1) for number in range(options.pairs)]
            pairs = [{is_other: seconds(transfer, is_other=is_other) for is_other in order} for order in orders]
            ratio = statistics.median(pair[True] / pair[False] for pair in pairs)
            own_s = statistics.median(pair[False] for pair in pairs)
            rows.append(
                {"transfer": transfer.name, "seconds": own_s, "ratio": ratio, "bound": bound(ratio, at_least=0.95)}
            )
    yield "the rates on loopback, relative to those of the other checkout's clients", rows
