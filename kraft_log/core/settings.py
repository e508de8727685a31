"""Finds a client's servers and login: in its arguments, or else in the places where the `kraft` command looks.

Invariant: no `repr` and no error shows a password or a token.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import json
import os
import re
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeAlias

from kraft_log.core.access.addresses import FIRST_HTTP_PORT, Server, parse_server

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

File: TypeAlias = str | os.PathLike[str]

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
FIRST_KAFKA_PORT: Final = 9092
PORTS_A_NODE: Final = 10
TOKENS_KEPT: Final = 8
"""How many results of a token function count as secrets. A long job may have seen a token that was replaced since."""
_PASSWORD_FILE: Final = "sasl.password.file"  # noqa: S105 - a name, no password
_VARIABLES_OF_KEYS: Final = {"bootstrap.servers": "KRAFT_BOOTSTRAP_SERVER", "sasl.username": "KRAFT_USER"}
_SYNONYMS: Final = {
    "sasl.plain.username": "sasl.username",
    "sasl.plain.password": "sasl.password",
    "ssl.cafile": "ssl.ca.location",
    "ssl.truststore.location": "ssl.ca.location",
}


class BaseClient:
    """The base of `Client` and `AsyncClient`, which takes their common arguments."""

    _environment: ClassVar[Mapping[str, str]] = os.environ
    _finds_nodes = True

    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str] | None = None,
        ca_file: File | None = None,
        certificate: File | tuple[File, File] | None = None,
        tls: ssl.SSLContext | None = None,
        config_file: File | None = None,
        timeout_s: float = 30.0,
    ) -> None:
        """Create a client for a cluster. It connects only when you make the first call.

        - `servers` are HTTP listeners, such as `"a:8082,b:8082"` or `"https://a:8082"`. Without them, the client looks
          in `config_file`, KRAFT_BOOTSTRAP_SERVER and the folder `kraft-data`, and finally uses 127.0.0.1:8082.
        - `user` and `password`, or `token`, are the login. If `token` is a function, it is called for each request.
        - `ca_file` is a PEM file with the certificate authority to trust.
        - `certificate` is the client's own certificate with its key, as one file or as `(chain, key)`.
        - `tls` is a context to use in place of `ca_file` and `certificate`.
        - `config_file` is a file from `kraft client-config`, with the servers, the login and the authority.
        - `timeout_s` is how long a call keeps trying. With `math.inf`, it waits for the cluster for ever.
        """
        self._settings = Settings(
            servers,
            self._environment,
            finds_nodes=self._finds_nodes,
            user=user,
            password=password,
            token=token,
            ca_file=ca_file,
            certificate=certificate,
            tls=tls,
            config_file=config_file,
            timeout_s=timeout_s,
        )
        self._parts_by_owner: dict[Any, Any] = {}
        """The `Parts` of each process, or event loop, that has used the client."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {','.join(map(str, self._settings.servers))}>"


