"""A client's servers and login: its arguments, completed by the search that the `kraft` command uses too.

Invariant (N3): no `repr` and no error shows a password or a token.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import inspect
import logging
import math
import os
import ssl
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeAlias

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log._hints import CLIENT_METHODS, lists_keywords, missing_attribute
from kraft_log.core.access import redirection
from kraft_log.core.access.addresses import FIRST_HTTP_PORT, Server
from kraft_log.core.access.client_properties import ClientProperties, read_client_properties
from kraft_log.core.access.local_cluster import (
    ADMIN,
    HOST,
    LocalListener,
    default_folder,
    read_listeners,
    readable_listeners,
)
from kraft_log.core.access.passwords import Password
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK
from kraft_log.core.access.search import LoginSource, choose_login, encrypted_listener, named_servers, read_password
from kraft_log.core.access.secret import Secret
from kraft_log.core.access.tokens import TokenFile, checked_token

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

    from kraft_log.core.protocol.calls import RefusalPause, TokenKeeper

File: TypeAlias = str | os.PathLike[str]

TOKENS_KEPT: Final = 8
"""How many results of a token function count as secrets. A long job may have seen a token that was replaced since."""


@methods_hide_locals
class BaseClient:
    """The base of `Client` and `AsyncClient`, which takes their common arguments."""

    _environment: ClassVar[Mapping[str, str]] = os.environ
    _finds_nodes = True
    _can_await = False

    @lists_keywords
    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | Callable[[], str | Awaitable[str]] | None = None,
        ca_file: File | None = None,
        certificate: File | tuple[File, File] | None = None,
        tls: ssl.SSLContext | None = None,
        config_file: File | None = None,
        timeout_s: float | dt.timedelta = 30.0,
    ) -> None:
        """Create a client for a cluster. It connects only when you make the first call.

        - `servers` are HTTP listeners, such as `"a:8082,b:8082"` or `"https://a:8082"`. Without them, the client looks
          in `config_file`, KRAFT_BOOTSTRAP_SERVER and the folder `kraft-data`, and finally uses 127.0.0.1:8082.
        - `user` and `password`, or `token`, are the credentials. A `token` function is called for each request.
          With `AsyncClient`, that function may be async. A password from KRAFT_PASSWORD_FILE is read again when the
          cluster refuses it.
        - `ca_file` is a PEM file with the certificate authority to trust, or a folder of them (`openssl rehash`).
        - `certificate` is the client's certificate and key for mTLS, as one file or as `(chain, key)`.
        - `tls` is an SSL context to use in place of `ca_file` and `certificate`.
        - `config_file` is a file from `kraft client-config`, with the servers, credentials and CA certificate.
        - `timeout_s` is how long a call keeps retrying. With `math.inf`, it waits for the cluster forever. It also
          ends a write that is still uploading, but no download.

        Each argument in seconds, here and in all methods, may also be a `timedelta`.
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
            timeout_s=in_seconds(timeout_s),
            can_await=self._can_await,
        )
        self._parts_by_owner: dict[Any, Any] = {}
        """The `Parts` of each process, or event loop, that has used the client. Each key ends with the `Settings`."""
        self._names_cluster = servers is not None or bool(config_file)
        self._test_settings: dict[str, Settings] = {}
        self._has_warned_test = False

    if not TYPE_CHECKING:  # a type checker would accept every name

        def __getattr__(self, name: str) -> object:
            """Name the right method in the error about a method of another library."""
            return missing_attribute(self, name, CLIENT_METHODS)

    def _present_settings(self) -> Settings:
        """Return the client's own settings, or those for the cluster to which the running test redirects it."""
        find = redirection.find_test_servers
        own = self._settings
        if find is None or self._names_cluster or (servers := find()) is None:
            return own
        if redirection.names_cluster(addresses := ",".join(map(str, own.servers)), servers):
            return own
        if not redirection.names_cluster(os.environ.get("KRAFT_BOOTSTRAP_SERVER", ""), servers):
            if not self._has_warned_test:
                self._has_warned_test = True
                redirection.warn_of_other_cluster(addresses)
            return own
        if servers not in self._test_settings:
            # The client's login and certificates are meant for its own cluster.
            unset: Any = dict.fromkeys(("user", "password", "token", "ca_file", "certificate", "tls", "config_file"))
            settings = Settings(servers, {}, finds_nodes=True, timeout_s=own.timeout_s, **unset)
            self._test_settings.setdefault(servers, settings)
        return self._test_settings[servers]

    def _pop_parts(self, *owner: object) -> list[Any]:
        """Remove and return the parts of this process or event loop, for all clusters that it has used."""
        keys = [(*owner, settings) for settings in (self._settings, *self._test_settings.values())]
        return [parts for key in keys if (parts := self._parts_by_owner.pop(key, None)) is not None]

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
        token: str | Callable[[], str | Awaitable[str]] | None,
        ca_file: File | None,
        certificate: File | tuple[File, File] | None,
        tls: ssl.SSLContext | None,
        config_file: File | None,
        timeout_s: float,
        can_await: bool = False,
    ) -> None:
        password = None if password is None else Secret(password)
        token = Secret(token) if isinstance(token, str) else token
        if not timeout_s > 0:
            raise ValueError(f"timeout_s must be above 0, not {timeout_s}")
        if token is not None and (user is not None or password is not None):
            raise ValueError("give either user and password, or a token")
        if tls is not None and (ca_file or certificate):
            raise ValueError("give either tls, or ca_file and certificate")
        # An unset variable must not make the client fall back on another cluster or login.
        for name, value in (("user", user), ("config_file", config_file), ("ca_file", ca_file)):
            if value == "":
                raise ValueError(f"{name} is empty: give it a value, or pass None")
        self.timeout_s = timeout_s
        self.finds_nodes = finds_nodes
        self._can_await = can_await
        file = _read_file(config_file, environment)
        if config_file:
            environment = _without_settings_of(file, environment)
        asks_for_tls = bool(tls or ca_file or certificate or file.is_encrypted)
        self.servers, local = _find_servers(servers, file, environment, is_encrypted=asks_for_tls)
        if file.chooses_plaintext:
            self.servers = [server._replace(chooses_plaintext=True) for server in self.servers]
        if (tls or certificate) and file.user is None:  # the client's certificate may be its login
            file = replace(file, login_problem=None)
        login = None if token is not None else _find_login(user, password, file, environment, local)
        self._token = TokenFile(login.token_file).read if login and login.token_file else token
        self._used_tokens: tuple[str, ...] = ()
        self._user = login.user if login else None
        self.password = _find_password(login, environment) if login and login.user else None
        self.new_refusal_pause: Callable[[], RefusalPause] | None = None
        """For a client that waits out more refusals than usual: returns the `RefusalPause` for one request."""
        self._tls = tls
        self._create_tls: Callable[[], ssl.SSLContext] | None = None
        if tls is None and any(server.scheme == "https" for server in self.servers):
            self._create_tls = functools.partial(tls_context, *_find_authorities(ca_file, file, local), certificate)
            self._tls = self._create_tls()

    @property
    def has_login(self) -> bool:
        """Whether requests carry a secret."""
        return self._token is not None or self.password is not None

    def password_for(self, _: Server, /) -> Password | None:
        """Return the client's password, which is the same for all servers."""
        return self.password

    def _encode_login(self, password: str) -> Secret:
        return Secret(base64.b64encode(f"{self._user}:{password}".encode()).decode())

    async def authorization(self, _: Server, keeper: TokenKeeper | None = None, /) -> Secret | None:
        """Return the value of the header `Authorization`, or None without a login. A token function is called here."""
        if self._token is None:
            return None if self.password is None else Secret(f"Basic {self._encode_login(self.password.text)}")
        return Secret(f"Bearer {await (self._fetch_token() if keeper is None else keeper(self._fetch_token))}")

    async def _fetch_token(self) -> str:
        token = self._token() if callable(self._token) else self._token
        if inspect.isawaitable(token):
            if not self._can_await:
                if inspect.iscoroutine(token):
                    token.close()
                raise TypeError("the token function is async: use AsyncClient, or give Client a plain function")
            import asyncio  # noqa: PLC0415 - slow to import, and `Client` does not need it

            async with asyncio.timeout(None if self.timeout_s == math.inf else self.timeout_s):
                token = await token
        if not isinstance(token, str):
            raise TypeError(f"the token must be a str, not {type(token).__name__}")
        token = checked_token(token)
        if token not in self._used_tokens:
            self._used_tokens = (token, *self._used_tokens[: TOKENS_KEPT - 1])
        return token

    def secrets(self) -> list[str]:
        """Return the texts that would give this process's login away: its latest passwords or tokens."""
        passwords = self.password.secrets() if self.password else []
        return [
            *passwords,
            *map(self._encode_login, passwords),
            Secret(os.environ.get("KRAFT_PASSWORD", "")),
            *self._used_tokens,
        ]

    def tls_context(self, server: Server) -> ssl.SSLContext:  # noqa: ARG002 - as above
        """Return the client's TLS context, which is the same for all servers."""
        assert self._tls is not None, "the client learns only of nodes with a scheme that it was given"
        # gevent has replaced the class since this context was made, so its sockets would block all greenlets.
        if type(self._tls) is not ssl.SSLContext and self._create_tls is not None:
            create, self._create_tls = self._create_tls, None
            with contextlib.suppress(ValueError):  # a server's worker may have lost the right to read the files
                self._tls = create()
        return self._tls


