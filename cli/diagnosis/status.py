"""`kraft status`: cluster health, problems, and how to solve them.

It reads the processes and readiness of this machine's nodes, and gets health, brokers and troubled partitions from the
first node that answers. For a remote cluster (`-b`, or nodes under systemd), it has only what that node answers.
cli/diagnosis/status_text.py formats the result.
"""

import contextlib
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Final, cast

import click
from click.core import ParameterSource

from broker.health.conditions import Condition, Finding
from cli.client.bootstrap import default_cluster_of, local_servers, names_servers, nodes_at
from cli.client.cluster_partitions import (
    State,
    endpoint_text,
    in_service,
    is_internal,
    key_of,
    list_brokers,
    list_topics,
    name_of,
    without_links,
)
from cli.client.http_client import HttpClient, RequestFailure, checked_servers
from cli.client.login import OPEN, Login, ServerAccess, chosen_access
from cli.client.node_servers import add_nodes
from cli.cluster import read_version
from cli.diagnosis.status_document import NodeStatus, Status
from cli.diagnosis.status_text import lines
from cli.diagnosis.verdict import NOT_KNOWN, verdict_of
from cli.local import node_process, readiness
from cli.local.data_directory import LocalCluster, LocalNode, kafka_address, read_cluster, require_cluster
from cli.local.secure_settings import present_access
from cli.partitions.state_texts import TROUBLES
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current, data_directory_option
from cli.terminal.rendering import nodes_text, print_document
from cli.terminal.watching import WatchableCommand, watch, watch_option
from kraft_log.api_types import BrokerData, ConditionData, HealthData, PartitionData, QuorumData, Readiness

TIMEOUT_S: Final = 5.0
PAUSE_S: Final = 0.1
SHOWN_MAX: Final = 10
"""The most partitions that are listed for each kind of problem. The counts in the report still cover all partitions."""
LAST_PARTITION: Final = 999_999


@command(only_prints=True, cls=WatchableCommand)
@data_directory_option
@watch_option
def status(*, data_directory: str, watch_s: float | None) -> None:
    """Show cluster health: nodes, leaders, replicas, lag, and how to fix problems.

    Each problem comes with the path of its runbook. Only partitions with problems are listed, the worst first; kraft
    partition list shows all. --format wide adds addresses and log files. Exit code 5 means that there is a problem, or
    that a check has not run yet.

    The command shows the cluster that -b or --command-config names. Without these it shows the cluster in --data-dir,
    or else the cluster at 127.0.0.1:8082. The last line of the output says which cluster it is.
    """
    invocation = current()
    timeout_s = invocation.timeout_s or TIMEOUT_S
    directory = Path(data_directory)
    if (cluster := _local_cluster(invocation, directory)) is not None:
        chosen = chosen_access(invocation)
        if isinstance(chosen.login, Login):
            chosen.login.read_password()  # may ask for it
        elif chosen.login is not None:
            chosen.login.read_token()  # so that a bad file is not taken for silent nodes
        watch(
            watch_s,
            lambda: _report(lambda: gather(require_cluster(cluster.directory), timeout_s=timeout_s, chosen=chosen)),
        )
        return
    client = HttpClient(checked_servers(invocation), timeout_s=timeout_s)
    click.get_current_context().call_on_close(client.close)
    if watch_s is not None:
        # Ignore a failure here, because the first report runs into it too and explains it better.
        with contextlib.suppress(Failure):
            add_nodes(invocation, client)
    watch(watch_s, lambda: _report(lambda: _gather_remote(invocation, directory, client)))