class Settings:
    """The arguments of a client, completed from its file, the environment and the cluster on this machine."""

    def __init__(
        self,
        servers: str | Sequence[str] | None,
        environment: Mapping[str, str],
        *,
        finds_nodes: bool,
        user: str | None,
        password: str | None,
        token: str | Callable[[], str] | None,
        ca_file: File | None,
        certificate: File | tuple[File, File] | None,
        tls: ssl.SSLContext | None,
        config_file: File | None,
        timeout_s: float,
    ) -> None:
        if not timeout_s > 0:
            raise ValueError(f"timeout_s must be above 0, not {timeout_s}")
        if token is not None and (user is not None or password is not None):
            raise ValueError("give either user and password, or a token")
        if tls is not None and (ca_file or certificate):
            raise ValueError("give either tls, or ca_file and certificate")
        self.timeout_s = timeout_s
        self.finds_nodes = finds_nodes
        file = config_file or environment.get("KRAFT_COMMAND_CONFIG")
        config = _read_config(Path(file)) if file else {}
        if config_file:  # the environment may be about another cluster, which must not get this file's login
            replaced = {variable for key, variable in _VARIABLES_OF_KEYS.items() if key in config}
            environment = {name: value for name, value in environment.items() if name not in replaced}
        asks_for_tls = bool(tls or ca_file or certificate or config.get("security.protocol", "").endswith("SSL"))
        named = environment.get("KRAFT_BOOTSTRAP_SERVER") if servers is None else servers
        scheme = "https" if asks_for_tls else "http"
        if named is not None:
            self.servers = _parse_servers(named if isinstance(named, str) else ",".join(named), scheme)
            # The `kraft` command may have set the variable. So use TLS and the local cluster's login, as it does.
            if servers is None and _are_local_secure_nodes(self.servers):
                self.servers = [server._replace(scheme="https") for server in self.servers]
                config = _local_cluster(scheme)[1] | config
        elif "bootstrap.servers" in config:
            self.servers = [_beside(kafka) for kafka in _parse_servers(config["bootstrap.servers"], scheme)]
        else:
            self.servers, local_config = _local_cluster(scheme)
            config = local_config | config
        self._token = token
        self._used_tokens: tuple[str, ...] = ()
        self._basic = None if token is not None else _basic_login(user, password, config, environment)
        self._tls = tls
        self._create_tls: Callable[[], ssl.SSLContext] | None = None
        if tls is None and any(server.scheme == "https" for server in self.servers):
            trusted = ca_file or config.get("ssl.ca.location"), config.get("ssl.truststore.certificates")
            self._create_tls = functools.partial(tls_context, *trusted, certificate)
            self._tls = self._create_tls()

    @property
    def has_login(self) -> bool:
        """Whether requests carry a secret."""
        return self._token is not None or self._basic is not None

    def authorization(self, server: Server) -> str | None:  # noqa: ARG002 - the same for all nodes
        """Return the value of the header `Authorization`, or None without a login. A token function is called here."""
        if self._token is None:
            return self._basic
        token = (self._token() if callable(self._token) else self._token).strip()
        if not (token.isascii() and token.isprintable()):  # the HTTP library would quote it in its error
            raise ValueError("the token must be one line of ASCII")
        if token not in self._used_tokens:
            self._used_tokens = (token, *self._used_tokens[: TOKENS_KEPT - 1])
        return f"Bearer {token}"

    def secrets(self) -> list[str]:
        """Return the texts that would give this process's login away: its password or its latest tokens."""
        encoded = (self._basic or "").removeprefix("Basic ")
        password = base64.b64decode(encoded).decode().partition(":")[2]
        return [password, encoded, os.environ.get("KRAFT_PASSWORD", ""), *self._used_tokens]

    def tls_context(self, server: Server) -> ssl.SSLContext:  # noqa: ARG002 - as above
        """Return the client's TLS context, which is the same for all servers."""
        assert self._tls is not None, "the client learns only of nodes with a scheme that it was given"
        # gevent has replaced the class since this context was made, so its sockets would block all greenlets.
        if type(self._tls) is not ssl.SSLContext and self._create_tls is not None:
            create, self._create_tls = self._create_tls, None
            with contextlib.suppress(ValueError):  # a server's worker may have lost the right to read the files
                self._tls = create()
        return self._tls


def _parse_servers(text: str, scheme: str) -> list[Server]:
    # Refuse a login in an address before the text is split. A password may have a comma, and the error about a piece of
    # the text would show a part of that password.
    if "@" in text:
        parse_server(text)
    if servers := [parse_server(address, scheme) for address in text.replace(",", " ").split()]:
        return list(dict.fromkeys(servers))
    raise ValueError("the list of servers is empty: name an HTTP listener, such as 127.0.0.1:8082")


def _basic_login(
    user: str | None, password: str | None, config: Mapping[str, str], environment: Mapping[str, str]
) -> str | None:
    """Return the header value for HTTP Basic authentication, or None if no user is named anywhere.

    The user comes from the argument, else from KRAFT_USER, else from the file. Raises ValueError without a password.
    """
    user = user or environment.get("KRAFT_USER")
    if user is None:
        user, password = config.get("sasl.username"), config.get("sasl.password") if password is None else password
    if user is None:
        if password is not None:
            raise ValueError("a password needs a user")
        return None
    if password is None:
        file = environment.get("KRAFT_PASSWORD_FILE") or (
            user == config.get("sasl.username") and config.get(_PASSWORD_FILE)
        )
        password = _first_line(Path(file)) if file else environment.get("KRAFT_PASSWORD")
    if password is None:
        raise ValueError(f"the password of {user} is needed: give it, or set KRAFT_PASSWORD_FILE or KRAFT_PASSWORD")
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def _first_line(path: Path) -> str:
    return (path.read_text(encoding="utf-8-sig").splitlines() or [""])[0]