@contextlib.contextmanager
def _with_os_errors() -> Iterator[None]:
    """Raise the OSError of a file that can't be opened, which programs expect, instead of the search's ValueError."""
    try:
        yield
    except ValueError as error:
        if isinstance(error.__cause__, OSError):
            raise error.__cause__ from None
        raise


def _read_file(config_file: File | None, environment: Mapping[str, str]) -> ClientProperties:
    path = config_file or environment.get("KRAFT_COMMAND_CONFIG")
    flaws: list[str] = []
    with _with_os_errors():
        file = read_client_properties(Path(path), flaws.append) if path else ClientProperties()
    if flaws and file.bootstrap_servers is None and file.security_protocol is None:
        raise ValueError(flaws[0])
    for flaw in flaws:  # an application may share its file with other libraries, and must still start
        logging.getLogger("kraft_log").warning("%s", flaw)
    if config_file and file == ClientProperties():
        raise ValueError(f"{path} has no bootstrap.servers: write it with kraft client-config --for python")
    return file


def _without_settings_of(file: ClientProperties, environment: Mapping[str, str]) -> Mapping[str, str]:
    """Drop the variables that the program's own file replaces. They may name a cluster that must not get its login."""
    in_file = {"KRAFT_BOOTSTRAP_SERVER": file.bootstrap_servers, "KRAFT_USER": file.user, "KRAFT_TOKEN_FILE": file.user}
    return {name: value for name, value in environment.items() if in_file.get(name) is None}


