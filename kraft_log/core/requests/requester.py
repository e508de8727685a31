"""Sends a request to one node after another, as `protocol/retries.py` decides, and where `cluster_check.py` allows.

It logs each attempt at DEBUG, and each lost or regained server at INFO. Invariant: the log has no header, query or
body, and no node's message, because these may have a secret or a record's content.

Invariant (N2): unless the user has chosen plain text, a secret goes over plain HTTP only to where a node has responded.
"""

from __future__ import annotations

import logging
import math
import sys
from http import HTTPStatus
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, Protocol, TypeVar, cast

from kraft_log._clock import monotonic
from kraft_log.core.access.addresses import PUBLIC_PORT
from kraft_log.core.links.sizes import FAR_S
from kraft_log.core.protocol.calls import JSON
from kraft_log.core.protocol.foreign_answers import (
    is_own_answer,
    is_proxy_failure,
    is_success,
    is_throttled,
    node_error,
    summary,
)
from kraft_log.core.protocol.retries import (
    ABOVE_QUOTA,
    PAUSE_S,
    WAIT_S_MIN,
    Attempts,
    Next,
    NoAnswerError,
    NotANodeError,
    ProxyFailureError,
)
from kraft_log.core.protocol.routes import Routes
from kraft_log.core.requests.cluster_check import HEADER, NO_CLUSTER, UNKNOWN, QuestionThrottledError, is_misdirected
from kraft_log.core.requests.first_contact import Race, may_race
from kraft_log.core.runtimes.runtime import Address, Attempt, jitter_s
from kraft_log.core.vitals import note_cluster
from kraft_log.errors import KraftError, OutcomeUnknown, Refused

if TYPE_CHECKING:
    import ssl
    from collections.abc import Awaitable, Callable, Sequence

    from kraft_log.core.access.passwords import Password
    from kraft_log.core.access.secret import Secret
    from kraft_log.core.protocol.calls import Answer, Call, Options, RefusalPause, T, TokenKeeper
    from kraft_log.core.requests.cluster_check import ClusterCheck
    from kraft_log.core.runtimes.runtime import Runtime, SentRequest

AVOIDED_S: Final = 30.0
"""For how long a node that has failed to answer is not asked first, even if it leads the partition."""
LAST_ATTEMPTS_S: Final = 0.5
"""In this last part of its timeout, a client no longer takes a 404 or an untrusted certificate for a proxy's start."""
SMALL_WRITES_S: Final = 60.0
"""For how long bulk writes stay small after a sign that large ones would be sent in vain."""
_LOOPBACK_PREFIXES: Final = ("127.", "::1", "::ffff:127.")

_log: Final = logging.getLogger("kraft_log")

S = TypeVar("S", bound=Address)
S_contra = TypeVar("S_contra", bound=Address, contravariant=True)


class Credentials(Protocol[S_contra]):
    """Provides the client's login and its TLS context for each server."""

    async def authorization(self, server: S_contra, keeper: TokenKeeper | None, /) -> Secret | None:
        """Return the value of the header `Authorization` for this server, or None to send no login."""

    def password_for(self, server: S_contra, /) -> Password | None:
        """Return the password in that header, if it has one."""

    def tls_context(self, server: S_contra) -> ssl.SSLContext:
        """Return the TLS context for connecting to this HTTPS listener."""


class EarlyAttempt(NamedTuple, Generic[S]):
    """The first attempt of a read, which was sent before its caller needs the answer."""

    call: Call[Any]
    server: S
    cluster_identity: str
    sent: SentRequest