def tls_context(file: File | None, text: str | None, certificate: File | tuple[File, File] | None) -> ssl.SSLContext:
    """Return a client's TLS context that trusts the certificates in `file` or `text`, or else those of the system.

    It verifies as nodes do. Each given certificate is trusted by itself, even if it is not a root, and the checks are
    the same in every version of Python. Raises ValueError for a file that can't be used.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        if file or text:
            context.load_verify_locations(cafile=file, cadata=None if file else text)
        else:
            context.load_default_certs()
    except OSError as error:  # its message does not name the file
        raise ValueError(f"the authority to trust ({file or 'in config_file'}): {error.strerror}") from None
    try:
        if certificate is not None:
            context.load_cert_chain(*(certificate if isinstance(certificate, tuple) else (certificate,)))
    except OSError as error:
        raise ValueError(f"the certificate with its key ({certificate}): {error.strerror}") from None
    return context


# ---- the file of `kraft client-config`


def _read_config(path: Path) -> dict[str, str]:
    """Read a client's settings for Java, librdkafka or kafka-python, and return them under librdkafka's names."""
    config: dict[str, str] = {}
    for line in path.read_text(encoding="utf-8-sig").splitlines():
        key, _, value = (part.strip() for part in line.partition("="))
        if "_" in key and value.startswith('"'):
            key, value = key.replace("_", "."), json.loads(value.removesuffix(","))
        elif key.startswith(("sasl.jaas", "ssl.truststore")):
            value = _unescape(value)
        config[_SYNONYMS.get(key, key)] = value
    for name, quoted in re.findall(
        r'\b(username|password)\s*=\s*"((?:[^"\\]|\\.)*)"', config.get("sasl.jaas.config", "")
    ):
        config[f"sasl.{name}"] = _unescape(quoted)
    if not config.keys() & {"bootstrap.servers", "security.protocol"}:
        raise ValueError(f"{path} has no bootstrap.servers: write it with kraft client-config --for python")
    config["security.protocol"] = config.get("security.protocol", "").upper()
    return config


def _unescape(text: str) -> str:
    """Undo the backslash escapes of a Java properties file, which writes a character beyond 16 bits as two escapes."""

    def character(escape: re.Match[str]) -> str:
        return chr(int(escape[1][1:], 16)) if len(escape[1]) > 1 else {"n": "\n", "t": "\t"}.get(escape[1], escape[1])

    return re.sub(r"\\(u[0-9a-fA-F]{4}|.)", character, text).encode("utf-16", "surrogatepass").decode("utf-16")


def _beside(kafka: Server) -> Server:
    """Return the HTTP listener of the node that has this Kafka listener, because a config file names only the latter.

    For a node of the local cluster, the port is in `cluster.json`. Otherwise the ports must follow the default scheme,
    in which 9092 belongs to 8082, 9102 to 8092, and so on. Raises ValueError for any other port.
    """
    cluster = _local_description()
    own_hosts = (*LOOPBACK_HOSTS, (cluster.get("secure") or {}).get("host"))
    for node in cluster.get("nodes", ()):
        if node["kafka_port"] == kafka.port and kafka.host in own_hosts:
            return kafka._replace(port=node["http_port"])
    distance = kafka.port - FIRST_KAFKA_PORT
    if 0 <= distance < 1000 and distance % PORTS_A_NODE == 0:
        return kafka._replace(port=FIRST_HTTP_PORT + distance)
    raise ValueError(f"the file names the Kafka listener {kafka.host}:{kafka.port}: give the HTTP listeners as servers")


# ---- the cluster of `kraft up`


def _local_folder() -> Path:
    return Path(os.environ.get("KRAFT_DATA_DIR", "kraft-data"))


def _local_description() -> dict[str, Any]:
    """Return the content of `cluster.json` of the cluster that `kraft up` has created, or {} if there is none."""
    try:
        description: dict[str, Any] = json.loads((_local_folder() / "cluster.json").read_text(encoding="utf-8"))
    except (FileNotFoundError, NotADirectoryError):
        return {}
    return description


def _are_local_secure_nodes(servers: Sequence[Server]) -> bool:
    """Whether all servers are nodes of the secure cluster on this machine. Only then may the client use its login."""
    try:
        cluster = _local_description()
    except (OSError, ValueError):  # the folder of another user, whose cluster can still be asked by its address
        return False
    if (secure := cluster.get("secure")) is None:
        return False
    ports = {node["http_port"] for node in cluster["nodes"]}
    return all(server.host in (*LOOPBACK_HOSTS, secure.get("host")) and server.port in ports for server in servers)


def _local_cluster(scheme: str) -> tuple[list[Server], dict[str, str]]:
    """Return the HTTP listeners of the cluster of `kraft up`, or 127.0.0.1:8082 if there is none, and its settings.

    Only a secure cluster has settings: its certificate authority, its administrator and the administrator's password
    file.
    """
    cluster, security = _local_description(), _local_folder() / "security"
    ports = [node["http_port"] for node in cluster.get("nodes", ())] or [FIRST_HTTP_PORT]
    if cluster.get("secure") is None:
        return [Server(scheme, "127.0.0.1", port) for port in ports], {}
    return [Server("https", "127.0.0.1", port) for port in ports], {
        "ssl.ca.location": str(security / "ca.pem"),
        "sasl.username": "admin",
        _PASSWORD_FILE: str(security / "admin-password"),
    }
