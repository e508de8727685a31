"""Asks a node on this machine whether it is ready, and when its certificate ends."""

import socket
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from cli.local.data_directory import HOST, LocalNode

if TYPE_CHECKING:
    import ssl
    from pathlib import Path

    from kraft_log import api_types

TIMEOUT_S: Final = 1.0


class Readiness(NamedTuple):
    """The result of asking a node whether it is ready.

    `answers` is False if the node's HTTP port does not answer. `reasons` say why the node is not ready.
    """

    answers: bool
    ready: bool
    reasons: tuple[str, ...] = ()
    needs_recovery: bool = False


def ask(node: LocalNode, timeout_s: float = TIMEOUT_S) -> Readiness:
    """Ask the node once whether it is ready. The request has no login, because the first user may not exist yet."""
    # These are slow to import, and `kraft up` starts its nodes first.
    from http.client import HTTPException  # noqa: PLC0415 - see above

    from kraft_log.core.access.addresses import Server  # noqa: PLC0415 - see above
    from kraft_log.core.protocol.retries import NoAnswerError  # noqa: PLC0415 - see above
    from kraft_log.core.requests.session import CALLS  # noqa: PLC0415 - see above
    from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run  # noqa: PLC0415 - see above
    from kraft_log.core.runtimes.runtime import Attempt  # noqa: PLC0415 - see above

    runtime = BlockingRuntime()
    server = Server(node.http_scheme, HOST, node.http_port)
    try:
        tls = None if node.trusted_file is None else _context(node.trusted_file)
        answer = run(runtime.exchange(Attempt(server, tls, CALLS.get_readiness(), {}, timeout_s, timeout_s)))
    except (NoAnswerError, OSError) as silence:
        if isinstance(silence, NoAnswerError) and silence.is_final:
            return Readiness(answers=True, ready=False, reasons=(f"its certificate is refused: {silence.reason}",))
        if isinstance(silence.__cause__, HTTPException):
            return Readiness(answers=True, ready=False, reasons=("its HTTP port is used by something else",))
        return Readiness(answers=False, ready=False, reasons=("its HTTP port does not respond yet",))
    finally:
        runtime.release()
    if node.first_user_file.exists() or node.formation_users_file.exists():
        return Readiness(answers=True, ready=False, reasons=("its first user is being created",))
    try:
        document: api_types.Readiness = answer.document()
        reasons = tuple(map(str, document["reasons"]))
    except (ValueError, LookupError, TypeError):  # an answer of another program
        return Readiness(answers=True, ready=answer.status == 200)
    return Readiness(
        answers=True, ready=answer.status == 200, reasons=reasons, needs_recovery=document.get("needs_recovery", False)
    )


def certificate_end_s(node: LocalNode) -> float | None:
    """Return when the certificate of a running node expires, in seconds since 1970. None if it shows no valid one."""
    if node.trusted_file is None:
        return None
    import ssl  # noqa: PLC0415 - slow to import

    try:
        with (
            socket.create_connection((HOST, node.http_port), timeout=TIMEOUT_S) as connection,
            _context(node.trusted_file).wrap_socket(connection, server_hostname=HOST) as encrypted,
        ):
            return ssl.cert_time_to_seconds(str((encrypted.getpeercert() or {})["notAfter"]))
    except OSError:
        return None


@cache
def _context(trusted_file: "Path") -> "ssl.SSLContext":
    from runtime.tls.contexts import client_context  # noqa: PLC0415 - as above

    context = client_context()
    context.load_verify_locations(trusted_file)
    return context
