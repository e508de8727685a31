"""`kraft up --ephemeral`: runs a cluster for tests while standard input is open, and injects faults on request.

The first line of output says where the cluster is. After that each line of input is an order, such as
`{"do": "kill", "node": 2}`, and gets a line of output: `{}`, or `{"error": text}`.
docs/guides/testing.md lists the orders.
"""

import inspect
import json
import os
import signal
import sys
import time
from collections.abc import Sequence
from typing import Any, Final, NoReturn

import click

from cli.ephemeral.cluster import EphemeralCluster
from cli.local.formation import check_new_settings, node_environment
from cli.terminal.failure import Failure
from cli.terminal.installation import ForkNode
from cli.terminal.invocation import Invocation
from cli.terminal.rendering import count, json_text, print_document, table_lines

ORDERS: Final = ("kill", "start", "pause", "resume", "fail_next", "move_time", "mend")
KINDS: Final = {int: "an integer", str: "a string"}


def run(invocation: Invocation, size: int, settings: Sequence[str], fork_node: ForkNode, *, timeout_s: float) -> None:
    """Run the cluster until standard input or this process ends."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _end)
    began_s = time.monotonic()
    environment = node_environment()
    for warning in check_new_settings(settings, environment, is_secure=False):
        invocation.notice(f"kraft: {warning}")
    for name in set(os.environ) - set(environment):
        del os.environ[name]
    cluster = EphemeralCluster(size, settings, fork_node, timeout_s=timeout_s)
    try:
        _report(invocation, cluster, seconds=time.monotonic() - began_s)
        for line in sys.stdin:
            if line.strip():
                click.echo(json_text(_answer_line(cluster, line)))
    finally:
        cluster.close()


def _end(*_: object) -> NoReturn:
    raise click.exceptions.Exit(0)


def _report(invocation: Invocation, cluster: EphemeralCluster, *, seconds: float) -> None:
    local = cluster.local
    nodes = [
        {"node_id": node.node_id, "http": node.http_url, "kafka": node.kafka, "pid": cluster.pid(node.node_id)}
        for node in local.nodes
    ]
    document = {
        "cluster_id": local.cluster_id,
        "data_dir": str(local.directory),
        "bootstrap_servers": ",".join(node.kafka for node in local.nodes),
        "http_url": local.nodes[0].http_url,
        "nodes": nodes,
    }
    rows = [[str(node["node_id"]), str(node["http"]), str(node["kafka"])] for node in nodes]
    lines = [
        f"{count(len(nodes), 'node')} ready in {seconds:.1f} s, until standard input ends or you press Ctrl-C.",
        "",
        *table_lines(["NODE", "HTTP", "KAFKA"], rows, indent="  "),
    ]
    print_document(invocation, document, lines)


def _answer_line(cluster: EphemeralCluster, line: str) -> dict[str, Any]:
    try:
        order = json.loads(line)
    except ValueError as error:
        return {"error": f"an order is a JSON object in one line: {error}"}
    if not isinstance(order, dict):
        return {"error": "an order is a JSON object"}
    own_id = {"id": order.pop("id")} if "id" in order else {}
    return own_id | _answer(cluster, order)


def _answer(cluster: EphemeralCluster, order: dict[str, Any]) -> dict[str, Any]:
    """Carry out an order by calling the `EphemeralCluster` method that `do` names, and return the answer.

    The order's other keys are the method's arguments, and are checked against its signature and annotations.
    """
    name = order.pop("do", None)
    if name not in ORDERS:
        return {"error": f'expected {{"do": ...}} with one of {", ".join(ORDERS)}'}
    carry_out = getattr(cluster, name)
    signature = inspect.signature(carry_out)
    try:
        signature.bind(**order)
    except TypeError as error:
        return {"error": f"{name}: {error}"}
    for key, value in order.items():
        if type(value) is not (expected := signature.parameters[key].annotation):
            return {"error": f"{name}: {key}={json.dumps(value)}: expected {KINDS[expected]}"}
    try:
        carry_out(**order)
    except Failure as failure:
        return {"error": failure.message}
    return {}