class Requester(Generic[S]):
    """Sends requests to the first of `servers`, and moves on to the next when that fails. Any thread may call it."""

    def __init__(
        self,
        runtime: Runtime,
        servers: Sequence[S],
        credentials: Credentials[S],
        timeout_s: float,
        cluster: ClusterCheck[S],
    ) -> None:
        assert servers, "no server to try"
        self.runtime = runtime
        self.servers = list(servers)
        """The servers in the order in which they are tried. The list is only ever replaced, so it needs no lock."""
        self.timeout_s = timeout_s
        self.user_agent: str | None = None
        self.warn: Callable[[str], None] = _log.warning
        self.new_refusal_pause: Callable[[], RefusalPause] | None = None
        self.has_connected = False
        self.opening_read: Call[Any] | None = None
        """The read that races in place of a first call that may not. A session needs none, as it begins with a read."""
        self.cluster = cluster
        self._changes_count = 0
        self._quickest_s = math.inf
        self._small_writes_until_s = -math.inf
        self._loopback_until_s = -math.inf
        self._credentials = credentials
        self._silent_s: dict[tuple[str, int], float] = {}
        self._lost_s: dict[str, float] = {}
        """The servers that have not answered since they failed, each with the time of its first failure."""
        self._unrouted_s: dict[str, float] = {}
        """Since when each address that used to work has given only a proxy's 404 or an untrusted certificate."""

    @property
    def is_far(self) -> bool:
        """Whether even the quickest response so far has taken so long that round trips are worth saving."""
        return FAR_S < self._quickest_s < math.inf

    @property
    def needs_small_writes(self) -> bool:
        """Whether an attempt has lately lost its response, got a 429, or gone through a tunnel.

        A far cluster at a loopback address is behind a tunnel. That takes megabytes at once, and their time in it looks
        like silence.
        """
        now_s = monotonic()
        return now_s < self._small_writes_until_s or (self.is_far and now_s < self._loopback_until_s)

    async def request(
        self, call: Call[Any], options: Options, preferred: S | None = None, early: EarlyAttempt[S] | None = None
    ) -> Answer:
        """Send a call until it has a successful answer, or raise KraftError. The server `preferred` is asked first.

        `early` is the result of `send_early`. It takes the place of the first attempt if it has sent the same call.
        """
        self._drop_former_cluster()
        count = len(self.servers)
        attempts = Attempts(call, options, servers_count=count, timeout_s=self.timeout_s, now_s=monotonic())
        server = preferred or self.servers[0]
        is_given_up = options.get("_is_given_up")
        refusal_pause = self.new_refusal_pause() if self.new_refusal_pause and options.get("retry", True) else None
        while is_given_up is None or not is_given_up():
            began_s = monotonic()
            try:
                answer = None
                if not self.has_connected and early is None:
                    server, answer = await self._make_contact(server, call, options, attempts)
                server = await self._find_port(server, attempts) if server.guesses_port else server
                if early is not None and early.call == call:
                    server = early.server
                    first, early = early, None
                    answer = await self._receive_early(first, attempts)
                numbered = call if call.number is None else call._replace(target=call.number(call.target))
                answer = answer or await self._exchange(server, numbered, options, attempts)
            except NoAnswerError as silence:
                server = self.cluster.with_known_port(server)  # a race may have found the port
                following = self._on_silence(server, silence, attempts)
            except QuestionThrottledError as throttled:
                following = attempts.on_refusal(throttled.answer, monotonic(), jitter_s())
            else:
                if is_success(call, answer):
                    self.has_connected = True
                    note_cluster()
                    return answer
                passes_in_s = self._passes_in_s(server, answer, began_s, refusal_pause)
                following = attempts.on_refusal(answer, monotonic(), jitter_s(), passes_in_s)
            if following.changes_node:
                self.put_last(server)
                server = self.servers[0]
                if options.get("_is_turn"):
                    await self.runtime.sleep(PAUSE_S)
                    raise attempts.postponed()
            if following.pause_s:
                await self.runtime.sleep(following.pause_s)
        raise OutcomeUnknown("the caller has given the request up")

    async def _make_contact(
        self, first: S, call: Call[Any], options: Options, attempts: Attempts
    ) -> tuple[S, Answer | None]:
        """Return the server for a first call, and its answer if the call itself has raced. Raises NoAnswerError."""
        if rivals := self._rivals(first, call):
            return await self._race([first, *rivals], call, options, attempts)
        if self.opening_read is None or not (rivals := self._rivals(first, self.opening_read)):
            return first, None
        try:
            winner, _ = await self._race([first, *rivals], self.opening_read, {}, attempts)
        except NoAnswerError as silence:
            silence.is_sent = False  # the caller's request has not left
            raise
        return winner, None

    def _rivals(self, first: S, call: Call[Any]) -> list[S]:
        """Return the servers to ask too if `first` is silent. Only given addresses may decide on the cluster (N1)."""
        if (
            not may_race(call)
            or self.cluster.has_worked(first)
            or not self.cluster.is_given(first)
            or sys.is_finalizing()
        ):
            return []
        return [
            server
            for server in self.servers
            if server != first and self.cluster.is_given(server) and not self.was_silent_lately(server)
        ]

    async def _race(
        self, servers: list[S], call: Call[Any], options: Options, attempts: Attempts
    ) -> tuple[S, Answer | None]:
        """Make the first contact, and stay with the server that wins. Without an answer, `_exchange` must decide."""

        async def send(attempt: Attempt) -> tuple[S, Answer]:
            server = cast("S", attempt.server)
            try:
                if server.guesses_port:
                    server = await self._find_port(server, attempts)
                return server, await self._send(attempt._replace(server=server))
            except NoAnswerError:
                self._silent_s[server.host, server.port] = monotonic()
                raise

        race = Race(self.runtime, send, self.warn)
        cluster = self.cluster
        winner, answer = await race.run(
            servers, lambda server: self._attempt(server, call, options, attempts, cluster.identity)
        )
        for overtaken in takewhile(lambda server: server != winner, map(cluster.with_known_port, servers)):
            self.put_last(overtaken)
        cluster.note_answer(winner, answer)
        # Another thread's race may have chosen another cluster meanwhile.
        return winner, None if is_misdirected(answer) or cluster.contradicts(answer) else answer

    def _passes_in_s(self, server: S, refusal: Answer, began_s: float, pause: RefusalPause | None) -> float | None:
        """Return the pause before a retry that the status alone does not call for, or else None."""
        password = self._credentials.password_for(server) if refusal.status == HTTPStatus.UNAUTHORIZED else None
        if password is not None and password.is_new_at(began_s):
            return PAUSE_S
        return None if pause is None else pause(refusal)

    def _drop_former_cluster(self) -> None:
        """If the client has followed to another cluster, drop the addresses that it has learned from the former one."""
        if self._changes_count != self.cluster.changes_count:
            self._changes_count = self.cluster.changes_count
            self.servers = list(filter(self.cluster.knows, self.servers)) or self.servers

    def _on_silence(self, server: S, silence: NoAnswerError, attempts: Attempts) -> Next:
        """Note that a server has given no answer, and return how to go on. Raises KraftError."""
        self._silent_s[server.host, server.port] = now_s = monotonic()
        if silence.is_sent:
            self._small_writes_until_s = now_s + SMALL_WRITES_S
        if str(server) not in self._lost_s:
            self._lost_s[str(server)] = now_s
            _log.info("%s does not respond: %s", server, _logged_reason(silence))
        try:
            return attempts.on_silence(silence, now_s, has_connected=self.has_connected)
        except KraftError:
            self.put_last(server)
            raise

    async def _find_port(self, server: S, attempts: Attempts) -> S:
        """Return `https://NAME` with the port that answers, and keep that port. Raises NoAnswerError."""
        if self.cluster.with_known_port(server).guesses_port:
            self.cluster.keep_port(server, await self._answering_port(server, attempts))
        self.servers = list(map(self.cluster.with_known_port, self.servers))
        return self.cluster.with_known_port(server)

    async def _answering_port(self, server: S, attempts: Attempts) -> int:
        """Return the usual port if it takes a connection, or else the public port if a node answers there.

        The public port often belongs to another service, which must not get the login. So the question has none.
        """
        # A firewall may drop the connection to the usual port, which must leave time for the other port.
        limit_s = attempts.connect_s(monotonic())
        tls = self._credentials.tls_context(server)
        question = Attempt(server, tls, Routes().list_clusters(), {HEADER: NO_CLUSTER}, limit_s / 2, limit_s)
        try:
            await self._send(question)
        except NoAnswerError as silence:
            if silence.is_final:
                raise
            if silence.is_sent:
                return server.port
            usual_reason = silence.reason
        else:
            return server.port
        try:
            answer = await self._send(question._replace(server=server._replace(port=PUBLIC_PORT, guesses_port=False)))
        except NoAnswerError as silence:
            silence.reason = f"{usual_reason}; at port {PUBLIC_PORT}: {silence.reason}"
            # The caller's request has not left, and a node may still start at the usual port.
            silence.server = server
            silence.is_sent = False
            silence.is_final = False
            raise
        if is_throttled(answer):
            raise QuestionThrottledError(answer)
        if not is_misdirected(answer):
            reason = f"{usual_reason}; port {PUBLIC_PORT} responded with {summary(answer)}, and not as a Kraft node"
            raise NoAnswerError(server, f"{reason}: write :{PUBLIC_PORT} if it leads to one", is_sent=False)
        return PUBLIC_PORT

    async def send_early(
        self, call: Call[Any], options: Options, preferred: S | None = None, *, may_connect: bool = False
    ) -> EarlyAttempt[S] | None:
        """Send a read that a later `request` will make, or return None if that needs a wait. It raises no error.

        The caller must cancel the attempt in the end, whether or not `request` has used it.
        """
        assert not call.is_write
        server = preferred or self.servers[0]
        identity = self.cluster.identity
        if server.guesses_port or not self.cluster.admits_at_once(server, last_silence_s=self.last_silence_s(server)):
            return None
        if self._may_be_tls_port(server):
            return None
        attempts = Attempts(call, options, servers_count=len(self.servers), timeout_s=self.timeout_s, now_s=monotonic())
        try:
            attempt = await self._attempt(server, call, {}, attempts, identity)
        except Exception:  # noqa: BLE001 - of the application's token function, which `request` calls again
            return None
        sent = self.runtime.send_early(attempt, may_connect=may_connect and not self.was_silent_lately(server))
        return None if sent is None else EarlyAttempt(call, server, identity, sent)

    async def _receive_early(self, early: EarlyAttempt[S], attempts: Attempts) -> Answer | None:
        """Return the answer if it is a success or a 429, or else None. Raises NoAnswerError if the node is silent now.

        Another failure does not count as an attempt, because it may be long over when the application asks for it.
        """
        began_s = monotonic()
        try:
            answer = await early.sent.receive(attempts.answer_s(began_s))
        except NoAnswerError as silence:
            _log_attempt(early.server, early.call, silence, began_s)
            raise
        _log_attempt(early.server, early.call, answer, began_s)
        if answer is not None and answer.status == ABOVE_QUOTA:
            return answer
        if answer is None or not is_success(early.call, answer) or early.cluster_identity != self.cluster.identity:
            return None
        self.cluster.note_answer(early.server, answer)
        return answer

    async def ask(self, call: Call[T], options: Options) -> T:
        """Send a call as `request` does, and return the answer's parsed body, with all pages of a list."""
        return await read_answer(lambda page: self.request(page, options), call, options)

    def was_silent_lately(self, server: S) -> bool:
        """Whether an attempt at this server has ended without an answer within the last `AVOIDED_S`."""
        return monotonic() < self.last_silence_s(server) + AVOIDED_S

    def last_silence_s(self, server: S) -> float:
        """Return the monotonic time at which an attempt at this server last got no answer, or minus infinity."""
        return self._silent_s.get((server.host, server.port), -math.inf)

    def put_last(self, server: S) -> None:
        """Try the other servers before this one."""
        servers = self.servers
        if server in servers:
            self.servers = [*(other for other in servers if other != server), server]

    async def _exchange(self, server: S, call: Call[Any], options: Options, attempts: Attempts) -> Answer:
        """Send the call to this server if it leads to the client's cluster (N1). Raises NoAnswerError."""

        async def ask(server: S, timeout_s: float) -> Answer:
            question = await self._attempt(server, Routes().list_clusters(), {}, attempts, UNKNOWN)
            try:
                answer = await self._send(question._replace(connect_s=timeout_s, answer_s=timeout_s))
            except NoAnswerError as silence:
                silence.is_sent = False  # the caller's request has not left
                raise
            if is_throttled(answer):
                raise QuestionThrottledError(answer)
            return answer

        cluster = self.cluster
        timeout_s = attempts.connect_s(monotonic())
        await cluster.admit(server, ask, timeout_s=timeout_s, last_silence_s=self.last_silence_s(server))
        # A second try goes to the cluster that the client has followed to.
        for _ in range(2):
            expected = cluster.identity
            if not cluster.knows(server):  # another thread has just followed
                break
            answer = await self._send(await self._attempt(server, call, options, attempts, expected))
            if not is_misdirected(answer):
                cluster.note_answer(server, answer)
                if self._lost_s and (lost_s := self._lost_s.pop(str(server), None)) is not None:
                    _log.info("%s responds again after %.1f s", server, monotonic() - lost_s)
                return answer
            await cluster.on_misdirected(server, ask, timeout_s=timeout_s, expected=expected)
        raise cluster.not_a_node(server)

    async def _send(self, attempt: Attempt) -> Answer:
        """Make one attempt and return its answer. Raises NoAnswerError, also if a proxy reports a failure (P1)."""
        server = cast("S", attempt.server)
        if self._may_be_tls_port(server) and _has_secret(attempt):
            attempt = await self._check_plain_http(attempt)
        began_s = monotonic()
        runtime = attempt.runtime or self.runtime
        try:
            answer = await (attempt.exchange(runtime, attempt) if attempt.exchange else runtime.exchange(attempt))
        except NoAnswerError as silence:
            _log_attempt(server, attempt.call, silence, began_s)
            if not silence.is_final:
                self._unrouted_s.pop(str(server), None)
            elif self._may_be_starting(server):
                silence.is_final = False
                silence.reason = f"its certificate is not trusted: {silence.reason}"
            raise
        _log_attempt(server, attempt.call, answer, began_s)
        if answer.status != HTTPStatus.NOT_FOUND or node_error(answer) is not None:
            self._unrouted_s.pop(str(server), None)
        elif self._may_be_starting(server):
            raise ProxyFailureError(server, answer)
        if is_proxy_failure(answer):
            raise ProxyFailureError(server, answer)
        if answer.status == HTTPStatus.UNAUTHORIZED and _has_secret(attempt):
            self._read_password_again(server)
        self._note_link(answer, began_s)
        if not self.cluster.has_worked(server) and is_own_answer(attempt.call, answer):
            self.cluster.mark_working(server)
        return answer

    def _read_password_again(self, server: S) -> None:
        if (password := self._credentials.password_for(server)) is not None:
            password.read_again()

    def _note_link(self, answer: Answer, began_s: float) -> None:
        """Update `needs_small_writes` and `is_far` with the response to an attempt."""
        if answer.status == ABOVE_QUOTA:
            self._small_writes_until_s = monotonic() + SMALL_WRITES_S
        if answer.peer.startswith(_LOOPBACK_PREFIXES):
            self._loopback_until_s = monotonic() + SMALL_WRITES_S
        if answer.status == HTTPStatus.OK:  # an error may come from a nearer proxy, or before the request's end
            self._quickest_s = min(self._quickest_s, monotonic() - began_s)

    def _may_be_starting(self, server: S) -> bool:
        """Note a foreign 404 or an untrusted certificate, and return whether a proxy's restart may explain it.

        Traefik listens before it has loaded its routes and certificates. The time is counted here and not for each
        request, because consumers and workers spend their timeout on many short requests.
        """
        if not self.cluster.has_worked(server):
            return False
        now_s = monotonic()
        limit_s = self.timeout_s - min(LAST_ATTEMPTS_S, self.timeout_s / 2)
        return now_s < self._unrouted_s.setdefault(str(server), now_s) + limit_s

    def _may_be_tls_port(self, server: S) -> bool:
        """Whether plain HTTP is only a guess for this address, which no node's response has confirmed yet."""
        return server.scheme == "http" and not server.chooses_plaintext and not self.cluster.has_worked(server)

    async def _check_plain_http(self, attempt: Attempt) -> Attempt:
        """Raise NoAnswerError unless a node responds to a request without secrets. Return the attempt with less time.

        The TLS port of a proxy answers plain HTTP too, with an error page or a redirect.
        """
        server = attempt.server
        began_s = monotonic()
        limit_s = min(attempt.connect_s, attempt.answer_s)
        question = Attempt(server, None, Routes().list_clusters(), {HEADER: NO_CLUSTER}, attempt.connect_s, limit_s)
        try:
            answer = await self._send(question)
        except NoAnswerError as silence:
            if silence.is_sent and not silence.has_timed_out and not isinstance(silence, ProxyFailureError):
                silence.reason += f"; if that is an HTTPS listener, write https://{server}"
            silence.is_sent = False  # the caller's request has not left
            raise
        if not is_own_answer(question.call, answer):
            reason = f"it responded with {summary(answer)}, and not as a Kraft node, so it got no password or token"
            advice = f"write https://{server} for TLS, or http://{server} to send them unencrypted"
            is_final = not self.has_connected and answer.status != ABOVE_QUOTA
            raise NotANodeError(server, f"{reason}: {advice}", is_sent=False, is_final=is_final)
        return attempt._replace(answer_s=max(WAIT_S_MIN, attempt.answer_s - (monotonic() - began_s)))

    async def _attempt(
        self, server: S, call: Call[Any], options: Options, attempts: Attempts, expected: str
    ) -> Attempt:
        headers = {"Accept": call.accept, HEADER: expected}
        if call.body is not None:
            headers["Content-Type"] = call.content_type
        if self.user_agent is not None:
            headers["User-Agent"] = self.user_agent
        try:
            authorization = await self._credentials.authorization(server, attempts.token_keeper)
        except Exception as error:
            if not attempts.is_in_doubt:
                raise
            # The application's token function has raised. Its error must not hide that an earlier attempt may have been
            # carried out.
            raise NoAnswerError(
                server, f"getting the credentials raised {type(error).__name__}", is_sent=False
            ) from error
        if authorization is not None:
            headers["Authorization"] = authorization
        headers.update(options.get("headers", {}))
        tls = self._credentials.tls_context(server) if server.scheme == "https" else None
        now_s = monotonic()
        runtime = options.get("_long_polls") if call.wait_s else None
        limits_s = attempts.connect_s(now_s), attempts.answer_s(now_s)
        total_s = attempts.total_s(now_s)
        exchange = options.get("_exchange")
        is_given_up = options.get("_is_given_up")
        return Attempt(server, tls, call, headers, *limits_s, runtime, total_s, exchange, is_given_up=is_given_up)