def _report(collect: Callable[[], Status]) -> None:
    """Collect and print the status; raises Failure if there is a problem, or if a check has still not run (H4)."""
    invocation = current()
    document = collect()
    deadline_s = time.monotonic() + (invocation.timeout_s or TIMEOUT_S)
    while verdict_of(document["reasons"], document["conditions"]) == NOT_KNOWN and time.monotonic() < deadline_s:
        time.sleep(PAUSE_S)
        document = collect()
    print_document(invocation, document, lines(document, wide=invocation.format == "wide"))
    if not document["healthy"]:
        # The text output already shows the reasons, so the failure needs a message only with JSON.
        raise Failure(document["reasons"][0] if invocation.is_machine_readable else "", ExitCode.UNAVAILABLE)


def _local_cluster(invocation: Invocation, directory: Path) -> LocalCluster | None:
    """Return the local cluster of `kraft up` if the command refers to it, or None if the status must come from a node.

    An address from the environment or `--command-config` refers to the local cluster only while the local node with
    that address runs. Otherwise another cluster may be using the address.
    """
    if not names_servers(invocation):
        is_named = click.get_current_context().get_parameter_source("data_directory") is not ParameterSource.DEFAULT
        return require_cluster(directory) if is_named else read_cluster(directory)
    named = checked_servers(replace(invocation, quiet=True))
    if "bootstrap_servers" in invocation.typed or (cluster := default_cluster_of(named)) is None:
        return None
    return cluster if any(node_process.running_pid(node) for node in nodes_at(cluster, named[:1])) else None


def gather(cluster: LocalCluster, *, timeout_s: float, chosen: ServerAccess = OPEN) -> Status:
    """Collect the status of a local cluster. Values that no node has supplied stay None."""
    # A busy node may need seconds. All are asked at once, so that frozen nodes cost only one timeout.
    with ThreadPoolExecutor(len(cluster.nodes) or 1) as threads:
        nodes = list(threads.map(lambda node: _node_row(node, timeout_s), cluster.nodes))
    running = [(node, row) for node, row in zip(cluster.nodes, nodes, strict=True) if row["pid"]]
    answering = [node for node, _ in sorted(running, key=lambda pair: pair[1]["state"] != "ready")]
    document = _document(cluster.cluster_id, str(cluster.directory), nodes)
    if answering:
        client = HttpClient(local_servers(cluster, answering, chosen=chosen), timeout_s=timeout_s)
        try:
            _add_cluster_facts(document, client)
        except Failure as failure:
            if failure.exit_code is ExitCode.DENIED:
                raise  # that says nothing about the cluster's health
            _put_first(document, [Finding(Condition.NODE_NOT_READY, failure.message)])
        finally:
            client.close()
    _put_first(document, [*_address_reasons(cluster), *_local_reasons(nodes)])
    document["healthy"] = not document["reasons"]
    return document


def _put_first(document: Status, reasons: Sequence[Finding]) -> None:
    """Add reasons that this command has found by itself, ahead of those that the cluster gives."""
    document["reasons"][:0] = [reason.text for reason in reasons]
    document["conditions"][:0] = [
        ConditionData(name=condition.label, severity=condition.severity, message=text, recipe=condition.recipe)
        for condition, text, _ in reasons
    ]


def _gather_remote(invocation: Invocation, directory: Path, client: HttpClient) -> Status:
    """Collect the status of a cluster over HTTP, trying its servers until one can list the nodes.

    A server that answers but is not ready, for example because it is an isolated node, is reported as a problem.
    """
    documents: dict[str, Status] = {}
    failure: Failure | None = None
    for _ in range(len(client.servers)):
        try:
            document = _ask_node(client)
        except Failure as failed:
            failure = failed
            if failed.exit_code is not ExitCode.UNAVAILABLE and not documents:
                raise
            if not isinstance(failed, RequestFailure):
                break  # the client has tried all servers
        else:
            if documents.setdefault(str(document["server"]), document) is not document or document["nodes"]:
                break
        client.next_server()
    if not documents:
        assert failure is not None, "a node answers or fails"
        if not names_servers(invocation):
            require_cluster(directory)  # raises its own Failure if there is no local cluster
        raise failure
    *_, last = documents.values()
    reasons = [reason for document in documents.values() for reason in document["reasons"]]
    conditions = [condition for document in documents.values() for condition in document["conditions"]]
    return last | {"reasons": reasons, "conditions": conditions, "healthy": not reasons}


