"""P1: `kraft consume` outlasts the restart of its proxy, which first refuses connections and then has no routes."""

import pytest

from cli.main import run
from cli.records.outputs.printer import Printer
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime
from kraft_log.core.runtimes.runtime import no_answer

COUNT = 6


@pytest.mark.parametrize("has_backlog", [False, True])
def test_consume_prints_every_record_once(kraft_client, kraft_cluster, kraft_topic, monkeypatch, capfd, has_backlog):
    exchange, write, failures = BlockingRuntime.exchange, Printer.write, []

    async def exchange_with_proxy(runtime, attempt):
        if not failures:
            return await exchange(runtime, attempt)
        if isinstance(failure := failures.pop(), OSError):
            raise no_answer(attempt.server, failure, is_sent=False)
        return failure

    def write_and_restart(printer, records):
        write(printer, records)
        failures.extend(next(restarts, []))

    restarts = iter([[Answer(404, {}, b"no route")] * 3 + [ConnectionRefusedError()] * 3])
    for number in range(COUNT):
        kraft_client.send(kraft_topic, str(number), partition=0)
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    limit = [] if has_backlog else ["-n", str(COUNT)]  # a low limit is read with polls alone
    monkeypatch.setattr(BlockingRuntime, "exchange", exchange_with_proxy)
    monkeypatch.setattr(Printer, "write", write_and_restart)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    code = run(["-b", kraft_cluster.http_url, "consume", kraft_topic, "--from-beginning", *limit])
    assert (code, capfd.readouterr().out.split(), failures) == (0, [*map(str, range(COUNT))], [])
