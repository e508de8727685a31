"""Compares the access settings of all nodes, for the commands that check, join or shrink a cluster (S35).

Nodes state these settings in the metadata, which also covers those that are down. A node that has not stated
them yet is asked for them if it is running.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from broker.access.token_settings import AUDIENCE_KEY
from broker.configuration.listener_keys import MAPPING_RULES
from broker.configuration.stated_access import USER_CLAIM, node_wide_access
from broker.health.conditions import Condition
from broker.health.differing_access import MAKE_EQUAL, NOT_ENFORCED, access_differences
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.node_settings.file_defaults import node_statements, static_values
from cli.terminal.failure import Failure
from cli.terminal.rendering import nodes_text
from kraft_log.api_types import AccessControlData, HealthData
from metadata.access.file_access import (
    ALLOW_EVERYONE,
    AUTHORIZER,
    ISSUER,
    STANDARD_AUTHORIZER,
    SUPER_USERS,
    AccessFile,
    acl_settings,
    common_super_users,
)

COPIED_IF_EQUAL: Final = (ALLOW_EVERYONE, ISSUER, AUDIENCE_KEY, USER_CLAIM, MAPPING_RULES)
_CONDITIONS: Final = (Condition.ACCESS_SETTINGS_DIFFER.label, Condition.ACLS_NOT_ENFORCED.label)


class AccessFiles(NamedTuple):
    files: dict[int, AccessFile]
    """By node id, what the node has stated, or else what follows from its settings."""
    unread: dict[int, str]
    """By node id, the reason why a running node is missing from `files`."""


class AccessReport(NamedTuple):
    problems: list[str]
    """Each has the form `what is wrong: what to do`."""
    unchecked: list[str]


def read_access_files(client: HttpClient) -> AccessFiles:
    """Return the access settings of all nodes that have stated them or are running."""
    found = AccessFiles(_stated_access(client), {})
    for broker in list_brokers(client):
        node_id = broker["broker_id"]
        if node_id in found.files or broker["is_fenced"]:
            continue
        try:
            configs = client.api.using(retry=False).list_broker_configs(node_id)["data"]
            found.files[node_id] = node_wide_access(static_values(configs))
        except Failure as failure:
            found.unread[node_id] = failure.problem
        except ValueError as error:  # the running node has accepted a spelling that this release refuses
            found.unread[node_id] = f"expected {error}"
    return found


def _stated_access(client: HttpClient) -> dict[int, AccessFile]:
    return {node["broker_id"]: node["access"] for node in node_statements(client) if node.get("access")}


def check_access(client: HttpClient, health: HealthData, state: AccessControlData) -> AccessReport:
    """Return how the nodes differ in their modes of access control and in their files, and what could not be asked."""
    conditions = [condition for condition in health["conditions"] if condition["name"] in _CONDITIONS]
    notices = [condition["message"] for condition in conditions]
    report = AccessReport(list(dict.fromkeys([*_mode_problems(state), *notices])), [])
    if silent_ids := [node["broker_id"] for node in state["nodes"] if node["control"] is None]:
        report.unchecked.append(f"the mode of access control on {nodes_text(silent_ids, verb=False)}: no response")
    try:
        files, unread = read_access_files(client)
    except Failure as failure:
        report.unchecked.append(f"the access settings of nodes that state none: {failure.problem}")
        return report
    report.unchecked.extend(f"the access settings of node {node_id}: {reason}" for node_id, reason in unread.items())
    reported_names = {condition.get("subject") for condition in conditions}
    for name, text in access_differences(files).items():
        if name not in reported_names:
            report.problems.append(f"{text}: {MAKE_EQUAL}")
    return report


def _mode_problems(state: AccessControlData) -> Iterator[str]:
    if state["is_stored"]:  # the nodes then agree
        return
    nodes: defaultdict[str, list[int]] = defaultdict(list)
    for node in state["nodes"]:
        if node["control"] is not None:
            nodes[node["control"]].append(node["broker_id"])
    if len(nodes) > 1:
        modes = ", but ".join(f"{mode} at {nodes_text(node_ids, verb=False)}" for mode, node_ids in nodes.items())
        yield f"access control is {modes}: choose for all nodes with `kraft acl enforce on` or `kraft acl enforce off`"
    elif state["control"] == "off" and state["acls_count"]:
        yield NOT_ENFORCED


def copied_access(files: Mapping[int, AccessFile], settings: Mapping[str, str]) -> dict[str, str]:
    """Return the access settings that a new node copies. `settings` are those of one of the nodes in `files`."""
    differing = access_differences(files)
    copied = {key: settings[key] for key in COPIED_IF_EQUAL if key in settings and key not in differing}
    of_all = [acl_settings(file) for file in files.values()]
    with_authorizer = [file for file in of_all if file.has_authorizer]
    if with_authorizer:
        copied[AUTHORIZER] = STANDARD_AUTHORIZER
    # A cluster that `kraft acl enforce on` has secured may have super users without any authorizer.
    if super_users := common_super_users(with_authorizer or of_all):
        copied[SUPER_USERS] = ";".join(sorted(super_users))
    return copied