def _ask_node(client: HttpClient) -> Status:
    """Return the status according to the first server that answers. If it is not ready, the status lists no nodes."""
    (found,) = client.api.list_clusters()["data"]
    document = _document(found["cluster_id"], None, [])
    try:
        client.api.using(retry=False).get_readiness()
        _add_cluster_facts(document, client)
    except Failure as failure:
        if failure.exit_code is ExitCode.DENIED:
            raise
        reasons = cast("Readiness", failure.document).get("reasons") if isinstance(failure, RequestFailure) else None
        text = f"the node at {client.server} is not ready: {'; '.join(reasons)}" if reasons else failure.message
        _put_first(document, [Finding(Condition.NODE_NOT_READY, text)])
    return document | {"server": str(client.server)}


def _document(cluster_id: str, data_directory: str | None, nodes: list[NodeStatus]) -> Status:
    return {
        "cluster_id": cluster_id,
        "data_dir": data_directory,
        "server": None,
        "healthy": False,
        "reasons": [],
        "notices": [],
        "conditions": [],
        "keeping": [],
        "hints": [],
        "nodes": nodes,
        "leader_id": None,
        "metadata_version": None,
        "topics_count": None,
        "partitions_count": None,
        "leaderless_partitions_count": None,
        "under_min_isr_partitions_count": None,
        "under_replicated_partitions_count": None,
        "reassigning_partitions_count": None,
        "internal_topics": {},
        "troubled_partitions": [],
    }


def _node_row(node: LocalNode, timeout_s: float) -> NodeStatus:
    pid = node_process.running_pid(node)
    found = readiness.ask(node, timeout_s) if pid is not None else None
    if found is None:
        state = "down"
    elif found.ready:
        state = "ready"
    else:
        state = "not ready"
    row: NodeStatus = {
        "node_id": node.node_id,
        "state": state,
        "reasons": list(found.reasons) if found is not None else [],
        "role": "voter" if node.is_voter else "observer",
        "is_local": True,
        "pid": pid,
        "http": node.http_url,
        "kafka": kafka_address(node),
        "peer": node.peer,
        "log_file": str(node.log_file),
        "leaders_count": None,
        "replicas_count": None,
        "out_of_sync_replicas_count": None,
        "lag_offsets_total": None,
    }
    if found is not None and found.answers and (end_s := readiness.certificate_end_s(node)) is not None:
        row["certificate_ends"] = _date(end_s)
    return row


def _date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(seconds))


def _address_reasons(cluster: LocalCluster) -> list[Finding]:
    """Return a problem if the nodes of a secure cluster use an address that is not this machine's current address."""
    if cluster.secure is None or (access := present_access(cluster.secure)) == cluster.secure:
        return []
    text = f"this machine has the address {access.host} now, but the nodes use {cluster.secure.host}: kraft up"
    return [Finding(Condition.ADDRESS_CHANGED, text)]


def _local_reasons(nodes: list[NodeStatus]) -> list[Finding]:
    """Return the problems of local nodes that are down or are not ready.

    Checking the nodes directly finds them before the controller does, which notices them only after a timeout.
    """
    down = [row["node_id"] for row in nodes if row["state"] == "down"]
    reasons = []
    if down:
        condition = Condition.NODE_DOWN if len(down) < len(nodes) else Condition.CLUSTER_DOWN
        reasons.append(Finding(condition, f"{nodes_text(down)} down: kraft up"))
    return reasons + [
        Finding(
            Condition.NODE_NOT_READY, f"node {row['node_id']} is not ready: {'; '.join(row['reasons']) or 'starting'}"
        )
        for row in nodes
        if row["state"] == "not ready"
    ]