def _has_secret(attempt: Attempt) -> bool:
    """Whether the request has a login, or sets the password of a user."""
    sets_password = attempt.call.body is not None and "/users" in attempt.call.target
    return sets_password or any(name.lower() == "authorization" for name in attempt.headers)


def _log_attempt(server: Address, call: Call[Any], result: Answer | NoAnswerError | None, began_s: float) -> None:
    if not _log.isEnabledFor(logging.DEBUG):
        return
    if result is None or isinstance(result, NoAnswerError):
        outcome = "no response" if result is None else _logged_reason(result)
    elif result.status >= 400 and (error := node_error(result)) is not None:
        outcome = f"{result.status} with error_code {error['error_code']}"
    else:
        outcome = str(result.status)
    path = call.target.partition("?")[0]
    milliseconds = (monotonic() - began_s) * 1000
    _log.debug("%s %s%s -> %s after %.0f ms", call.method, server, path, outcome, milliseconds)


def _logged_reason(silence: NoAnswerError) -> str:
    """Return why no answer came, without the words of a proxy's page, which may quote the request."""
    return f"a proxy responded with {silence.status}" if isinstance(silence, ProxyFailureError) else silence.reason


async def read_answer(request: Callable[[Call[T]], Awaitable[Answer]], call: Call[T], options: Options) -> T:
    """Send a call with `request`, and return the answer's body: parsed if the call accepts JSON, otherwise as bytes.

    If the answer is a list with further pages, they are fetched and joined, unless the option `first_page` is set.
    """
    answer = await request(call)
    result: Any = _document(answer) if call.accept.endswith(("/json", "+json")) else answer.body
    while not options.get("first_page") and (target := _next_page(call, result)):
        page = _document(await request(call._replace(target=target)))
        result["data"] += page["data"]
        result["metadata"]["next"] = page["metadata"]["next"]
        # The whole list lacks whatever any of its pages lacks.
        if "unanswered" in page:
            result["unanswered"] = list(dict.fromkeys([*result.get("unanswered", ()), *page["unanswered"]]))
        if "is_complete" in page:
            result["is_complete"] &= page["is_complete"]
    typed: T = result
    return typed


def _document(answer: Answer) -> Any:
    try:
        return answer.document()
    except ValueError:
        kind = answer.headers.get("content-type", "no type")
        raise Refused(f"the response is {kind}, not {JSON}: is this the HTTP listener of a node?") from None


def _next_page(call: Call[Any], document: object) -> str | None:
    """Return the path and query of a list's next page, or None if there is no next page.

    Only the link's query is used. So the login goes only to servers that the client knows, and it does not matter
    whether a proxy has told the node of its path prefix.
    """
    if not isinstance(document, dict) or "data" not in document:
        return None
    link: str | None = (document.get("metadata") or {}).get("next")
    return f"{call.target.partition('?')[0]}?{link.partition('?')[2]}" if link else None
