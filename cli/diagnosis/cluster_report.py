"""What the running cluster reports: its health, versions, and for each node its addresses, disks and limits."""

import re
import ssl
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from broker.configuration.config_values import is_loopback
from broker.configuration.descriptors import OTHERS
from broker.health.conditions import Condition
from cli.client.bootstrap import Server
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient, NotANode, RequestFailure, trusting_context
from cli.client.node_servers import learn
from cli.cluster import read_version, state_text
from cli.diagnosis.access_findings import read_rules
from cli.diagnosis.disks import space_finding
from cli.diagnosis.finding import Finding
from cli.diagnosis.network import HTTP, KAFKA, PEER, Address
from cli.diagnosis.node_file import limit_finding
from cli.node_settings.access_settings import AccessReport, check_access
from cli.node_settings.file_defaults import static_values
from cli.terminal.failure import Failure
from kraft_log.api_types import BrokerData, HealthData
from metadata.access.file_access import KEYS_URL

NODE_ANSWER_S: Final = 5.0
RESERVED_BYTES: Final = 64 * 2**20
LIMITS: Final = ("max.connections", "log.max.open.files")
NOT_ENFORCED: Final = "see `setting not enforced` in the node's log"
OF_SETTINGS: Final = (Condition.SETTINGS_DIFFER.label, Condition.LOG_NOT_COMPACTED.label)
_SAMPLE: Final = re.compile(
    r'^(?P<name>\w+)(?:\{(?:path|setting)="(?P<path>(?:[^"\\]|\\.)*)"\})? (?P<value>\S+)$', re.MULTILINE
)


class ClusterReport(NamedTuple):
    """The problems that a running cluster reports, and the addresses that its nodes advertise to clients and peers."""

    findings: list[Finding]
    addresses: list[Address]
    notices: list[str]
    """What is worth knowing about the nodes' settings and the rules of access, but is no problem."""
    unchecked: list[str]


def read_cluster_report(client: HttpClient) -> ClusterReport:
    """Ask the cluster for its problems and addresses. Raise Failure if it does not answer or denies access."""
    health = client.api.get_health(limit=0)
    findings = [Finding.of_text("cluster", reason) for reason in health["reasons"]]
    version = read_version(client)
    if version["version"] < version["latest_version"]:
        findings.append(Finding.of_text("versions", state_text(version).replace(". ", ": ", 1)))
    access_report = _access_report(client, health)
    findings += [Finding.of_text("settings", problem) for problem in access_report.problems]
    cluster = client.api.get_cluster()
    protocols = {listener["name"]: listener["security_protocol"] for listener in cluster["listeners"]}
    brokers = list_brokers(client)
    access = client.server.access
    scheme = client.server.scheme
    context = trusting_context(access.authority_file, access.authority) if scheme == "https" else None
    addresses = [
        # Only a controller fences nodes, so without one a dead node still seems to be in service.
        address._replace(is_in_service=not broker["is_fenced"] and cluster["controller_id"] is not None)
        for broker in brokers
        for address in _addresses(broker, protocols, context)
    ]
    findings += _loopback_findings(addresses)
    advertised = {
        broker["broker_id"]: Server(scheme, broker["http"]["host"], broker["http"]["port"], access)
        for broker in brokers
        if not broker["is_fenced"]
    }
    notices = [condition["message"] for condition in health["conditions"] if condition["name"] in OF_SETTINGS]
    files: list[Mapping[str, str]] = []
    for node_id, server in learn(client, brokers, advertised).items():
        findings += _node_findings(node_id, server, files)
    rule_findings, rule_notices = read_rules(client, has_only_passwords=not any(map(_has_other_logins, files)))
    return ClusterReport(findings + rule_findings, addresses, notices + rule_notices, access_report.unchecked)


def _has_other_logins(settings: Mapping[str, str]) -> bool:
    """Whether tokens or certificates log in at a node with these settings."""
    return any(
        key == KEYS_URL or (key.endswith("ssl.client.auth") and value != "none") for key, value in settings.items()
    )


def _access_report(client: HttpClient, health: HealthData) -> AccessReport:
    """Compare the nodes' access settings. A cluster that can't show them must still get its other checks."""
    try:
        return check_access(client, health, client.api.using(retry=False).get_access_control())
    except Failure as failure:
        return AccessReport([], [f"access control: {failure.problem}"])


def _addresses(broker: BrokerData, protocols: Mapping[str, str], context: ssl.SSLContext | None) -> Iterator[Address]:
    node_id = broker["broker_id"]
    yield Address(node_id, HTTP, broker["http"]["host"], broker["http"]["port"], context)
    for name, at in broker["listeners"].items():
        is_encrypted = protocols.get(name, "").endswith("SSL")
        yield Address(node_id, KAFKA, at["host"], at["port"], context if is_encrypted else None)
    yield Address(node_id, PEER, broker["peer"]["host"], broker["peer"]["port"])


def _loopback_findings(addresses: Sequence[Address]) -> Iterator[Finding]:
    """Yield a finding for each advertised loopback address, unless all addresses of the cluster are loopback.

    Another machine that uses such an address connects to itself, and not to the node.
    """
    if all(is_loopback(address.host) for address in addresses):
        return
    for address in addresses:
        if is_loopback(address.host):
            yield Finding(
                "listeners",
                f"node {address.node_id} advertises {address} ({address.use}), "
                "a loopback address at which other machines can't reach it",
                "set its advertised.listeners and advertised.http.listeners to the machine's name, and restart it",
                address.node_id,
            )


def _node_findings(node_id: int, server: Server, files: list[Mapping[str, str]]) -> Iterator[Finding]:
    """Yield the problems that a node's metrics show: unenforced settings, low disk space and a low open-file limit.

    The node's own settings are appended to `files`. A node that does not answer yields nothing here, because the check
    of the network reports that.
    """
    client = HttpClient([server], timeout_s=NODE_ANSWER_S)
    try:
        samples = _SAMPLE.findall(client.api.using(retry=False).get_metrics().decode())
        rows = client.api.list_broker_configs(node_id)["data"]
    except Failure as failure:
        if isinstance(failure, NotANode):
            advice = "run this where that address leads to the node, or change its advertised.http.listeners"
            yield Finding("listeners", f"node {node_id} was not checked: {failure.problem}", advice, node_id)
        elif isinstance(failure, RequestFailure) and failure.retry_after_s is not None:
            advice = "run this again when the node has less load"
            yield Finding("cluster", f"node {node_id} was not checked: {failure.problem}", advice, node_id)
        return
    finally:
        client.close()
    configs = {row["name"]: row["value"] or "" for row in rows}
    files.append({key: value for key, value in static_values(rows).items() if value})
    values = {(name, path): float(value) for name, path, value in samples}
    for (name, path), free in values.items():
        if name == "kraft_setting_not_enforced":
            problem = f"{path} is set, but the node does not enforce it as written"
            yield Finding("settings", problem, NOT_ENFORCED, node_id)
        elif name == "kraft_log_directory_free_bytes":
            total = values["kraft_log_directory_size_bytes", path]
            reserved = int(configs.get("log.dir.reserved.bytes") or RESERVED_BYTES)
            if finding := space_finding(path, free, total, reserved_bytes=reserved, node_id=node_id):
                yield finding
    if (limit := values.get(("process_max_fds", ""))) is not None and all(configs.get(name) for name in LIMITS):
        wanted = sum(int(configs[name]) for name in LIMITS) + OTHERS
        if finding := limit_finding(limit, wanted, node_id):
            yield finding
