"""The command line's HTTP client: `kraft_log` with the command's logins, and an exit code and advice for each error.

Retries and unknown outcomes follow the rules in `kraft_log/core/protocol/retries.py`. Invariant: a password is sent
only to the server that it is meant for.
"""

import http.client
import os
import re
import ssl
import sys
import threading
from collections.abc import Sequence
from contextlib import closing
from functools import cached_property, partial
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Unpack

import click

from cli.client.address_probes import Probes
from cli.client.bootstrap import (
    Server,
    default_cluster_of,
    is_default_address,
    overruled_servers,
    servers,
    share_address,
)
from cli.client.login import Login, TokenLogin
from cli.terminal.failure import OLDER_NODE, ExitCode, Failure
from cli.terminal.invocation import Invocation
from cli.terminal.output import check_reader
from kraft_log import errors
from kraft_log.api import Api
from kraft_log.core.access.passwords import Password
from kraft_log.core.access.search import usual_http_port
from kraft_log.core.access.secret import Secret
from kraft_log.core.links.sizes import TransferSize
from kraft_log.core.protocol.calls import Answer, Call, Options, T, TokenKeeper
from kraft_log.core.protocol.foreign_answers import is_from_node
from kraft_log.core.protocol.retries import NoAnswerError, NotANodeError
from kraft_log.core.protocol.routes import Routes
from kraft_log.core.requests.cluster_check import ClusterCheck
from kraft_log.core.requests.requester import Requester, read_answer
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from kraft_log.core.runtimes.runtime import Attempt
from runtime.tls.contexts import client_context, public_client_context

if TYPE_CHECKING:
    from kraft_log.api_types import Error

DEFAULT_TIMEOUT_S: Final = 30.0
PROBES_WAIT_S: Final = 2.0
APPEND_BYTES_MIN: Final = 256 * 1024
_NAME_MISMATCHES: Final = frozenset({62, 64})
"""OpenSSL's error codes for a certificate that does not name the host.

They are X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH.
"""
_WRONG_TIMES: Final = frozenset({9, 10})
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""
_PLAIN_NAME: Final = re.compile(r"\w[\w.-]*", re.ASCII)
"""A topic's name that is safe to show in a command."""
EXIT_CODES: Final = {
    401: ExitCode.DENIED,
    403: ExitCode.DENIED,
    404: ExitCode.NOT_FOUND,
    408: ExitCode.UNAVAILABLE,
    409: ExitCode.CONFLICT,
    412: ExitCode.CONFLICT,
    429: ExitCode.UNAVAILABLE,
    502: ExitCode.UNAVAILABLE,
    503: ExitCode.UNAVAILABLE,
    504: ExitCode.UNAVAILABLE,
    507: ExitCode.UNAVAILABLE,
}


class RequestFailure(Failure):
    """The cluster refused the request; `document` is the body of its answer."""

    def __init__(self, error: errors.KraftError) -> None:
        assert error.status is not None, "a node has answered"
        message = str(error)
        if _PLAIN_NAME.fullmatch(topic := error.details.get("missing_topic", "")):
            message = f"topic '{topic}' does not exist: see kraft topic list, or run kraft topic create {topic}"
        super().__init__(message, EXIT_CODES.get(error.status, ExitCode.FAILURE))
        if self.exit_code is ExitCode.NOT_FOUND and not is_from_node(error):
            self.exit_code = ExitCode.FAILURE  # a proxy's 404 does not say that a topic or a group is missing
        self.status = error.status
        self.document: Error = error.details
        self.error_code = self.document.get("error_code")
        self.retry_after_s = error.retry_after_s
        self.outcome_is_unknown = isinstance(error, errors.OutcomeUnknown)
        """Whether this attempt or an earlier one may have changed the cluster."""

    @property
    def replicas_hint(self) -> str:
        """A hint at the option -r to append to the message if the replication factor was refused, and otherwise ""."""
        return "; set it with -r" if self.document.get("field") == "replication_factor" else ""


class OutcomeUnknown(Failure):
    """A request got no answer after it was sent, and is not retried because a retry could make the change twice."""

    def __init__(self, message: str) -> None:
        super().__init__(message, ExitCode.UNAVAILABLE)


class NoAnswer(Failure):
    """A request that is safe to repeat got no answer. The cluster may or may not have carried it out."""

    def __init__(self, message: str, *, advice: str = "") -> None:
        super().__init__(message, ExitCode.UNAVAILABLE, advice=advice)


class NotANode(Failure):
    """The last server that was tried has answered, but not as a node of the command's cluster."""


