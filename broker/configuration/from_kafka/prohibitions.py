"""Handles Kafka's settings that forbid something. A node enforces each of them or reports it, and never ignores one.

A node does not start if it would ignore a *protection*: a setting of encryption, logins, permissions or policy that
asks for more than the node gives. Other settings, such as limits, are only reported.

`kraft doctor -b` knows of these only from a running node's report. So a protection that the previous release does not
report belongs in `start_refusals.py`.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from broker.configuration.address_limits import address_limits
from broker.configuration.config_file import Setting, shown
from broker.configuration.config_values import boolean, listener_protocols, split_list
from broker.configuration.listener_keys import ListenerSettings, split_listener_key
from broker.configuration.listener_tls import tls_choice
from broker.configuration.node_config import NodeConfig
from broker.configuration.tls_choice import PROTOCOLS
from metadata.access.file_access import STANDARD_AUTHORIZER
from metadata.integers import MAX_INT32, MAX_INT64

INTER_BROKER_PROTOCOL: Final = "security.inter.broker.protocol"
DELETION: Final = "delete.topic.enable"
OVERRIDES: Final = "max.connections.per.ip.overrides"
_KAFKAS_AUTHORIZER: Final = re.compile(r"(org\.apache\.)?kafka\..*")


class _Unenforced(NamedTuple):
    """A setting of Kafka that a node does not enforce, with the `reason` that is reported.

    `harmless` is a pattern of the values that ask for what a node does anyway. These and the empty value are not
    reported.
    """

    reason: str
    harmless: str = ""
    is_protection: bool = False


class Unmet(NamedTuple):
    """A setting that forbids something that this node allows. `text` is one line, which says what to do about it."""

    text: str
    is_protection: bool


def _java(consequence: str, harmless: str = "", *, is_protection: bool = True) -> _Unenforced:
    return _Unenforced(f"a node runs no Java classes, so {consequence}", harmless, is_protection)


_OF_KAFKA: Final = r"org\.apache\.kafka\..*"
_ONE_GROUP_SIZE: Final = "groups of all kinds share one limit; set group.max.size instead"
_UNENFORCED: Final = {
    "create.topic.policy.class.name": _java("no policy checks new topics; limit who creates them with ACLs"),
    "alter.config.policy.class.name": _java("no policy checks settings; limit who changes them with ACLs"),
    "client.quota.callback.class": _java("only the quotas of `kraft quota` hold", is_protection=False),
    "principal.builder.class": _java("principals are the names of users and certificates", _OF_KAFKA),
    "sasl.server.callback.handler.class": _java("the cluster's own users and tokens log in", _OF_KAFKA),
    "sasl.oauthbearer.jwt.validator.class": _java("only the sasl.oauthbearer settings check tokens", _OF_KAFKA),
    "ssl.engine.factory.class": _java("OpenSSL decides about certificates and ciphers", _OF_KAFKA),
    "security.providers": _java("OpenSSL decides about certificates and ciphers"),
    "ssl.provider": _java("OpenSSL decides about certificates and ciphers", "SunJSSE"),
    "ssl.trustmanager.algorithm": _java("OpenSSL checks certificates", "PKIX|SunX509"),
    "max.connection.creation.rate": _Unenforced(
        "a node limits the number of connections, not their rate; use max.connections.per.ip or a firewall",
        str(MAX_INT32),
    ),
    "cordoned.log.dirs": _Unenforced("new partitions go to every entry of log.dirs"),
    "group.coordinator.rebalance.protocols": _Unenforced(
        "groups can always use the protocols classic and consumer; choose with the clients' group.protocol",
        ".*classic.*consumer.*|.*consumer.*classic.*",
    ),
    "group.consumer.migration.policy": _Unenforced(
        "a running group can always change its protocol; choose with the clients' group.protocol", "bidirectional"
    ),
    "group.consumer.max.size": _Unenforced(_ONE_GROUP_SIZE, str(MAX_INT32)),
    "group.share.max.size": _Unenforced(_ONE_GROUP_SIZE, "200"),  # Kafka's default, which no operator has chosen
    "log.message.timestamp.difference.max.ms": _Unenforced(
        "set log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms instead", str(MAX_INT64)
    ),
}
_OF_ONE_LISTENER: Final = _UNENFORCED | {
    "max.connections": _Unenforced("all listeners share one limit; set max.connections", str(MAX_INT32))
}
_OLD_PROTOCOLS: Final = re.compile(r"((TLSv1(\.[01])?|SSLv[23]\w*)[ ,]*)+", re.IGNORECASE)
"""Versions of TLS that are weaker than all that a node has."""


def is_only_reported(key: str) -> bool:
    """Whether the key configures nothing here, but its value may forbid something."""
    return key == INTER_BROKER_PROTOCOL or _unenforced(key) is not None


def with_valid_values(settings: Mapping[str, Setting], unmet: list[str]) -> dict[str, Setting]:
    """Return the settings with each invalid prohibition replaced by its safest reading, and note it in `unmet`."""
    found = dict(settings)
    if (setting := found.get(DELETION)) is not None and (expected := _expected(boolean, setting.value)):
        unmet.append(f"{shown(setting)}: expected {expected}; it counts as false")
        found[DELETION] = setting._replace(value="false")
    if (setting := found.get(OVERRIDES)) is not None:
        entries = {entry: _expected(address_limits, entry) for entry in split_list(setting.value)}
        unmet += [_text(setting, f"{entry} is left out; expected {why}") for entry, why in entries.items() if why]
        found[OVERRIDES] = setting._replace(value=",".join(entry for entry, why in entries.items() if not why))
    return found


def unmet_prohibitions(settings: Mapping[str, Setting], config: NodeConfig) -> Iterator[Unmet]:
    """Yield each setting that forbids something that this node allows."""
    for key, setting in settings.items():
        rule = _unenforced(key)
        if rule is not None and setting.value and not re.fullmatch(rule.harmless, setting.value, re.IGNORECASE):
            advice = "; remove the setting to accept that" if rule.is_protection else ""
            yield Unmet(_text(setting, rule.reason + advice), rule.is_protection)
    if config.authorizer_class_name and not _KAFKAS_AUTHORIZER.fullmatch(config.authorizer_class_name):
        consequence = f"the cluster's own ACLs decide; set {STANDARD_AUTHORIZER}, and copy the rules with `kraft acl`"
        yield _protection(settings["authorizer.class.name"], _java(consequence).reason)
    yield from _between_nodes(settings, config)
    has_https = any(at.tls for at in config.http_listeners)
    for own in (ListenerSettings(name, settings) for name in [*config.kafka_tls, *([""] if has_https else [])]):
        for key, reason in tls_choice(own).unmet:
            setting = own.own.get(key) or own.common[key]
            asks_for_less = key == PROTOCOLS and _OLD_PROTOCOLS.fullmatch(setting.value) is not None
            yield Unmet(_text(setting, reason), is_protection=not asks_for_less)


def _between_nodes(settings: Mapping[str, Setting], config: NodeConfig) -> Iterator[Unmet]:
    name = config.replication_listener
    setting = settings.get(INTER_BROKER_PROTOCOL)
    if name is not None and setting is not None:
        has = {"SSL": name in config.kafka_tls, "SASL": bool(config.listener_security[name].mechanisms)}
        if any(part in setting.value.upper() and not is_there for part, is_there in has.items()):
            yield _protection(setting, f"brokers replicate over {name}; set inter.broker.listener.name on all nodes")
    common = ListenerSettings("", settings)
    if config.peer_tls is not None and not tls_choice(common).has_1_3:
        setting = common.common.get("ssl.enabled.protocols") or common.common["ssl.cipher.suites"]
        reason = "the peer link always uses TLS 1.3; allow it, or set this for each listener"
        yield Unmet(_text(setting, reason), is_protection=False)
    if config.peer_tls is None and (setting := settings.get("controller.listener.names")) is not None:
        mapped = settings.get("listener.security.protocol.map")
        protocols = {} if mapped is None else listener_protocols(mapped.value)
        for name in split_list(setting.value.upper()):
            if (protocol := protocols.get(name, name)) in ("SSL", "SASL_SSL", "SASL_PLAINTEXT"):
                reason = f"{name} is {protocol}, but the peer link is open; set peer.ssl.* on all nodes"
                yield _protection(setting, reason)


def _protection(setting: Setting, reason: str) -> Unmet:
    return Unmet(_text(setting, reason), is_protection=True)


def _unenforced(key: str) -> _Unenforced | None:
    at = split_listener_key(key)
    return _UNENFORCED.get(key) if at is None else _OF_ONE_LISTENER.get(at.key)


def _expected(parse: Callable[[str], object], text: str) -> str:
    """Return what the parser expected instead of `text`, or "" if the text is valid."""
    try:
        parse(text)
    except ValueError as error:
        return str(error)
    return ""


def _text(setting: Setting, reason: str) -> str:
    return f"{shown(setting)} does not hold: {reason}"
