"""The settings that a connection needs in order to authenticate a client of a Kafka listener."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum


class SaslMechanism(StrEnum):
    PLAIN = "PLAIN"
    SCRAM_SHA_256 = "SCRAM-SHA-256"
    SCRAM_SHA_512 = "SCRAM-SHA-512"
    OAUTHBEARER = "OAUTHBEARER"


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerSecurity:
    mechanisms: tuple[SaslMechanism, ...] = ()
    """The mechanisms by which clients must log in (`sasl.enabled.mechanisms`); empty if the listener has no SASL."""
    reauthentication_ms: int = 0
    """A client must log in again after this time (`connections.max.reauth.ms`). 0 means never."""
    reauthentication_ms_by_mechanism: Mapping[SaslMechanism, int] = field(default_factory=dict)
    failure_delay_ms: int = 100
    """How long the answer to a failed login is delayed (`connection.failed.authentication.delay.ms`)."""
    login_bytes_max: int = 512 * 1024
    """The largest request that a client may send before it has logged in (`sasl.server.max.receive.size`)."""
    principal_of_certificate: Callable[[bytes], str] | None = None
    """Returns the principal for a client's DER-encoded certificate. If it is None, clients need no certificate, and are
    anonymous unless they log in with SASL."""

    def session_ms_max(self, mechanism: SaslMechanism) -> int:
        """Return how long a login by this mechanism is valid before the client must log in again. 0 means for ever."""
        return self.reauthentication_ms_by_mechanism.get(mechanism, self.reauthentication_ms)


OPEN = ListenerSecurity()
"""The settings of a listener without authentication, whose clients are all anonymous."""
