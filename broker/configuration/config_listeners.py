"""Builds the Kafka listeners from their settings: protocol, advertised address, and use for replication.

It combines `listeners`, `advertised.listeners`, `listener.security.protocol.map`, `inter.broker.listener.name` and
`kafka.ssl.*`. It refuses unknown names and mechanisms, and advertised wildcard addresses. It also refuses a listener
that other machines can reach without a login or a client certificate, including the replication listener (S9).

Invariants: `advertised` has one entry for each listener, in the same order. The replication listener is one of these
listeners.
"""

import socket
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.configuration.config_file import Setting, refuse
from broker.configuration.config_values import ConfigError, Listener
from broker.configuration.listener_keys import (
    MAPPING_RULES,
    OAUTHBEARER,
    REAUTHENTICATION,
    ListenerSettings,
    warn_of_unused,
)
from broker.configuration.listener_tls import ClientAuth, ListenerTls, Pem, listener_tls
from broker.configuration.name_lookups import look_up
from broker.configuration.node_config import NodeConfig

DEFAULT_KAFKA: Final = Listener("PLAINTEXT", "127.0.0.1", 9092)
KAFKA_PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
ALL_ADDRESSES: Final = ("", "0.0.0.0", "::")  # noqa: S104 - recognised, not bound

Settings = Mapping[str, Setting]


class KafkaListeners(NamedTuple):
    """The entries of `listeners`, split by their use, with their advertised addresses, logins and TLS.

    `controllers` are the entries that `controller.listener.names` names, which are for the peer link. `clients` are all
    other entries.
    """

    controllers: tuple[Listener, ...]
    advertised_controller: Listener | None
    """The advertised address of the first controller listener, if `advertised.listeners` has one with a host."""
    clients: tuple[Listener, ...]
    advertised: tuple[Listener, ...]
    replication: str | None
    security: Mapping[str, ListenerSecurity]
    tls: Mapping[str, ListenerTls]


def kafka_listeners(
    values: Mapping[str, Any], settings: Settings, shared: ListenerTls | None, warnings: list[str]
) -> KafkaListeners:
    """Build and check all Kafka listeners, or raise ConfigError.

    `values` has the parsed values by field name, and `settings` has the settings by key, for error messages. `shared`
    has the certificates of `kafka.ssl.*`.
    """
    names = {name.upper() for name in values.get("controller_listener_names", ())}
    given: tuple[Listener, ...] = values.get("kafka_listeners", (DEFAULT_KAFKA,))
    listeners = tuple(listener.renamed(listener.name.upper()) for listener in given)
    _check_each_once("listeners", listeners, settings)
    known = {protocol: protocol for protocol in KAFKA_PROTOCOLS} | values.get("listener_protocols", {})
    protocols = {
        listener.name: _protocol(listener, known, settings) for listener in listeners if listener.name not in names
    }
    clients = tuple(
        listener.with_tls(tls="SSL" in protocols[listener.name]) for listener in listeners if listener.name in protocols
    )
    replication = _replication(values.get("replication_listener"), clients, settings)
    own = {name: ListenerSettings(name, settings) for name in protocols}
    tls = {
        at.name: listener_tls(
            own[at.name], protocol=protocols[at.name], is_replication=at.name == replication, shared=shared
        )
        for at in clients
        if at.tls
    }
    has_tokens = "keys_url" in values.get("tokens", {})
    warn_of_unused(protocols, settings, warnings)
    if shared is not None and not tls:
        warnings.append("kafka.ssl.certificate has no effect: no entry of listeners is SSL")
    controllers = tuple(listener for listener in listeners if listener.name in names)
    advertised: tuple[Listener, ...] = values.get("advertised_kafka", ())
    return KafkaListeners(
        controllers,
        _advertised_controller(advertised, controllers),
        clients,
        _advertised(advertised, clients, names, settings),
        replication,
        {
            at.name: _security(protocols[at.name], own[at.name], tls.get(at.name), has_tokens=has_tokens)
            for at in clients
        },
        tls,
    )


def _advertised_controller(given: tuple[Listener, ...], controllers: tuple[Listener, ...]) -> Listener | None:
    """Return the advertised address of the first controller listener, which is the one that the peer link uses."""
    for listener in given:
        if controllers and listener.name.upper() == controllers[0].name and listener.host not in ALL_ADDRESSES:
            return listener
    return None


def _check_each_once(key: str, listeners: tuple[Listener, ...], settings: Settings) -> None:
    seen: set[str] = set()
    for listener in listeners:
        if listener.name in seen:
            raise refuse(settings[key], f"the name {listener.name} occurs twice; each listener needs its own name")
        seen.add(listener.name)


def _protocol(listener: Listener, protocols: Mapping[str, str], settings: Settings) -> str:
    protocol = protocols.get(listener.name)
    if protocol is None:
        raise refuse(
            settings["listeners"],
            f"{listener.name} is no protocol; set one: listener.security.protocol.map={listener.name}:PLAINTEXT",
        )
    return protocol


def _security(
    protocol: str, settings: ListenerSettings, tls: ListenerTls | None, *, has_tokens: bool
) -> ListenerSecurity:
    has_certificates = tls is not None and tls.client_auth is not ClientAuth.NONE
    return ListenerSecurity(
        mechanisms=_mechanisms(settings, has_tokens=has_tokens) if protocol.startswith("SASL_") else (),
        reauthentication_ms=settings.value(REAUTHENTICATION),
        reauthentication_ms_by_mechanism=settings.by_mechanism(REAUTHENTICATION),
        failure_delay_ms=settings.value("connection.failed.authentication.delay.ms"),
        login_bytes_max=settings.value("sasl.server.max.receive.size"),
        principal_of_certificate=settings.value(MAPPING_RULES) if has_certificates else None,
    )