def _add_cluster_facts(document: Status, client: HttpClient) -> None:
    """Fill in `document` with the cluster's own view of its quorum, health, brokers and troubled partitions."""
    quorum = _quorum_at_a_node_with_metadata(client)
    document["leader_id"] = leader = quorum.get("leader_id")
    voters = {voter["node_id"] for voter in quorum.get("voters", ())}
    health = client.api.get_health(limit=1)
    away = {row["node_id"] for row in document["nodes"] if row["state"] in ("down", "not ready")}
    # The reasons about silent nodes say nothing new if `_local_reasons` reports them all as down or not ready.
    of_silence = [found["message"] for found in health["conditions"] if found["name"] == Condition.NODE_DOWN.label]
    repeated = of_silence if away.issuperset(health["fenced_brokers"]) else []
    document["reasons"] += [reason for reason in health["reasons"] if reason not in repeated]
    document["notices"] = health.get("notices", [])
    shown = {*document["reasons"], *document["notices"]}
    document["conditions"] += [found for found in health["conditions"] if found["message"] in shown]
    if quorum.get("last_applied") == 0:
        return  # no node has metadata, so none knows more
    document["metadata_version"] = read_version(client)
    document["topics_count"] = health.get("topics_count")
    document["partitions_count"] = health.get("partitions_count")
    for trouble in TROUBLES:
        document[trouble.counted_in] = health.get(trouble.counted_in)
    document["internal_topics"] = _internal_topics(client)
    nodes = document["nodes"]
    brokers = list_brokers(client, with_lag=True)
    document["keeping"] = health.get("keeping", [])
    document["hints"] = _hints(health, brokers)
    for broker in brokers:
        row = next((row for row in nodes if row["node_id"] == broker["broker_id"]), None)
        if row is None:
            nodes.append(
                row := _remote_row(broker, is_voter=broker["broker_id"] in voters, http_scheme=client.server.scheme)
            )
        _add_holdings(row, broker)
        row["role"] = "voter" if broker["broker_id"] in voters else "observer"
        if row["state"] == "ready":
            row["state"] = _state_of(broker)
    for row in nodes:
        if row["node_id"] == leader and row["state"] != "down":
            row["role"] = "leader"
    document["troubled_partitions"] = _troubled_partitions(document, client)
    _mark_draining(nodes, document["troubled_partitions"])
    _add_memory(nodes, client)


def _add_memory(nodes: list[NodeStatus], client: HttpClient) -> None:
    """Add each node's memory. The rest of the status is useful without it, so a failure is ignored."""
    with contextlib.suppress(Failure):
        rates = {
            broker_rates["broker_id"]: broker_rates
            for broker_rates in client.api.using(retry=False).list_broker_rates(seconds=1)["data"]
        }
        for row in nodes:
            if (own := rates.get(row["node_id"])) is not None:
                row["memory_used_bytes"] = own.get("memory_used_bytes")
                row["memory_limit_bytes"] = own.get("memory_limit_bytes")


def _quorum_at_a_node_with_metadata(client: HttpClient) -> QuorumData:
    """Switch the client to the first server that has applied any metadata, and return the quorum as it sees it."""
    quorum = client.api.get_quorum()
    for _ in client.servers[1:]:
        if quorum.get("last_applied") == 0:
            client.next_server()
            quorum = client.api.get_quorum()
    return quorum


def _hints(health: HealthData, brokers: Sequence[BrokerData]) -> list[str]:
    """Return advice about partitions that have all replicas on one machine, which does not count as a problem."""
    number: int = health["one_machine_partitions_count"]
    if not number:
        return []
    first = health["one_machine_partitions"][0]
    which = name_of(first) if number == 1 else f"{number:,} partitions, such as {name_of(first)},"
    to = ",".join(str(broker["broker_id"]) for broker in brokers if in_service(broker))
    way_out = f"kraft partition move {first['topic_name']} --to {to}"
    return [f"All replicas of {which} are on one machine. To use the others too: {way_out}"]


