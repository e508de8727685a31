"""`kraft doctor`: finds what is wrong with the nodes, their machines and the network, with what to do about it.

It examines the configuration files on this machine, asks the running cluster, and visits every address that the nodes
give to clients and to each other. If no node answers, it still checks the files, and the addresses of the voters that
the files name.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from cli.client.bootstrap import Server, default_cluster_of, folder_cluster, names_servers, servers
from cli.client.http_client import HttpClient, checked_servers, trusting_context
from cli.client.login import chosen_access
from cli.local.data_directory import HOST, read_cluster
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.installation import uncompiled_text
from cli.terminal.invocation import Invocation, command, current, data_directory_option
from cli.terminal.rendering import count, print_document, table_lines
from kraft_log.core.access.search import usual_http_port
from runtime.system.linux_calls import OTHER_PYTHON, missing_calls

if TYPE_CHECKING:
    from broker.configuration.node_config import NodeConfig
    from cli.diagnosis.finding import Finding
    from cli.diagnosis.network import Address

INSTALLED: Final = Path("/etc/kraft/server.properties")
"""The configuration file of a node that was installed with the files of `kraft init`."""
NOT_ROOT: Final = "this machine's node and its disks: run it as root"
TIMEOUT_S: Final = 5.0
NO_LOGIN: Final = (
    "health, versions, and disks and limits of other machines: they need a login (--command-config, --user)"
)


@command(only_prints=True)
@click.option(
    *("-c", "--config", "config_files"),
    type=click.Path(dir_okay=False),
    metavar="FILE",
    multiple=True,
    help="Check this configuration file of a node. May be repeated.  "
    f"[default: {INSTALLED}, and the files of the nodes in --data-dir]",
)
@data_directory_option
def doctor(*, config_files: tuple[str, ...], data_directory: str) -> None:
    """Diagnose problems of the nodes, their machines and the network, and suggest fixes.

    It checks settings, DNS names, listeners, clocks, limits, disks, certificates and versions, and whether this machine
    and the nodes reach each other. Run it on each machine, since each has its own names, disks and firewall. Exit code
    5 means that there is a problem.
    """
    invocation = current()
    files = _files(invocation, config_files, Path(data_directory))
    findings, unchecked, notices = _examine(invocation, files)
    notices += _notices()
    document: dict[str, Any] = {
        "healthy": not findings,
        "findings": [finding.document() for finding in findings],
        "unchecked": unchecked,
        "notices": notices,
    }
    print_document(invocation, document, [*_lines(findings, unchecked), *(f"Notice: {notice}" for notice in notices)])
    if findings:
        raise Failure(findings[0].text if invocation.is_machine_readable else "", ExitCode.UNAVAILABLE)


def _notices() -> list[str]:
    """Return what is worth knowing about this installation but is no problem, and so leaves the exit code at 0."""
    notices = [f"this installation is {text}"] if (text := uncompiled_text()) else []
    for name, result in missing_calls().items():
        notices.append(f"this Python lacks {name}, so {result}: {OTHER_PYTHON}")
    return notices


def _files(invocation: Invocation, given: Sequence[str], directory: Path) -> list[Path]:
    """Return the configuration files to examine. Without `-c`, there are none if `-b` names the cluster."""
    if given:
        return [Path(file) for file in given]
    if "bootstrap_servers" in invocation.typed:
        return []
    cluster = default_cluster_of(servers(invocation)) if names_servers(invocation) else read_cluster(directory)
    found = [] if cluster is None else [node.config_file for node in cluster.nodes]
    return [INSTALLED, *found] if os.access(INSTALLED, os.R_OK) else found


def _examine(invocation: Invocation, files: Sequence[Path]) -> tuple[list["Finding"], list[str], list[str]]:
    """Run all checks. Return the findings in the order of `CHECKS`, what was left unchecked, and notices."""
    from cli.diagnosis.cluster_report import read_cluster_report  # noqa: PLC0415 - slow to import
    from cli.diagnosis.finding import CHECKS, Finding  # noqa: PLC0415 - as above
    from cli.diagnosis.network import network_findings, visit_all  # noqa: PLC0415 - as above
    from cli.diagnosis.node_file import file_findings, read_node_file  # noqa: PLC0415 - as above

    findings: list[Finding] = []
    notices: list[str] = []
    configs: list[NodeConfig] = []
    for file in files:
        config, refusals = read_node_file(file)
        findings += refusals
        if config is not None:
            configs.append(config)
            findings += file_findings(file, config, starts_from_here=file != INSTALLED)
    unchecked = [] if files or os.access(INSTALLED.parent, os.X_OK) or not INSTALLED.parent.exists() else [NOT_ROOT]
    client = HttpClient(_servers(invocation, configs), timeout_s=invocation.timeout_s or TIMEOUT_S)
    try:
        report = read_cluster_report(client)
        in_files = {finding.subject for finding in findings if finding.check == "settings"}
        findings += [
            finding for finding in report.findings if finding.check != "settings" or finding.subject not in in_files
        ]
        addresses = report.addresses
        notices = report.notices
        unchecked += report.unchecked
    except Failure as failure:
        if failure.exit_code is ExitCode.DENIED:
            unchecked.append(NO_LOGIN)
        else:
            findings.append(Finding("cluster", failure.message))
        addresses = [address for config in configs for address in _voter_addresses(config)]
    finally:
        client.close()
    findings += network_findings(visit_all(list(dict.fromkeys(addresses))))
    return sorted(dict.fromkeys(findings), key=lambda finding: CHECKS.index(finding.check)), unchecked, notices


def _servers(invocation: Invocation, configs: Sequence["NodeConfig"]) -> list[Server]:
    """Return the HTTP listeners to ask: the same as for any command, or else those in the examined files.

    The files are used only if the operator has named no servers and there is no local cluster.
    """
    chosen = chosen_access(invocation)
    if names_servers(invocation) or not configs or folder_cluster(invocation) is not None:
        return checked_servers(invocation)
    found = []
    for config in configs:
        access = replace(chosen, authority_file=chosen.authority_file or config.http_authorities)
        own = HOST, config.http_listeners[0].port
        voters = [(host, usual_http_port(port)) for host, port in config.voters.values()]
        found += [Server(config.advertised_http.name, host, port, access) for host, port in [own, *voters] if port]
    return found


def _voter_addresses(config: "NodeConfig") -> list["Address"]:
    """Return the peer address of each voter in a configuration, and its HTTP address if default ports imply one."""
    from cli.diagnosis.network import HTTP, PEER, Address  # noqa: PLC0415 - as above

    is_encrypted = config.advertised_http.tls
    context = trusting_context(config.http_authorities, None) if is_encrypted else None
    found = []
    for node_id, (host, port) in config.voters.items():
        found.append(Address(node_id, PEER, host, port))
        if (http_port := usual_http_port(port)) is not None:
            found.append(Address(node_id, HTTP, host, http_port, context))
    return found


def _lines(findings: Sequence["Finding"], unchecked: Sequence[str]) -> list[str]:
    lines = [f"{count(len(findings), 'problem')}:" if findings else "No problem found."]
    if findings:
        rows = [
            [finding.check, "-" if finding.node_id is None else str(finding.node_id), finding.text]
            for finding in findings
        ]
        lines += ["", *table_lines(["CHECK", "NODE", "PROBLEM"], rows)]
    return [*lines, *(f"Not checked: {text}" for text in unchecked)]