class _Credentials:
    """Supplies the `Authorization` header and TLS context for each server, which has its own login and authority."""

    def __init__(self) -> None:
        self._contexts: dict[tuple[Path | None, str | None], ssl.SSLContext] = {}

    async def authorization(self, server: Server, _: TokenKeeper | None, /) -> Secret | None:
        return None if server.access.login is None else server.access.login.authorization

    def password_for(self, server: Server, /) -> Password | None:
        return server.access.login.find_password() if isinstance(server.access.login, Login) else None

    def tls_context(self, server: Server) -> ssl.SSLContext:
        authority = server.access.authority_file, server.access.authority
        if authority not in self._contexts:
            self._contexts[authority] = trusting_context(*authority)
        return self._contexts[authority]


class _Runtime(BlockingRuntime):
    """Passes over the advertised addresses that are out of reach, if the client also has one from the operator."""

    def __init__(self, *, has_given_server: bool) -> None:
        # A long poll raises OutputClosed if the reader of stdout leaves meanwhile.
        super().__init__(lambda socket, left_s: check_reader(socket=socket, timeout_s=left_s))
        self._probes = Probes(PROBES_WAIT_S) if has_given_server else None

    async def exchange(self, attempt: Attempt) -> Answer:
        if self._probes is not None and isinstance(attempt.server, Server) and attempt.server.learned_by is not None:
            self._probes.check(attempt)
        return await super().exchange(attempt)


def _warn_of_cluster(notice: str) -> None:
    """Say that an address leads to another cluster, even with --quiet."""
    click.echo(f"kraft: {notice}", err=True)