def _find_servers(
    given: str | Sequence[str] | None, file: ClientProperties, environment: Mapping[str, str], *, is_encrypted: bool
) -> tuple[list[Server], list[LocalListener]]:
    """Return the servers, and their listeners in the local cluster if the client may use that cluster's secrets."""
    variable = environment.get("KRAFT_BOOTSTRAP_SERVER") or None
    if given is None:
        text = variable
    elif isinstance(given, str):
        text = given
    else:
        text = ",".join(given)
    servers = named_servers(text, file.bootstrap_servers, is_encrypted=is_encrypted)
    if servers is None:
        scheme = "https" if is_encrypted else "http"
        local = read_listeners(default_folder())
        servers = [Server("https" if listener.trusted_file else scheme, HOST, listener.http_port) for listener in local]
        return servers or [Server(scheme, HOST, FIRST_HTTP_PORT)], local
    if not servers:
        raise ValueError("the list of servers is empty: name an HTTP listener, such as 127.0.0.1:8082")
    # The `kraft` command may have set the variable. A client has one login, so all its servers must be local.
    listeners = readable_listeners() if given is None and variable else []
    local = [listener for server in servers if (listener := encrypted_listener(server.host, server.port, listeners))]
    if len(local) < len(servers):
        return servers, []
    return [server._replace(scheme="https") for server in servers], local


