"""Combines single settings into a `NodeConfig` and refuses contradictions.

These rules need more than one key: roles and voters, the node's folders, the certificates of listeners, and that no
listener is reachable from other machines by accident.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from broker.access.token_settings import UNPROTECTED_KEYS, WITHOUT_AUDIENCE
from broker.configuration.config_file import Setting, refuse
from broker.configuration.config_listeners import (
    ALL_ADDRESSES,
    check_kafka_reach,
    kafka_listeners,
    shared_tls,
)
from broker.configuration.config_values import ConfigError, Listener, format_endpoint, is_loopback, is_unprotected_url
from broker.configuration.listener_keys import MAPPING_RULES, ListenerSettings
from broker.configuration.listener_tls import ClientAuth, tls_choice
from broker.configuration.node_config import PARTS, NodeConfig, PeerTlsFiles, TlsFiles
from metadata.access.file_access import KEYS_URL
from metadata.bounds import MAX_DIRECTORIES, MAX_LISTENERS

DEFAULT_PEER: Final = ("127.0.0.1", 9093)
DEFAULT_HTTP: Final = Listener("http", "127.0.0.1", 8082)
KAFKA_SSL_KEYS: Final = ("kafka.ssl.certificate", "kafka.ssl.key", "kafka.ssl.authorities")
_CONSUMED: Final = (  # combined here; all other fields are taken over unchanged
    "roles", "controller_listener_names", "kafka_listeners", "advertised_kafka", "listener_protocols",
    "replication_listener", "kafka_ssl_certificate", "kafka_ssl_key", "kafka_ssl_authorities", "http_ssl_certificate",
    "http_ssl_key", "http_ssl_authorities", "http_ssl_client_auth", "peer_ssl_certificate",
    "peer_ssl_key", "peer_ssl_authorities",
)  # fmt: skip


def assemble(
    values: Mapping[str, Any], topic_defaults: Mapping[str, str], settings: Mapping[str, Setting], warnings: list[str]
) -> NodeConfig:
    """Combine the parsed settings into a `NodeConfig` and check it, or raise ConfigError.

    `values` has the values that are set, by field name. `settings` has the settings by key, for error messages.
    """
    node_id: int = values.get("node_id", 1)
    _check_one_id(settings)
    if values.get("default_replication_factor") == 0:
        raise refuse(settings["default.replication.factor"], "expected at least 1, or -1 for topics that grow")
    voters: dict[int, tuple[str, int]] = values.get("voters") or {node_id: values.get("peer_listener", DEFAULT_PEER)}
    roles = _roles(values.get("roles"), node_id, voters, settings)
    tls = shared_tls([_existing(values, settings, name) for name in KAFKA_SSL_KEYS])
    kafka = kafka_listeners(values, settings, tls, warnings)
    if len(kafka.clients) > MAX_LISTENERS:
        raise refuse(settings["listeners"], f"a node can have at most {MAX_LISTENERS} Kafka listeners")
    fields: dict[str, Any] = {name: value for name, value in values.items() if name not in _CONSUMED}
    fields |= _directories(values, node_id)
    fields |= _peer(values, kafka.controllers, kafka.advertised_controller, node_id, voters)
    fields |= _http(values, settings)
    fields |= {
        "node_id": node_id,
        "roles": roles,
        "voters": voters,
        "kafka_listeners": kafka.clients,
        "listener_security": kafka.security,
        "advertised_kafka": kafka.advertised,
        "replication_listener": kafka.replication,
        "topic_defaults": dict(topic_defaults),
        "http_tls": _http_tls(values, settings),
        "http_authorities": _existing(values, settings, "http.ssl.authorities"),
        "peer_tls": _peer_tls(values, settings),
        "kafka_tls": kafka.tls,
    }
    fields |= {part: settings(**values.get(part, {})) for part, settings in PARTS.items()}
    config = _with_internal_replicas(NodeConfig(**fields), values)
    config = _with_request_bounds(config, values)
    config = _with_tiering_default(config, settings)
    if "http_anonymous" not in values and config.insecure_listeners and config.has_anonymous_listener:
        config = replace(config, http_anonymous="any")
    _check_tls(config, warnings)
    _check_reach(config, warnings)
    _check_tokens(config, settings, warnings)
    _check_advertised(config, settings)
    _check_ports(config)
    _check_times(config, settings)
    _check_bounds(config, settings)
    return _with_both_families(config)


def _check_one_id(settings: Mapping[str, Setting]) -> None:
    old = settings.get("broker.id")
    new = settings.get("node.id")
    if old is not None and new is not None and old.value != new.value:
        raise refuse(old, f"node.id={new.value} ({new.source}) differs; remove broker.id")


def _roles(
    text: str | None, node_id: int, voters: Mapping[int, tuple[str, int]], settings: Mapping[str, Setting]
) -> frozenset[str]:
    if text is None:
        return frozenset({"broker", "controller"} if node_id in voters else {"broker"})
    setting = settings["process.roles"]
    roles = frozenset(text.split(","))
    if "broker" not in roles:
        raise refuse(setting, "every node is a broker here; write broker,controller")
    if "controller" not in roles and node_id in voters:
        raise refuse(setting, f"controller.quorum.voters lists node {node_id}; write broker,controller")
    return roles


def _directories(values: Mapping[str, Any], node_id: int) -> dict[str, Any]:
    """Return the node's folders. By default they all lie in the node's directory.

    If only `log.dirs` is set, the node's directory lies in the first log directory.
    """
    logs = tuple(Path(path).absolute() for path in values.get("log_directories", ()))
    default = logs[0] / "__cluster_metadata" if logs else Path("kraft-data", f"node-{node_id}")
    node = Path(values.get("node_directory", default)).absolute()
    metadata = Path(values.get("metadata_directory", node / "metadata")).absolute()
    if len(set(logs)) != len(logs):
        raise ConfigError(f"log.dirs={','.join(map(str, logs))}: names a directory twice")
    if len(logs) > MAX_DIRECTORIES:
        raise ConfigError(f"log.dirs names {len(logs)} directories: a node can have at most {MAX_DIRECTORIES}")
    return {"node_directory": node, "metadata_directory": metadata, "log_directories": logs or (node / "data",)}


def _peer(
    values: Mapping[str, Any],
    controllers: Sequence[Listener],
    advertised_controller: Listener | None,
    node_id: int,
    voters: Mapping[int, tuple[str, int]],
) -> dict[str, Any]:
    """Return the address on which the peer link listens, and the address that it advertises to other nodes.

    A voter may have the advertised address in `controller.quorum.voters`, and any other node in `advertised.listeners`.
    """
    own = voters.get(node_id)
    listens: tuple[str, int] | None = values.get("peer_listener")
    if listens is None:
        listens = (controllers[0].host, controllers[0].port) if controllers else own
    if listens is None:
        raise ConfigError(
            f"peer.listeners is not set: node {node_id} is no voter (controller.quorum.voters lists "
            f"{', '.join(str(voter) for voter in sorted(voters))}), so it needs peer.listeners=host:port"
        )
    if own is None and advertised_controller is not None:
        own = advertised_controller.host, advertised_controller.port
    is_stated = "peer_listener" in values and listens[0] not in ALL_ADDRESSES
    advertised = values.get("advertised_peer") or (listens if is_stated else own or listens)
    return {"peer_listener": listens, "advertised_peer": advertised}


def _http(values: Mapping[str, Any], settings: Mapping[str, Setting]) -> dict[str, Any]:
    listeners: tuple[Listener, ...] = values.get("http_listeners", (DEFAULT_HTTP,))
    client_auth = ClientAuth(values.get("http_ssl_client_auth", "none"))
    mapping = None if client_auth is ClientAuth.NONE else ListenerSettings("", settings).value(MAPPING_RULES)
    return {
        "http_listeners": listeners,
        "advertised_http": (values.get("advertised_http") or listeners)[0],
        "http_client_auth": client_auth,
        "http_tls_choice": tls_choice(ListenerSettings("", settings)),
        "http_principal_of_certificate": mapping,
    }


def _existing(values: Mapping[str, Any], settings: Mapping[str, Setting], key: str) -> Path | None:
    text = values.get(key.replace(".", "_"))
    if text is None:
        return None
    path = Path(text).absolute()
    if not path.is_file():
        raise refuse(settings[key], "there is no such file")
    return path


def _http_tls(values: Mapping[str, Any], settings: Mapping[str, Setting]) -> TlsFiles | None:
    certificate, key = (_existing(values, settings, name) for name in ("http.ssl.certificate", "http.ssl.key"))
    if certificate is None and key is None:
        return None
    if certificate is None or key is None:
        missing = "http.ssl.certificate" if certificate is None else "http.ssl.key"
        raise ConfigError(f"{missing} is not set: TLS needs both http.ssl.certificate and http.ssl.key")
    return TlsFiles(certificate, key)


def _peer_tls(values: Mapping[str, Any], settings: Mapping[str, Setting]) -> PeerTlsFiles | None:
    names = ("peer.ssl.certificate", "peer.ssl.key", "peer.ssl.authorities")
    files = [_existing(values, settings, name) for name in names]
    if not any(files):
        return None
    certificate, key, authorities = files
    if certificate is None or key is None or authorities is None:
        missing = next(name for name, file in zip(names, files, strict=True) if file is None)
        raise ConfigError(f"{missing} is not set: TLS between nodes needs all of {', '.join(names)}")
    return PeerTlsFiles(certificate, key, authorities)


def _check_tls(config: NodeConfig, warnings: list[str]) -> None:
    encrypted = [listener for listener in config.http_listeners if listener.tls]
    if encrypted and config.http_tls is None:
        raise ConfigError(f"http.ssl.certificate is not set: {encrypted[0]} needs it and http.ssl.key")
    if config.http_tls is not None and not encrypted:
        warnings.append("http.ssl.certificate has no effect: http.listeners names no https:// listener")
    if config.http_client_auth is not ClientAuth.NONE and config.http_authorities is None:
        raise ConfigError(
            f"http.ssl.authorities is not set: http.ssl.client.auth={config.http_client_auth} needs those that sign "
            "clients' certificates"
        )
    if config.http_authorities is not None and not (encrypted or config.advertised_http.tls):
        warnings.append("http.ssl.authorities has no effect: the first of http.listeners is not https://")


def _check_reach(config: NodeConfig, warnings: list[str]) -> None:
    """Refuse listeners that other machines can reach without encryption or without authentication."""
    if config.insecure_listeners:
        return
    way_out = (
        "make a safe cluster with `kraft up --secure`, bind 127.0.0.1, or accept the risk with --insecure-listeners "
        "(insecure.listeners=true)"
    )
    for listener in config.http_listeners:
        if not listener.is_loopback and not listener.tls:  # over TLS clients on other machines must log in
            raise ConfigError(
                f"http.listeners={listener}: any client that reaches it could do anything; make it https://, {way_out}"
            )
    check_kafka_reach(config, way_out, warnings)
    if not is_loopback(config.peer_listener[0]) and config.peer_tls is None:
        peer = format_endpoint(*config.peer_listener)
        raise ConfigError(f"the peer listener {peer} is reachable from elsewhere; set peer.ssl.*, {way_out}")


def _check_tokens(config: NodeConfig, settings: Mapping[str, Setting], warnings: list[str]) -> None:
    if is_unprotected_url(config.tokens.keys_url) and not config.insecure_listeners:
        raise refuse(settings[KEYS_URL], UNPROTECTED_KEYS)
    if config.tokens.keys_url and not config.tokens.audiences:
        warnings.append(WITHOUT_AUDIENCE)


def _check_advertised(config: NodeConfig, settings: Mapping[str, Setting]) -> None:
    """Refuse advertised wildcard addresses: other nodes and clients need one that reaches this node."""
    for name, host in (("http", config.advertised_http.host), ("peer", config.advertised_peer[0])):
        key = f"advertised.{name}.listeners"
        if host not in ALL_ADDRESSES:
            continue
        if key in settings:
            raise refuse(settings[key], "others need one address that reaches this node, not all of them")
        raise ConfigError(f"{key} is not set: {name}.listeners names every address, others need one to reach this node")


def _check_ports(config: NodeConfig) -> None:
    used: dict[tuple[str, int], str] = {}
    addresses = [("the peer listener", *config.peer_listener)]
    addresses += [(f"http.listeners={listener}", listener.host, listener.port) for listener in config.http_listeners]
    addresses += [(f"listeners={listener}", listener.host, listener.port) for listener in config.kafka_listeners]
    for name, host, port in addresses:
        if port and (other := used.setdefault((host, port), name)) != name:
            raise ConfigError(f"{name}: the address is already used by {other}; give it another port")


def _with_both_families(config: NodeConfig) -> NodeConfig:
    """Make a listener at `[::]` serve IPv4 too, as in Java, unless another listener has the same port.

    Its host becomes empty, which gets one socket for each address family. So ACLs and quotas see IPv4 addresses in
    their usual form.
    """
    peer_host, peer_port = config.peer_listener
    ports = [peer_port, *(listener.port for listener in (*config.http_listeners, *config.kafka_listeners))]

    def host_of(host: str, port: int) -> str:
        return "" if host == "::" and port != 0 and ports.count(port) == 1 else host

    return replace(
        config,
        peer_listener=(host_of(peer_host, peer_port), peer_port),
        http_listeners=tuple(
            replace(listener, host=host_of(listener.host, listener.port)) for listener in config.http_listeners
        ),
        kafka_listeners=tuple(
            replace(listener, host=host_of(listener.host, listener.port)) for listener in config.kafka_listeners
        ),
    )


def _check_times(config: NodeConfig, settings: Mapping[str, Setting]) -> None:
    session_ms = config.broker_session_timeout_ms  # both defaults are long enough for any interval
    if session_ms is not None and session_ms < 2 * config.broker_heartbeat_interval_ms:
        setting = settings["broker.session.timeout.ms"]
        raise refuse(setting, "the session timeout must be at least twice broker.heartbeat.interval.ms")
    if config.groups.session_timeout_ms_min > config.groups.session_timeout_ms_max:
        setting = settings.get("group.min.session.timeout.ms") or settings["group.max.session.timeout.ms"]
        raise refuse(setting, f"at most group.max.session.timeout.ms, {config.groups.session_timeout_ms_max}")


def _with_internal_replicas(config: NodeConfig, values: Mapping[str, Any]) -> NodeConfig:
    """Fill in the replication factors of the internal topics that are not set.

    The offsets topic gets `default.replication.factor`, and the transactions' topic gets the factor of the offsets
    topic.
    """
    groups = config.groups
    transactions = config.transactions
    if "topic_replication_factor" not in values.get("groups", {}):
        groups = replace(groups, topic_replication_factor=config.default_replication_factor)
    if "topic_replication_factor" not in values.get("transactions", {}):
        transactions = replace(transactions, topic_replication_factor=groups.topic_replication_factor)
    return replace(config, groups=groups, transactions=transactions)


def _with_tiering_default(config: NodeConfig, settings: Mapping[str, Setting]) -> NodeConfig:
    """Without a store, switch off the default that new topics are tiered. Refuse it if it was set explicitly."""
    if config.remote.url or not config.remote.stores_new_topics:
        return config
    if (setting := settings.get("log.remote.storage.enable")) is not None:
        raise refuse(setting, "there is no remote storage; set remote.storage.url too")
    return replace(config, remote=replace(config.remote, stores_new_topics=False))


def _with_request_bounds(config: NodeConfig, values: Mapping[str, Any]) -> NodeConfig:
    """Fill in the size limits of one Kafka request and of one HTTP body, where they are not set.

    A default is lowered to `queued.max.request.bytes`, which all requests share. If only `socket.request.max.bytes` is
    set, it also limits HTTP bodies.
    """
    queued_bytes = config.queued_max_request_bytes
    frame_bytes = config.socket_request_max_bytes
    body_bytes = config.http_body_max_bytes
    if "http_body_max_bytes" not in values:
        body_bytes = frame_bytes if "socket_request_max_bytes" in values else min(body_bytes, queued_bytes)
    if "socket_request_max_bytes" not in values:
        frame_bytes = min(frame_bytes, queued_bytes)
    return replace(config, socket_request_max_bytes=frame_bytes, http_body_max_bytes=body_bytes)


def _check_bounds(config: NodeConfig, settings: Mapping[str, Setting]) -> None:
    """Refuse a limit for one request that exceeds the limit for all, because such a request could never be read."""
    bounds = {
        "socket.request.max.bytes": config.socket_request_max_bytes,
        "http.body.max.bytes": config.http_body_max_bytes,
    }
    for name, bound in bounds.items():
        if config.queued_max_request_bytes < bound:
            setting = settings.get("queued.max.request.bytes") or settings.get(name)
            setting = setting or settings["socket.request.max.bytes"]
            raise refuse(setting, f"queued.max.request.bytes must be at least {name}, {bound}")