class HttpClient:
    """Sends requests to the first server that answers, and stays with that server until it fails.

    All methods report errors by raising Failure.
    """

    def __init__(
        self,
        servers: Sequence[Server],
        *,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        cluster: ClusterCheck[Server] | None = None,
    ) -> None:
        """`cluster` is that of another client of the same command. By default it comes from the servers."""
        cluster = cluster or next((server.learned_by for server in servers if server.learned_by), None)
        self.cluster = cluster or ClusterCheck(servers, _warn_of_cluster)
        if (context := click.get_current_context(silent=True)) is not None:
            self.cluster.on_older_node = partial(context.meta.__setitem__, OLDER_NODE)
        self.timeout_s = timeout_s
        self.user_agent: str | None = None
        self.append_bytes_max: int | None = None
        """The size to which a restore or a mirror keeps its appends, once a larger one was too large or too slow."""
        self.limits_whole_writes = True
        """Whether the timeout also ends a write that is still moving. Otherwise it counts only silence."""
        self._has_limited_list = threading.Event()
        """Is set once a node has said that a list shows only what the user may see. `another` shares it."""
        self.api = Api(lambda call, options: self.ask(call, **options))
        self.runtime = _Runtime(has_given_server=any(server.learned_by is None for server in servers))
        self._requester = Requester(self.runtime, servers, _Credentials(), timeout_s, self.cluster)
        self._requester.warn = _warn_of_cluster

    @classmethod
    def of(cls, invocation: Invocation) -> "HttpClient":
        """Create the client of the running command, which is closed at the command's end."""
        client = cls(checked_servers(invocation), timeout_s=invocation.timeout_s or DEFAULT_TIMEOUT_S)
        client.limits_whole_writes = invocation.timeout_s is not None
        client._requester.opening_read = Routes().list_clusters()
        click.get_current_context().call_on_close(client.close)
        return client

    @classmethod
    def of_one_cluster(cls, invocation: Invocation) -> "HttpClient":
        """Create the client as `of` does, for a command that must fail if another cluster takes its addresses."""
        client = cls.of(invocation)
        client.cluster.follows = False
        return client

    def another(self) -> "HttpClient":
        """Create a client with the same servers for another thread; it is closed at the command's end."""
        client = HttpClient(self.servers, timeout_s=self.timeout_s, cluster=self.cluster)
        client.append_size = self.append_size
        client._has_limited_list = self._has_limited_list
        client.limits_whole_writes = self.limits_whole_writes
        click.get_current_context().call_on_close(client.close)
        return client

    @property
    def servers(self) -> list[Server]:
        """The servers in the order in which they are tried."""
        return self._requester.servers

    @servers.setter
    def servers(self, servers: list[Server]) -> None:
        self._requester.servers = servers

    @property
    def server(self) -> Server:
        """The connected server, or the next one to try."""
        return self.servers[0]

    @cached_property
    def append_size(self) -> TransferSize:
        """The size of appends that fits the link. It begins small if the cluster is far."""
        return TransferSize(least=APPEND_BYTES_MIN, first=None if self.is_far else sys.maxsize, most=sys.maxsize)

    @property
    def has_connected(self) -> bool:
        """Whether a request has succeeded."""
        return self._requester.has_connected

    @property
    def is_far(self) -> bool:
        """Whether a round trip to the cluster takes so long that bulk transfers should keep more on the way."""
        return self._requester.is_far

    @property
    def needs_small_writes(self) -> bool:
        """Whether bulk writes must keep their usual size, however far the cluster or wide the topic is."""
        return self._requester.needs_small_writes

    @property
    def limited_user(self) -> str | None:
        """The words for the user if ACLs have limited a list that this command has read, or else None."""
        return self.user_text if self._has_limited_list.is_set() else None

    @property
    def user_text(self) -> str:
        """The user's name, which is not known with a token or a certificate."""
        login = self.server.access.login
        return login.user if isinstance(login, Login) else "this user"

    def say_if_limited(self, invocation: Invocation) -> None:
        """Tell a user whom ACLs limit that the printed list may lack something."""
        if (user := self.limited_user) is not None:
            invocation.notice(f"This shows only what {user} may see.")

    def empty_text(self, things: str, advice: str = "") -> str:
        """Return the message for an empty list of `things`, such as "topics".

        For a user whom ACLs limit, the message does not claim that none exist.
        """
        user = self.limited_user
        return f"No {things} yet{advice}" if user is None else f"There are no {things} that {user} may see."

    def among_visible(self, sentence: str) -> str:
        """Return a sentence that says that a search has found nothing, limited to what the user may see."""
        user = self.limited_user
        return sentence if user is None else f"{sentence.removesuffix('.')}, as far as {user} may see."

    def ask(self, call: Call[T], **options: Unpack[Options]) -> T:
        """Send a `Call` that the caller has built or changed, and return its parsed answer as `api` would."""

        async def request(page: Call[T]) -> Answer:
            return self.request(page, **options)

        try:
            return run(read_answer(request, call, options))
        except errors.KraftError as error:
            raise Failure(f"{self.server}: {error}") from error

    def request(self, call: Call[Any], **options: Unpack[Options]) -> Answer:
        """Make a call and return its answer unparsed.

        Raises RequestFailure for a refusal, OutcomeUnknown or NoAnswer for a lost answer, and Failure if no server is
        reachable. The cause of each is the `KraftError`.

        A command passes `retry=False` to learn of a 503 at once. A 429 says nothing about the cluster's state, so it is
        retried even then.
        """
        options.setdefault("_retry_after_429", True)
        if not self.limits_whole_writes:
            options["_limits_whole_call"] = False
        if isinstance(login := self.server.access.login, Login):
            # Read the password before the timeout starts, because it may be typed at a prompt.
            login.read_password()
        self._requester.timeout_s = self.timeout_s
        self._requester.user_agent = self.user_agent
        try:
            answer = run(self._requester.request(call, options))
        except errors.KraftError as error:
            if isinstance(silence := error.__cause__, NoAnswerError):
                is_repeatable = options.get("repeatable", call.is_repeatable)
                raise self._silence_failure(error, silence, is_repeatable=is_repeatable) from error
            if error.status is None:  # the command has given the request up
                raise Failure(str(error)) from error
            failure = RequestFailure(error)
            cause = error
        else:
            if "kraft-limited" in answer.headers:
                self._has_limited_list.set()
            return answer
        if failure.status == HTTPStatus.UNAUTHORIZED:
            login = self.server.access.login
            if not failure.outcome_is_unknown and isinstance(login, Login) and login.try_with_mark():
                return self.request(call, **options)
            failure.message += _login_hint(login)
        raise failure from cause

    def close(self) -> None:
        """Close the connections."""
        self.runtime.release()

    def next_server(self) -> None:
        """Move the current server to the end of the list, so that the next request goes to another server."""
        self._requester.put_last(self.server)

    def _silence_failure(self, error: errors.KraftError, silence: NoAnswerError, *, is_repeatable: bool) -> Failure:
        """Return the Failure for a request that got no answer, with a hint at the likely cause."""
        cause = silence.__cause__
        server = self.servers[-1]
        if not silence.is_sent:
            if silence.is_final:
                is_local = default_cluster_of(self.servers) is not None
                hint = _trust_hint(cause, is_local=is_local) if isinstance(cause, ssl.SSLCertVerificationError) else ""
                return Failure(f"{error}{hint}{self._port_hint()}")
            failure = self._unreachable(str(error))
            if isinstance(silence, NotANodeError):
                failure = NotANode(failure.problem, failure.exit_code, advice=failure.advice)
            is_in_doubt = isinstance(error, errors.OutcomeUnknown)
            return NoAnswer(failure.problem, advice=failure.advice) if is_in_doubt else failure
        if isinstance(cause, http.client.HTTPException) and usual_http_port(server.port) is not None:
            return self._unreachable(f"{server} does not speak HTTP{_scheme_hint(cause, server)}")
        if isinstance(cause, http.client.BadStatusLine) and not isinstance(cause, http.client.RemoteDisconnected):
            return Failure(f"{server} does not speak HTTP: name an HTTP listener with -b", ExitCode.UNAVAILABLE)
        if is_repeatable:
            return NoAnswer(f"no response from {server}: {silence.reason}{_scheme_hint(cause, server)}")
        return OutcomeUnknown(f"{error}{_scheme_hint(cause, server)}")

    def _unreachable(self, problem: str) -> Failure:
        if hint := self._port_hint():
            return Failure(problem + hint, ExitCode.UNAVAILABLE)
        if default_cluster_of(self.servers) is not None or is_default_address(self.servers):
            advice = "Is the cluster running? Check with kraft status, or start it with kraft up."
        else:
            advice = "Are the nodes running and reachable? Check with kraft doctor."
        return Failure(problem, ExitCode.UNAVAILABLE, advice=advice)

    def _port_hint(self) -> str:
        """Suggest the HTTP port if a server's port is a default Kafka or peer port. Otherwise return "".

        This is a guess from the number alone, which also fits port 9443. So it must not replace advice on TLS.
        """
        for server in self.servers:
            if (port := usual_http_port(server.port)) is not None:
                meant = server._replace(port=port)
                return f"; {server.port} is by default a port for Kafka clients or other nodes, not HTTP: -b {meant}"
        return ""


