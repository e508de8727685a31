"""Logs why TLS handshakes were refused, and sends the client the TLS alert with the reason.

Each reason is logged at most once a minute for a link, with the number of times that were left out. Peers that do not
speak TLS or just hang up, such as port scanners and health checks, are not logged.
"""

import ssl
import time
from collections import Counter
from typing import Final

import structlog

REPEATED_AFTER_S: Final = 60.0
NO_CERTIFICATE: Final = "PEER_DID_NOT_RETURN_A_CERTIFICATE"
NOTHING_IN_COMMON: Final = frozenset({"UNSUPPORTED_PROTOCOL", "NO_SHARED_CIPHER", "NO_SHARED_SIGNATURE_ALGORITHMS"})

_log = structlog.get_logger("kraft.tls")


class RefusedHandshakes:
    """Logs the refused handshakes of one link, which is a listener or this node's connections to one kind of server."""

    def __init__(self, link: str) -> None:
        self._link = link
        self._logged_s: dict[str, float] = {}
        self._left_out = Counter[str]()
        self._connection_type = type("WatchedConnection", (_Connection,), {"refusals": self})

    def watch(self, context: ssl.SSLContext) -> ssl.SSLContext:
        """Make the connections of this context report their failed handshakes to `note`, and return the context."""
        context.sslobject_class = self._connection_type
        return context

    def note(self, error: ssl.SSLError) -> bool:
        """Return whether the error means that this side has refused the handshake. If so, log or count the reason."""
        if isinstance(error, ssl.SSLCertVerificationError):
            event = "certificate refused"
            reason = error.verify_message
        elif error.reason == NO_CERTIFICATE or error.reason in NOTHING_IN_COMMON:
            event = "TLS handshake refused"
            reason = error.reason.lower().replace("_", " ")
        else:
            return False
        now_s = time.monotonic()
        if reason in self._logged_s and now_s < self._logged_s[reason] + REPEATED_AFTER_S:
            self._left_out[reason] += 1
        else:
            self._logged_s[reason] = now_s
            _log.warning(event, link=self._link, reason=reason, repeated=self._left_out.pop(reason, 0))
        return True


class _Connection(ssl.SSLObject):
    refusals: RefusedHandshakes
    _refusal: ssl.SSLError | None = None

    def do_handshake(self) -> None:
        """Continue the handshake, and log it if this side refuses the peer.

        A server raises its refusal only at the next call, so that no reset overtakes OpenSSL's alert. The
        client then knows the reason and hangs up. Without a reason, Kafka's clients would try again without end.
        """
        if self._refusal is not None:
            raise self._refusal
        try:
            super().do_handshake()
        except ssl.SSLWantReadError:
            raise
        except ssl.SSLError as error:
            if not (self.refusals.note(error) and self.server_side):
                raise
            self._refusal = ssl.SSLError(*error.args)
            raise ssl.SSLWantReadError from None