def _internal_topics(client: HttpClient) -> dict[str, int]:
    """Return the number of partitions of each internal topic. The cluster's own totals include these."""
    return {
        topic["topic_name"]: topic["partitions_count"]
        for topic in list_topics(client, internal=True)
        if is_internal(topic)
    }


def _remote_row(broker: BrokerData, *, is_voter: bool, http_scheme: str) -> NodeStatus:
    kafka = next(iter(broker["listeners"].values()), None)
    return {
        "node_id": broker["broker_id"],
        "state": "fenced" if broker["is_fenced"] else "ready",
        "reasons": [],
        "role": "voter" if is_voter else "observer",
        "is_local": False,
        "pid": None,
        "http": f"{http_scheme}://{endpoint_text(broker['http'])}",
        "kafka": endpoint_text(kafka),
        "peer": endpoint_text(broker["peer"]),
        "log_file": None,
        "leaders_count": None,
        "replicas_count": None,
        "out_of_sync_replicas_count": None,
        "lag_offsets_total": None,
    }


def _state_of(broker: BrokerData) -> str:
    if broker["is_fenced"]:
        return "fenced"
    return "stopping" if broker["is_draining"] else "ready"


def _add_holdings(row: NodeStatus, broker: BrokerData) -> None:
    row["leaders_count"] = broker.get("leaders_count")
    row["replicas_count"] = broker.get("replicas_count")
    row["out_of_sync_replicas_count"] = broker.get("out_of_sync_replicas_count")
    row["lag_offsets_total"] = broker.get("lag_offsets_total")


def _troubled_partitions(document: Status, client: HttpClient) -> list[PartitionData]:
    """Return up to SHOWN_MAX partitions for each problem, sorted with users' topics first and then by severity."""
    found: dict[tuple[str, int], PartitionData] = {}
    internal = document["internal_topics"]
    for trouble in TROUBLES:
        if document[trouble.counted_in]:
            found |= {key_of(row): without_links(row) for row in _first_partitions(client, trouble.state, internal)}
    return sorted(found.values(), key=lambda row: (row["topic_name"] in internal, _severity(row)))


def _first_partitions(client: HttpClient, state: State, internal: Collection[str]) -> list[PartitionData]:
    """Return up to SHOWN_MAX partitions in this state, preferring users' topics to internal topics.

    Nodes list partitions by name, so internal topics can fill a page. A further request then skips the last of them.
    """
    api = client.api.using(first_page=True)
    rows = api.list_all_partitions(state=state, limit=SHOWN_MAX)["data"]
    for name in sorted(internal):
        if len(rows) >= SHOWN_MAX and rows[-1]["topic_name"] == name:
            rows += api.list_all_partitions(state=state, limit=SHOWN_MAX, after=f"{name}/{LAST_PARTITION}")["data"]
    return sorted(rows, key=lambda row: row["topic_name"] in internal)[:SHOWN_MAX]


def _severity(row: PartitionData) -> tuple[int, str, int]:
    if row["leader_id"] is None:
        worst = 0
    elif row["is_under_min_isr"]:
        worst = 1
    elif row["is_under_replicated"]:
        worst = 2
    else:
        worst = 3
    return worst, row["topic_name"], row["partition_id"]


def _mark_draining(nodes: list[NodeStatus], troubled: list[PartitionData]) -> None:
    """Set the state "draining" for each ready broker whose replicas are all being moved away.

    `troubled` has only SHOWN_MAX partitions for each problem, so that many leaving replicas count as all.
    """
    for row in nodes:
        leaving = [partition for partition in troubled if row["node_id"] in partition["removing_replica_ids"]]
        if row["state"] == "ready" and leaving and (len(leaving) >= min(row["replicas_count"] or 0, SHOWN_MAX)):
            row["state"] = "draining"