def checked_servers(invocation: Invocation) -> list[Server]:
    """Return `servers(invocation)`. Raise Failure if a variable leads away from a typed `--command-config`.

    A cluster with unusual ports needs both, the file and an HTTP address. So the variable counts if one of the file's
    servers is a node of the cluster that the variable reaches.
    """
    found = servers(invocation)
    in_file = overruled_servers(invocation)
    if not in_file or share_address(in_file, ((server.host, server.port) for server in found)):
        return found
    with closing(HttpClient(found, timeout_s=invocation.timeout_s or DEFAULT_TIMEOUT_S)) as client:
        brokers = client.api.list_brokers()["data"]
    endpoints = [endpoint for broker in brokers for endpoint in (broker["http"], *broker["listeners"].values())]
    if not share_address(in_file, ((endpoint["host"], endpoint["port"]) for endpoint in endpoints if endpoint)):
        raise Failure(
            f"{invocation.command_config} names no node of the cluster at {found[0]}, which KRAFT_BOOTSTRAP_SERVER "
            "names: unset that variable, or choose the cluster with -b",
            ExitCode.USAGE,
        )
    return found


def trusting_context(authority_file: Path | None, authority: str | None) -> ssl.SSLContext:
    """Return a TLS context that trusts the given file or folder of certificates, or PEM text.

    If neither is given, it trusts the system's authorities.
    """
    if not (authority_file or authority):
        return public_client_context()
    context = client_context()
    try:
        if authority_file is not None and authority_file.is_dir():
            context.load_verify_locations(capath=authority_file, cadata=authority)
        else:
            context.load_verify_locations(cafile=authority_file, cadata=authority)
    except (OSError, ValueError) as error:  # an SSLError is an OSError
        reason = "contains no PEM certificate" if isinstance(error, ssl.SSLError | ValueError) else error.strerror
        raise Failure(f"the CA certificate ({authority_file or 'in --command-config'}): {reason}") from None
    return context


def _trust_hint(error: ssl.SSLCertVerificationError, *, is_local: bool) -> str:
    """Return advice to append to the error for a certificate that was refused.

    The advice checks that SSL_CERT_FILE exists, because OpenSSL silently ignores a missing file.
    """
    if error.verify_code in _NAME_MISMATCHES:
        return ""
    if error.verify_code in _WRONG_TIMES:
        return f"; renew it{' (kraft up does)' if is_local else ''}, or correct this machine's clock"
    given = os.environ.get("SSL_CERT_FILE")
    if not given:
        return "; for a private CA, set SSL_CERT_FILE=ca.pem"
    return f"; SSL_CERT_FILE={given} {'does not help' if Path(given).is_file() else 'is not a file'}"


def _login_hint(login: Login | TokenLogin | None) -> str:
    if login is None:
        return "; log in with --user NAME"
    if isinstance(login, TokenLogin):
        return f"; check the token in {login.file.path}"
    source = f" ({login.password_file})" if login.password_file is not None else ""
    return f"; check the password of {login.user}{source}"


def _scheme_hint(error: BaseException | None, server: Server) -> str:
    """Suggest HTTPS if the server closed the connection, as an HTTPS listener does on plain HTTP."""
    hung_up = isinstance(error, ConnectionResetError)  # RemoteDisconnected is one too
    return f"; if that is an HTTPS listener: -b {server._replace(scheme='https')}" if hung_up else ""
