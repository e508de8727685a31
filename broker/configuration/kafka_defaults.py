"""Adapts those defaults of Kafka that a node can't take literally, so that a file which lists them still starts it.

Kafka's replica selector, which is a Java class, becomes the setting that has the same effect.
"""

from collections.abc import Mapping
from typing import Final

from broker.configuration.config_file import Setting
from broker.configuration.config_values import split_list
from metadata.broker_settings import CLEANER_RATE, FOLLOWER_READS, whole_rate

HEARTBEAT_INTERVAL_MS_MAX: Final = 500
REPLICA_SELECTOR: Final = "replica.selector.class"
_FOLLOWER_READS_BY_SELECTOR: Final = {"RackAwareReplicaSelector": "true", "LeaderSelector": "false"}
_NOT_SET: Final = {
    "authorizer.class.name": "",
    "broker.id": "-1",
    "broker.rack": "",
    "controller.quorum.voters": "",
    REPLICA_SELECTOR: "",
}
_ALL_ADDRESSES: Final = "PLAINTEXT://:9092"
_LOCAL_ADDRESSES: Final = (_ALL_ADDRESSES, "PLAINTEXT://localhost:9092", "PLAINTEXT://127.0.0.1:9092")


def adapt_kafka_defaults(settings: Mapping[str, Setting], warnings: list[str]) -> dict[str, Setting]:
    """Return the settings without the Kafka defaults that a node can't take literally, or with replacements for them.

    A warning is added wherever the node then behaves differently from Kafka.
    """
    found = {key: setting for key, setting in settings.items() if _NOT_SET.get(key) != setting.value}

    def text(key: str) -> str:
        return found[key].value if key in found else ""

    def use_own_default(key: str, reason: str) -> None:
        setting = found.pop(key)
        warnings.append(f"{key}={setting.value} ({setting.source}): {reason}")

    if text(key := "queued.max.request.bytes") == "-1":
        use_own_default(key, "requests always have a limit here, so its default holds")
    interval = text(key := "broker.heartbeat.interval.ms")
    if interval.isdecimal() and float(interval) > HEARTBEAT_INTERVAL_MS_MAX:
        use_own_default(key, f"a broker sends a heartbeat at least every {HEARTBEAT_INTERVAL_MS_MAX} ms")
    is_local = all(address in _LOCAL_ADDRESSES for address in split_list(text("advertised.listeners")))
    if text(key := "listeners") == _ALL_ADDRESSES and is_local and text("insecure.listeners").lower() != "true":
        use_own_default(key, "clients need no login, so only 127.0.0.1 is served; insecure.listeners=true serves all")
    if selector := text(REPLICA_SELECTOR):
        if value := _FOLLOWER_READS_BY_SELECTOR.get(selector.rpartition(".")[2]):
            found.setdefault(FOLLOWER_READS, Setting(FOLLOWER_READS, value, found[REPLICA_SELECTOR].source))
        else:
            use_own_default(REPLICA_SELECTOR, f"a node runs no Java classes, so {FOLLOWER_READS} decides")
    if CLEANER_RATE in found:
        found[CLEANER_RATE] = found[CLEANER_RATE]._replace(value=whole_rate(text(CLEANER_RATE)))
    return found