def _mechanisms(settings: ListenerSettings, *, has_tokens: bool) -> tuple[SaslMechanism, ...]:
    key = "sasl.enabled.mechanisms"
    names = settings.value(key)
    if names is None:
        names = [mechanism for mechanism in SaslMechanism if has_tokens or mechanism is not SaslMechanism.OAUTHBEARER]
    if unknown := [name for name in names if name not in set(SaslMechanism)]:
        raise settings.refuse(key, f"{unknown[0]} is not served, only {', '.join(SaslMechanism)}")
    if not names:
        raise settings.refuse(key, f"names none of {', '.join(SaslMechanism)}: no client could log in")
    if SaslMechanism.OAUTHBEARER in names:
        if not has_tokens:
            raise settings.refuse(
                key,
                "OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url, the keys that sign tokens; unsigned tokens, "
                "which Kafka takes by default for development, are never accepted",
            )
        if settings.for_tokens:
            setting = settings.for_tokens[0]
            common = setting.key[setting.key.index(OAUTHBEARER) :]
            raise refuse(setting, f"all listeners accept the same tokens; set {common}")
    return tuple(SaslMechanism(name) for name in names)


def _advertised(
    given: tuple[Listener, ...], clients: tuple[Listener, ...], controllers: set[str], settings: Settings
) -> tuple[Listener, ...]:
    """Return the advertised address of each listener, which is the listener's own address if none is set."""
    named = tuple(listener.renamed(listener.name.upper()) for listener in given)
    _check_each_once("advertised.listeners", named, settings)
    by_name = {listener.name: listener for listener in named if listener.name not in controllers}
    if unknown := by_name.keys() - {listener.name for listener in clients}:
        raise refuse(settings["advertised.listeners"], f"listeners has no {min(unknown)}")
    machine_name = cache(_machine_name)
    advertised = tuple(_with_host(by_name.get(listener.name, listener), listener, machine_name) for listener in clients)
    for listener in advertised:
        if listener.host in ALL_ADDRESSES:
            reason = "others need one address that reaches this node, not all of them"
            if listener.name in by_name:
                raise refuse(settings["advertised.listeners"], reason)
            raise ConfigError(f"advertised.listeners has no {listener.name}: {listener} is every address; {reason}")
    return advertised


def _with_host(advertised: Listener, listener: Listener, machine_name: Callable[[], str]) -> Listener:
    """Return the advertised address with a host filled in if it has none.

    That host is the listener's own host. If the listener binds all addresses, it is this machine's name, as in Kafka.
    """
    host = advertised.host or (machine_name() if listener.host in ALL_ADDRESSES else listener.host)
    return replace(advertised, host=host, tls=listener.tls)


def _machine_name() -> str:
    """Return the full name of this machine, or raise ConfigError if the name server does not answer.

    The node does not guess a name, because clients might not reach it.
    """
    try:
        return look_up(socket.getfqdn)
    except TimeoutError as error:
        raise ConfigError(
            f"advertised.listeners has no host, and this machine's name is not known, because {error}: "
            "state the host there, or fix the name server"
        ) from None


def _replication(name: str | None, clients: tuple[Listener, ...], settings: Settings) -> str | None:
    """Return the name of the replication listener: `name` if set, else PLAINTEXT as in Kafka, else the first."""
    names = [listener.name for listener in clients]
    if name is None:
        if "PLAINTEXT" in names:
            return "PLAINTEXT"
        return names[0] if names else None
    if name.upper() not in names:
        raise refuse(settings["inter.broker.listener.name"], f"listeners has no such name, only {', '.join(names)}")
    return name.upper()


def check_kafka_reach(config: NodeConfig, way_out: str, warnings: list[str]) -> None:
    """Refuse listeners that other machines can reach, unless clients must log in or show a certificate.

    It does not matter here whether the cluster has access control, because only clients that an operator has let in can
    do anything. Brokers prove which node they are on every listener. `way_out` is the advice at the end of the error.
    """
    for listener in config.kafka_listeners:
        if listener.is_loopback:
            continue
        mechanisms = config.listener_security[listener.name].mechanisms
        tls = config.kafka_tls.get(listener.name)
        if config.is_anonymous(listener.name):
            raise ConfigError(
                f"listeners={listener}: any client that reaches it could do anything; make it SASL_SSL, or SSL with "
                f"ssl.client.auth=required, {way_out}"
            )
        if tls is None and SaslMechanism.PLAIN in mechanisms:
            warnings.append(
                f"listeners={listener}: passwords cross the network in plain text; make it SASL_SSL, or set "
                "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512"
            )


def shared_tls(files: list[Path | None]) -> ListenerTls | None:
    """Return the TLS files of `kafka.ssl.*`, or None if none is set.

    `files` has the paths of `kafka.ssl.certificate`, `kafka.ssl.key` and `kafka.ssl.authorities`, in this order.
    """
    certificate, key, authorities = files
    if not any(files):
        return None
    if certificate is None or key is None:
        missing = "kafka.ssl.certificate" if certificate is None else "kafka.ssl.key"
        raise ConfigError(f"{missing} is not set: SSL needs both kafka.ssl.certificate and kafka.ssl.key")
    return ListenerTls(
        certificate=Pem("kafka.ssl.certificate", certificate),
        key=Pem("kafka.ssl.key", key),
        authorities=None if authorities is None else Pem("kafka.ssl.authorities", authorities),
    )
