"""An HTTP client on the standard library: one connection, several servers, and an exit code for each failure.

Invariants: a request that may have reached a server is sent again only if that is harmless (`repeatable`); otherwise
the command ends and says that the outcome is unknown. No wait is longer than the timeout. A password goes only to the
server that it is for.
"""

import contextlib
import http.client
import json
import os
import select
import socket
import ssl
import time
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import click

from cli.client.bootstrap import Server, default_cluster_of, is_default_address, servers
from cli.client.login import Login
from cli.local.data_directory import ADMIN
from cli.local.ports import usual_http_port
from cli.terminal.failure import ExitCode, Failure, OutputClosed
from cli.terminal.invocation import Invocation
from cli.terminal.output import check_reader
from kraft.tls.contexts import client_context, public_client_context

DEFAULT_TIMEOUT_S: Final = 30.0
CONNECT_TIMEOUT_S: Final = 5.0
READ_ATTEMPT_S: Final = 5.0
"""How long a node may take to answer a GET before the client tries the next one."""
RETRY_PAUSE_S: Final = 0.1
CLUSTER: Final = "/v3/clusters/-"
_NAME_MISMATCHES: Final = frozenset({62, 64})
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""
_WRONG_TIMES: Final = frozenset({9, 10})
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""
_RETRY_STATUS: Final = frozenset({429, 503})
_EXIT_CODES: Final = {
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

    def __init__(self, status: int, document: Mapping[str, Any], message: str) -> None:
        super().__init__(message, _EXIT_CODES.get(status, ExitCode.FAILURE))
        self.status = status
        self.document = document
        self.error_code = document.get("error_code")
        self.is_in_doubt = False

    @property
    def replicas_hint(self) -> str:
        """What a command with the option -r adds to the message; empty unless the replication factor was refused."""
        return "; -r sets it" if self.document.get("field") == "replication_factor" else ""

    @property
    def outcome_is_unknown(self) -> bool:
        """Whether this attempt or an earlier one may have changed the cluster."""
        return self.is_in_doubt or self.document.get("outcome") == "unknown"


class OutcomeUnknown(Failure):
    """The connection broke after the request was sent, and a retry could repeat the change."""

    def __init__(self, message: str) -> None:
        super().__init__(message, ExitCode.UNAVAILABLE)


class NoAnswer(Failure):
    """A repeatable request got no answer; the cluster may have carried it out."""

    def __init__(self, message: str, *, advice: str = "") -> None:
        super().__init__(message, ExitCode.UNAVAILABLE, advice=advice)


class Request(NamedTuple):
    """One request; `repeatable`: sending it twice is harmless."""

    method: str
    path: str
    body: bytes | bytearray | None
    headers: Mapping[str, str]
    repeatable: bool
    attempt_s: float | None
    wait_s: float


class Answer(NamedTuple):
    """A successful answer."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def document(self) -> Any:
        """The body as JSON; None where it is empty."""
        return json.loads(self.body) if self.body else None


def segment(text: object) -> str:
    """Encode a name as a segment of a path; bytes that are not UTF-8 are kept."""
    return quote(str(text), safe="", errors="surrogateescape")


class HttpClient:
    """Sends requests to the first server that answers, until that one fails."""

    def __init__(self, servers: Sequence[Server], *, timeout_s: float = DEFAULT_TIMEOUT_S) -> None:
        assert servers, "no server to try"
        self.servers = list(servers)
        """In the order in which they are tried."""
        self._contexts: dict[tuple[Path | None, str | None], ssl.SSLContext] = {}
        self.timeout_s = timeout_s
        self.user_agent: str | None = None
        """For the requests of `send`."""
        self._connection: http.client.HTTPConnection | None = None

    @classmethod
    def of(cls, invocation: Invocation) -> "HttpClient":
        """Create the client of the running command, which is closed at the command's end."""
        client = cls(servers(invocation), timeout_s=invocation.timeout_s or DEFAULT_TIMEOUT_S)
        click.get_current_context().call_on_close(client.close)
        return client

    def another(self) -> "HttpClient":
        """Create a client with the same servers for another thread; it is closed at the command's end."""
        client = HttpClient(self.servers, timeout_s=self.timeout_s)
        click.get_current_context().call_on_close(client.close)
        return client

    @property
    def server(self) -> Server:
        """The connected server, or the next one to try."""
        return self.servers[0]

    def empty_text(self, things: str, advice: str = "") -> str:
        """The message for an empty list of topics, groups and so on: a user finds only what an ACL lets it see."""
        login = self.server.access.login
        if login is None or login.user == ADMIN:
            return f"No {things} yet{advice}"
        return f"There are no {things} that {login.user} may see."

    def get(self, path: str) -> Any:
        """GET a JSON document."""
        return self.request("GET", path, repeatable=True).document()

    def get_list(self, path: str) -> list[Any]:
        """GET all pages of a list resource: its `data`."""
        found: list[Any] = []
        following: str | None = path
        while following:
            document = self.get(following)
            found += document["data"]
            following = (document.get("metadata") or {}).get("next")
            if following and "://" in following:
                following = "/" + following.split("://", 1)[1].partition("/")[2]
        return found

    def send(self, method: str, path: str, document: object, *, repeatable: bool = False, **how: Any) -> Any:
        """Send a JSON document and return that of the answer; `how` has further arguments of `request`."""
        body = json.dumps(document).encode()
        headers = {"Content-Type": "application/json"}
        if self.user_agent is not None:
            headers["User-Agent"] = self.user_agent
        return self.request(method, path, body=body, headers=headers, repeatable=repeatable, **how).document()

    def request(
        self,
        method: str,
        path: str,
        *,
        body: bytes | bytearray | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = False,
        retry: bool = True,
        wait_s: float = 0.0,
        attempt_s: float | None = None,
        patient: bool = False,
    ) -> Answer:
        """Send a request; retries it while that is harmless and the timeout allows.

        `retry`: False raises a temporary refusal at once, unless an earlier attempt may have changed the cluster.
        `wait_s`: how long the server may wait (a long poll), on top of the timeout; raises OutputClosed if the reader
        of stdout leaves meanwhile.
        `attempt_s`: how long to wait for an answer before trying the next server, if that is harmless; by default a few
        seconds for a GET with several servers.
        `patient`: retry until the timeout if no server is reachable.
        Raises RequestFailure for a refusal, OutcomeUnknown, and Failure if no server answers.
        """
        if attempt_s is None and method == "GET" and len(self.servers) > 1:
            attempt_s = min(READ_ATTEMPT_S, self.timeout_s / 2) + wait_s
        request = Request(method, path, body, headers or {}, repeatable, attempt_s, wait_s)
        deadline = time.monotonic() + self.timeout_s
        refusal: RequestFailure | None = None
        in_doubt = False
        while True:
            try:
                return self._attempt(request, deadline + wait_s)
            except RequestFailure as failure:
                refusal = failure
                in_doubt = failure.is_in_doubt = in_doubt or failure.outcome_is_unknown
                pause_s = _pause(failure, repeatable=repeatable)
                waits = retry or in_doubt
                if pause_s is None or not waits or time.monotonic() + pause_s >= deadline:
                    raise
                time.sleep(pause_s)
            except (OutcomeUnknown, OutputClosed):
                raise
            except Failure as failure:
                in_doubt = in_doubt or isinstance(failure, NoAnswer)
                may_return = patient and failure.exit_code is ExitCode.UNAVAILABLE
                if not may_return or time.monotonic() + RETRY_PAUSE_S >= deadline:
                    if refusal is None:
                        raise
                    refusal.is_in_doubt = in_doubt
                    raise refusal from None  # more specific than a timeout
                time.sleep(RETRY_PAUSE_S)

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def stop_waiting(self) -> None:
        """Let the server end a long poll, from a signal handler or a thread; an answer on its way still arrives."""
        if (connection := self._connection) is not None and (connected := connection.sock) is not None:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(connected, socket.SHUT_WR)  # that of a TLS socket would end its decryption

    def _attempt(self, request: Request, deadline: float) -> Answer:
        """Send the request to one server after another, until one answers."""
        broken: Exception | None = None
        for _ in range(2 * len(self.servers)):
            try:
                connection = self._connect(deadline)
            except (OSError, http.client.HTTPException) as error:
                failure = self._connect_failure(error)
                raise failure if broken is None else NoAnswer(failure.problem, advice=failure.advice) from None
            login = self.server.access.login
            if login is not None:
                request = request._replace(headers={**request.headers, "Authorization": login.authorization})
            try:
                return _exchange(connection, request, deadline)
            except RequestFailure as refused:
                refused.is_in_doubt = broken is not None
                if refused.status == HTTPStatus.UNAUTHORIZED:
                    if broken is None and login is not None and login.try_with_mark():
                        return self._attempt(request, deadline)
                    refused.message = refused.message.removesuffix(": log in") + _login_hint(login)
                raise
            except (OSError, http.client.HTTPException) as error:
                broken = error
                self.next_server()
                if not request.repeatable or time.monotonic() >= deadline:
                    raise self._answer_failure(error, self.servers[-1], repeatable=request.repeatable) from None
        assert broken is not None, "the loop ran"
        raise self._answer_failure(broken, self.servers[-1], repeatable=request.repeatable)

    def _connect(self, deadline: float) -> http.client.HTTPConnection:
        """The open connection, or a new one to the first server that accepts; raises OSError if none does."""
        if self._connection is not None and not _is_closed_by_peer(self._connection):
            return self._connection
        self.close()
        error: OSError = TimeoutError("timed out")
        for left in range(len(self.servers), 0, -1):  # a server that is cut off must leave time for the others
            timeout_s = max(0.05, min(CONNECT_TIMEOUT_S, (deadline - time.monotonic()) / min(left, 2)))
            connection = self._new_connection(timeout_s)
            try:
                connection.connect()
            except OSError as failed:
                error = error if isinstance(error, ssl.SSLError) else failed  # more specific
                self.servers.append(self.servers.pop(0))
                continue
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._connection = connection
            return connection
        raise error

    def _new_connection(self, timeout_s: float) -> http.client.HTTPConnection:
        host, port, access = self.server.host, self.server.port, self.server.access
        if access.login is not None:
            access.login.read_password()  # may ask the operator, for whom an open connection would not wait
        if self.server.scheme != "https":
            return http.client.HTTPConnection(host, port, timeout=timeout_s)
        authority = access.authority_file, access.authority
        if authority not in self._contexts:
            self._contexts[authority] = trusting_context(*authority)
        return http.client.HTTPSConnection(host, port, timeout=timeout_s, context=self._contexts[authority])

    def next_server(self) -> None:
        """Close the connection and put its server last."""
        self.close()
        self.servers.append(self.servers.pop(0))

    def _connect_failure(self, error: Exception) -> Failure:
        tried = ", ".join(str(server) for server in self.servers)
        if isinstance(error, ssl.SSLCertVerificationError):
            hint = self._port_hint() or _trust_hint(error, is_local=default_cluster_of(self.servers) is not None)
            return Failure(f"the certificate at {tried} is not trusted: {error.verify_message}{hint}")
        reason = "connection refused" if isinstance(error, ConnectionRefusedError) else _reason(error)
        return self._unreachable(f"can't connect to {tried} ({reason})")

    def _answer_failure(self, error: Exception, server: Server, *, repeatable: bool) -> Failure:
        if isinstance(error, http.client.HTTPException) and usual_http_port(server.port) is not None:
            return self._unreachable(f"{server} does not speak HTTP")
        if isinstance(error, http.client.BadStatusLine) and not isinstance(error, http.client.RemoteDisconnected):
            return Failure(f"{server} does not speak HTTP: name an HTTP listener with -b", ExitCode.UNAVAILABLE)
        if repeatable:
            return NoAnswer(f"no answer from {server}: {_reason(error)}{_scheme_hint(error, server)}")
        unknown = f"no answer from {server} to a request that it may have carried out: {_reason(error)}"
        return OutcomeUnknown(f"{unknown}{_scheme_hint(error, server)}")

    def _unreachable(self, problem: str) -> Failure:
        if hint := self._port_hint():
            return Failure(problem + hint, ExitCode.UNAVAILABLE)
        if default_cluster_of(self.servers) is not None or is_default_address(self.servers):
            advice = "Is the cluster up? kraft status; kraft up"
        else:
            advice = "Do the nodes run, and does this machine reach them? kraft doctor"
        return Failure(problem, ExitCode.UNAVAILABLE, advice=advice)

    def _port_hint(self) -> str:
        for server in self.servers:
            if (port := usual_http_port(server.port)) is not None:
                meant = server._replace(port=port)
                return f"; {server.port} is a port for Kafka's protocol or other nodes, kraft speaks HTTP: -b {meant}"
        return ""


def trusting_context(authority_file: Path | None, authority: str | None) -> ssl.SSLContext:
    if not (authority_file or authority):
        return public_client_context()
    context = client_context()
    try:
        context.load_verify_locations(cafile=authority_file, cadata=authority)
    except (OSError, ValueError) as error:  # an SSLError is an OSError
        reason = "holds no certificate in PEM" if isinstance(error, ssl.SSLError | ValueError) else error.strerror
        raise Failure(f"the authority to trust ({authority_file or 'in --command-config'}): {reason}") from None
    return context


def _trust_hint(error: ssl.SSLCertVerificationError, *, is_local: bool) -> str:
    """How to trust a private authority: OpenSSL reads SSL_CERT_FILE, and ignores a missing file."""
    if error.verify_code in _NAME_MISMATCHES:
        return ""
    if error.verify_code in _WRONG_TIMES:
        return f"; renew it{' (kraft up does)' if is_local else ''}, or correct this machine's clock"
    given = os.environ.get("SSL_CERT_FILE")
    if not given:
        return "; for a private authority set SSL_CERT_FILE=ca.pem"
    return f"; SSL_CERT_FILE={given} {'does not help' if Path(given).is_file() else 'is not a file'}"


def _login_hint(login: Login | None) -> str:
    if login is None:
        return "; log in with --user NAME"
    source = f" ({login.password_file})" if login.password_file is not None else ""
    return f"; check the password of {login.user}{source}"


def _scheme_hint(error: Exception, server: Server) -> str:
    """Suggest HTTPS if the server closed the connection, as an HTTPS listener does on plain HTTP."""
    hung_up = isinstance(error, ConnectionResetError)  # RemoteDisconnected is one too
    return f"; if that is an HTTPS listener: -b {server._replace(scheme='https')}" if hung_up else ""


def _exchange(connection: http.client.HTTPConnection, request: Request, deadline: float) -> Answer:
    """Send the request and return the answer; raises RequestFailure for a refusal."""
    if request.attempt_s is not None:
        deadline = min(deadline, time.monotonic() + request.attempt_s)
    connection.sock.settimeout(max(0.05, deadline - time.monotonic()))
    headers = {"Accept": "application/json", **request.headers}
    connection.request(request.method, request.path, body=request.body, headers=headers)
    if request.wait_s:
        check_reader(socket=connection.sock, timeout_s=max(0.0, deadline - time.monotonic()))
        connection.sock.settimeout(max(0.05, deadline - time.monotonic()))
    response = connection.getresponse()
    received = response.read()
    if response.status >= 400:
        raise _refusal(response.status, dict(response.headers), received)
    return Answer(response.status, dict(response.headers), received)


def _pause(failure: RequestFailure, *, repeatable: bool) -> float | None:
    """How long to wait before a retry; None if that would not help or could do harm."""
    if failure.status not in _RETRY_STATUS or (failure.outcome_is_unknown and not repeatable):
        return None
    if failure.status == 429:
        return float(failure.document.get("retry_after_s") or 1.0)
    return RETRY_PAUSE_S


def _is_closed_by_peer(connection: http.client.HTTPConnection) -> bool:
    """Whether the server has closed this idle connection, which is readable then."""
    if connection.sock is None:
        return True
    return bool(select.select([connection.sock], [], [], 0)[0])


def _refusal(status: int, headers: Mapping[str, str], body: bytes) -> RequestFailure:
    try:
        document: Any = json.loads(body)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        document = {}
    if status == 429 and headers.get("Retry-After", "").isdecimal():
        document.setdefault("retry_after_s", int(headers["Retry-After"]))
    text = document.get("message") or f"the server answered {status} {http.client.responses.get(status, '')}".rstrip()
    return RequestFailure(status, document, str(text))


def _reason(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, http.client.RemoteDisconnected):
        return "it closed the connection"
    if isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER":
        return "no HTTPS there: try http://"
    return getattr(error, "strerror", None) or str(error) or type(error).__name__
