"""Completes the settings of a node in a container, where Kraft stands in for the image `apache/kafka`.

That image's variables are `KAFKA_*` for settings, `CLUSTER_ID`, and names of files in `/etc/kafka/secrets`. A setting
that neither the environment nor a mounted file has gets a default here. By default the node listens on all addresses of
the container, and advertises itself to the host as `localhost` and to other containers by the container's name.

Values that can't be parsed are left as they are, so that `config.py` refuses them with their name.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from broker.access.token_settings import UNPROTECTED_KEYS
from broker.configuration.config_values import (
    ConfigError,
    Listener,
    is_unprotected_url,
    listener_protocols,
    listeners,
    split_list,
    voters,
)
from broker.configuration.host_placeholders import KEYS_WITH_PLACEHOLDERS, with_host_name
from kraft_log.core.access.saved_text import NotTextError, decode_text
from metadata.access.file_access import KEYS_URL

SHARED_CLUSTER_ID: Final = "5L6g3nShT-eMCtK--X86sw"
"""The id of a cluster with several voters and no CLUSTER_ID, as in `apache/kafka`. A single voter makes its own id."""
DATA_DIRECTORY: Final = "/var/lib/kafka/data"
SECRETS: Final = "/etc/kafka/secrets"
HTTP_PORT: Final = 8082
_SECRET_FILES: Final = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "ssl.keystore.location",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "ssl.truststore.location",
}
_KEY_PASSWORD_FILE: Final = "KAFKA_SSL_KEY_CREDENTIALS"  # noqa: S105 - a variable that names a file
_EVERYWHERE: Final = "0.0.0.0"  # noqa: S104 - of the container; its host publishes ports one by one
_ALL_ADDRESSES: Final = ("", _EVERYWHERE, "::")
_PEER_PORTS: Final = range(9093, 9193)
_SECURE_PROTOCOLS: Final = ("SSL", "SASL_PLAINTEXT", "SASL_SSL")
_BOOTSTRAP: Final = "controller.quorum.bootstrap.servers"


class ContainerSettings:
    """Reads a container's settings by key, from its environment or else its mounted file, and sets them in `environ`.

    `environ` becomes the node's environment. An empty value counts as not set, because compose files pass undefined
    variables on as empty.
    """

    def __init__(self, environ: Mapping[str, str], in_file: Mapping[str, str]) -> None:
        self.environ = {name: value for name, value in environ.items() if value or not name.startswith("KAFKA_")}
        self._in_file = in_file

    def __getitem__(self, key: str) -> str:
        return self.environ.get(_variable(key)) or self._in_file.get(key, "")

    def __setitem__(self, key: str, value: str) -> None:
        self.environ[_variable(key)] = value

    def default(self, key: str, value: str) -> None:
        if not self[key]:
            self[key] = value

    def listeners(self, key: str, *schemes: str) -> tuple[Listener, ...]:
        """The listeners of a key; none if it is not set or invalid."""
        try:
            return listeners(*schemes)(self[key])
        except ValueError:
            return ()

    @property
    def voter_ids(self) -> frozenset[int]:
        try:
            return frozenset(voters(self["controller.quorum.voters"]))
        except ValueError:
            return frozenset()

    @property
    def controller_names(self) -> frozenset[str]:
        return frozenset(name.upper() for name in split_list(self["controller.listener.names"]))

    @property
    def node_id(self) -> str:
        return self["node.id"] or self["broker.id"] or "1"

    @property
    def http_listener(self) -> Listener:
        """The first HTTP listener, with an address that reaches it in the container."""
        found = self.listeners("http.listeners", "http", "https")
        at = found[0] if found else Listener("http", "", HTTP_PORT)
        return Listener(at.name, "127.0.0.1", at.port, at.tls) if at.host in _ALL_ADDRESSES else at

    @property
    def announcement(self) -> str:
        """The log line that names the ports which other containers can reach, or "" if there are none."""
        own = (*self.listeners("listeners"), *self.listeners("http.listeners", "http", "https"))
        ports = ", ".join(f"{listener.port} ({listener.name})" for listener in own if listener.host in _ALL_ADDRESSES)
        trust = "; they need no login, so publish them only to networks that you trust" * self.has_open_listener
        return f"listening on all addresses of this container at port {ports}{trust}" if ports else ""

    @property
    def has_open_listener(self) -> bool:
        """Whether Kafka clients of other containers need no login."""
        own = {listener.name.upper() for listener in self.listeners("listeners") if not listener.is_loopback}
        return self["insecure.listeners"].lower() == "true" and any(
            self._protocol(name) == "PLAINTEXT" for name in own - self.controller_names
        )

    @property
    def has_secure_listener(self) -> bool:
        """Whether any listener has SASL or TLS, which shows that the container is not meant to be open."""
        protocols = {self._protocol(listener.name.upper()) for listener in self.listeners("listeners")}
        has_https = any(listener.tls for listener in self.listeners("http.listeners", "http", "https"))
        return has_https or bool(self["peer.ssl.certificate"]) or not protocols.isdisjoint(_SECURE_PROTOCOLS)

    def _protocol(self, name: str) -> str:
        try:
            return listener_protocols(self["listener.security.protocol.map"]).get(name, name)
        except ValueError:
            return name


def container_settings(environ: Mapping[str, str], in_file: Mapping[str, str], host_name: str) -> ContainerSettings:
    """Return a container's settings, with defaults for what is not set.

    `in_file` has the settings of the mounted file by key, and `environ` overrides them.
    """
    settings = ContainerSettings(environ, in_file)
    _read_image_variables(settings)
    for key in KEYS_WITH_PLACEHOLDERS:  # the defaults below depend on the node's id and on its advertised listeners
        if (value := with_host_name(key, settings[key], host_name)) != settings[key]:
            settings[key] = value
    if not settings.voter_ids and len(split_list(settings[_BOOTSTRAP])) > 1:
        raise ConfigError(
            f"{_BOOTSTRAP}={settings[_BOOTSTRAP]}: the nodes of a new cluster must know all voters; set "
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093"
        )
    if len(settings.voter_ids) > 1:
        settings.default("cluster.id", SHARED_CLUSTER_ID)
    if not (settings["log.dir"] or settings["node.directory"]):
        settings.default("log.dirs", DATA_DIRECTORY)
    settings.default("auto.create.topics.enable", "true")
    _set_listeners(settings, host_name)
    if not settings["insecure.listeners"]:
        _allow_plain_listeners(settings)
    _set_peer_listener(settings, host_name)
    _set_http_listener(settings, host_name)
    return settings


def _variable(key: str) -> str:
    return "KAFKA_" + key.upper().replace(".", "_")


def _read_image_variables(settings: ContainerSettings) -> None:
    environ = settings.environ
    if cluster_id := environ.get("CLUSTER_ID"):
        settings.default("cluster.id", cluster_id)
    for name, key in _SECRET_FILES.items():
        if file_name := environ.pop(name, ""):
            settings.default(key, f"{SECRETS}/{file_name}")
    if file_name := environ.pop(_KEY_PASSWORD_FILE, ""):
        path = Path(SECRETS, file_name)
        try:
            settings.default("ssl.key.password", decode_text(path.read_bytes()).strip())
        except (OSError, NotTextError) as error:
            raise ConfigError(f"{_KEY_PASSWORD_FILE}={file_name}: {path} can't be read: {error}") from None


def _set_listeners(settings: ContainerSettings, host_name: str) -> None:
    """Fill in `listeners` and `advertised.listeners`, each from the other where it is missing.

    If neither is set, the node gets one listener for the host and one for other containers.
    """
    if not settings["listeners"] and not settings["advertised.listeners"]:
        settings["advertised.listeners"] = f"NETWORK://{host_name}:19092,HOST://localhost:9092"
    public = settings.listeners("advertised.listeners")
    if not settings["listeners"] and public:
        settings["listeners"] = ",".join(f"{listener.name}://{_EVERYWHERE}:{listener.port}" for listener in public)
    settings.default("listener.security.protocol.map", "NETWORK:PLAINTEXT,HOST:PLAINTEXT")
    named = {listener.name.upper() for listener in public} | settings.controller_names
    own = settings.listeners("listeners")
    added = [
        f"{listener.name}://{host_name}:{listener.port}"
        for listener in own
        if listener.host in _ALL_ADDRESSES and listener.name.upper() not in named
    ]
    if added:
        settings["advertised.listeners"] = ",".join([*map(str, public), *added])


def _allow_plain_listeners(settings: ContainerSettings) -> None:
    """Let listeners start without a login. Beside a secure listener, withhold what else `insecure.listeners` allows."""
    settings["insecure.listeners"] = "true"
    if not settings.has_secure_listener:
        return
    settings.default("http.anonymous", "auto")
    is_peer_link_declared = settings.controller_names or settings["peer.listeners"] or settings["peer.ssl.certificate"]
    if len(settings.voter_ids) > 1 and not is_peer_link_declared:
        raise ConfigError(
            "a listener has SASL or TLS, but whoever reaches the peer link could act as a node: set peer.ssl.*, or "
            "accept a plain link by naming it, as in KAFKA_PEER_LISTENERS=0.0.0.0:9093"
        )
    try:
        is_unprotected = is_unprotected_url(settings[KEYS_URL])
    except ValueError:
        return
    if is_unprotected:
        raise ConfigError(f"{KEYS_URL} is an http:// URL: {UNPROTECTED_KEYS}")


def _set_peer_listener(settings: ContainerSettings, host_name: str) -> None:
    """Choose a free port for the peer link, unless a setting, the voter list or a controller listener names one."""
    own = settings.listeners("listeners")
    has_listener = bool(settings.controller_names & {listener.name.upper() for listener in own})
    if settings["peer.listeners"] or has_listener or settings.node_id in map(str, settings.voter_ids):
        return
    port = min(set(_PEER_PORTS) - {listener.port for listener in own})
    if settings.voter_ids:
        settings["peer.listeners"] = f"{_EVERYWHERE}:{port}"
        settings.default("advertised.peer.listeners", f"{host_name}:{port}")
    else:
        settings["peer.listeners"] = f"127.0.0.1:{port}"


def _set_http_listener(settings: ContainerSettings, host_name: str) -> None:
    """Set the default HTTP listener and its advertised address.

    The HTTP API is open to other containers only if a Kafka listener lets them in without a login too.
    """
    host = _EVERYWHERE if settings.has_open_listener else "127.0.0.1"
    settings.default("http.listeners", f"http://{host}:{HTTP_PORT}")
    own = settings.listeners("http.listeners", "http", "https")
    if own and own[0].host in _ALL_ADDRESSES:
        settings.default("advertised.http.listeners", f"{own[0].name}://{host_name}:{own[0].port}")
