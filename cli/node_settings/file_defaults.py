"""Reads the defaults of the nodes' files, and says how a command would change the values in force (S32)."""

from collections.abc import Iterator, Mapping, Sequence

from broker.configuration.config_keys import KEYS
from broker.configuration.units import without_unit
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from cli.terminal.rendering import nodes_text
from kraft_log.api_types import BrokerConfigData, NodeDefaultsData, TopicConfigData
from metadata.file_defaults import FILE_DEFAULTS, assignment, most_cautious, value_in

Files = Mapping[int, Mapping[str, str]]
"""The values of each node's file, by node id and by the names in `FILE_DEFAULTS`."""


def node_statements(client: HttpClient) -> list[NodeDefaultsData]:
    """Return what the nodes have stated about their files."""
    return client.api.get_file_defaults()["nodes"]


def stated_files(client: HttpClient) -> Files:
    return {node["broker_id"]: _by_name(node["values"]) for node in node_statements(client)}


def static_values(configs: Sequence[BrokerConfigData | TopicConfigData]) -> dict[str, str]:
    """Return the values that the files give to these settings, by setting name. The first such synonym is in force."""
    return {
        config["name"]: synonym["value"]
        for config in configs
        for synonym in reversed(config["synonyms"])
        if synonym["source"] == "STATIC_BROKER_CONFIG"
    }


def name_of(key: str) -> str:
    """Return what a key of a node's file sets. `log.retention.hours` and `log.retention.ms` give the same result."""
    return (key in KEYS and KEYS[key].topic_key) or next((n for n, d in FILE_DEFAULTS.items() if d.key == key), key)


def _by_name(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the values of a node's settings for `FILE_DEFAULTS`. As in a node, the key that is last in `KEYS` wins."""
    found = {}
    for key, declared in KEYS.items():
        if key in settings and (name := name_of(key)) in FILE_DEFAULTS:
            try:
                value = without_unit(key, settings[key])
                found[name] = str(declared.parse(value)) if declared.topic_key else value.lower()
            except ValueError:
                continue  # the node itself refuses it, or reads a placeholder in it
    return found


def _cautious_names(client: HttpClient) -> list[str]:
    """Return the defaults for which the most cautious file is in force, because no dynamic default overrides it."""
    dynamic = {config["name"] for config in client.api.list_cluster_configs()["data"]}
    return [name for name, default in FILE_DEFAULTS.items() if default.choose and default.key not in dynamic]


def with_defaults_in_force(client: HttpClient, copied: Sequence[str], given: Sequence[str] = ()) -> list[str]:
    """Return the `key=value` lines of a new node: those `copied` from another node's file, and the operator's `given`.

    Where the copied file differs from the running cluster, the value in force replaces its lines. If the cluster does
    not tell, the copy stays as it is, which can't cost a record.
    """
    try:
        files = stated_files(client).values()
    except Failure:
        return [*copied, *given]
    own = _by_name(dict(line.partition("=")[::2] for line in copied))
    in_force = {name: most_cautious(name, files) for name, default in FILE_DEFAULTS.items() if files and default.choose}
    changed = {name: value for name, value in in_force.items() if value != value_in(own, name)}
    lines = [line for line in copied if name_of(line.partition("=")[0]) not in changed]
    lines += [f"{FILE_DEFAULTS[name].key}={value}" for name, value in changed.items()]
    replaced = {name_of(line.partition("=")[0]) for line in given}
    return [*(line for line in lines if name_of(line.partition("=")[0]) not in replaced), *given]


def upgrade_changes(client: HttpClient) -> Iterator[str]:
    """Yield a sentence for each default that some nodes will take from another file, and for each unknown file."""
    files: dict[int, Mapping[str, str]] = {}
    for broker in list_brokers(client):
        node_id = broker["broker_id"]
        if broker["is_fenced"]:
            yield f"Node {node_id} is down, so the defaults in its file do not count until it returns."
            continue
        try:
            files[node_id] = _by_name(static_values(client.api.list_broker_configs(node_id)["data"]))
        except Failure as failure:
            yield f"The defaults in the file of node {node_id} could not be compared: {failure.problem}."
    if not files:
        return
    for name in _cautious_names(client):
        value = most_cautious(name, files.values())
        if others := [node_id for node_id, file in files.items() if value_in(file, name) != value]:
            text = f"The nodes' files differ: {assignment(name, value)} will be in force on all nodes"
            yield f"{text}, also on {nodes_text(others, verb=False)}."