def _find_login(
    user: str | None,
    password: Secret | None,
    file: ClientProperties,
    environment: Mapping[str, str],
    local: Sequence[LocalListener],
) -> LoginSource | None:
    given = LoginSource(
        user=user or environment.get("KRAFT_USER"),
        password=password,
        password_file=environment.get("KRAFT_PASSWORD_FILE"),
        token_file=environment.get("KRAFT_TOKEN_FILE"),
    )
    try:
        login = choose_login(given, file, environment)
    except ValueError as problem:
        if file.user is not None:
            raise
        # The login may be only for the Kafka listener, as with Kerberos.
        logging.getLogger("kraft_log").warning("%s; ignoring this file's credentials", problem)
        login = None
    if local and local[0].password_file and (login is None or login.user == ADMIN):
        own = login or given
        password_file = own.password_file or str(local[0].password_file)
        return LoginSource(user=ADMIN, password=own.password, password_file=password_file)
    if login is None and password is not None:
        raise ValueError("a password needs a user")
    return login


def _find_password(login: LoginSource, environment: Mapping[str, str]) -> Password:
    """Return the password for HTTP Basic authentication, or raise ValueError if there is none."""
    if login.password is not None:
        return Password(login.password)
    with _with_os_errors():
        text = read_password(login.password_file, environment)
    if text is None:
        raise ValueError(
            f"the password of {login.user} is needed: give it, or set KRAFT_PASSWORD_FILE or KRAFT_PASSWORD"
        )
    return Password(text.removeprefix(BYTE_ORDER_MARK), login.password_file)


def _find_authorities(
    ca_file: File | None, file: ClientProperties, local: Sequence[LocalListener]
) -> tuple[Sequence[File], str | None]:
    """Return the files with the certificates to trust, and the certificates that count if there is no such file."""
    if not ca_file and file.authority_problem is not None:
        raise ValueError(file.authority_problem)
    own = ca_file or file.authority_file
    if own:
        return [own], file.authority
    return sorted({listener.trusted_file for listener in local if listener.trusted_file}), file.authority


def tls_context(
    files: Sequence[File], text: str | None, certificate: File | tuple[File, File] | None
) -> ssl.SSLContext:
    """Return a client's TLS context that trusts the certificates in `files` or `text`, or else those of the system.

    It verifies as nodes do. Each given certificate is trusted by itself, even if it is not a root, and the checks are
    the same in every version of Python. Raises ValueError for a file that can't be used.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    file = None
    try:
        if files:
            for file in files:
                if Path(file).is_dir():
                    context.load_verify_locations(capath=file)
                else:
                    context.load_verify_locations(cafile=file)
        elif text:
            context.load_verify_locations(cadata=text)
        else:
            context.load_default_certs()
    except OSError as error:  # its message does not name the file
        raise ValueError(f"the CA certificate ({file or 'in config_file'}): {error.strerror}") from None
    try:
        if certificate is not None:
            context.load_cert_chain(*(certificate if isinstance(certificate, tuple) else (certificate,)))
    except OSError as error:
        raise ValueError(f"the certificate with its key ({certificate}): {error.strerror}") from None
    return context
