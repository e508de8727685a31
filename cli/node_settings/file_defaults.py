"""Reads the defaults of the nodes' files, and gives a new node the values in force (S32)."""

from collections.abc import Mapping, Sequence

from broker.configuration.config_keys import KEYS
from broker.configuration.units import without_unit
from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure
from kraft_log.api_types import BrokerConfigData, NodeDefaultsData, TopicConfigData
from metadata.file_defaults import FILE_DEFAULTS, most_cautious, value_in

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
