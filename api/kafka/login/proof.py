"""The types that all SASL mechanisms share: the interface of an exchange, its result, and its error."""

from typing import Final, NamedTuple, Protocol

from metadata.access.access_state import AccessState
from metadata.access.credentials import ScramCredential, ScramMechanism

FAILED: Final = "wrong user name or password"
"""The message for a wrong password. An unknown user gets the same message, so that it does not reveal who exists."""


class LoginError(Exception):
    """Raised when a login fails. The message is sent to the client, and `user` is meant for the audit log."""

    def __init__(self, message: str, user: str = "") -> None:
        super().__init__(f"Authentication failed: {message}")
        self.user = user


class CheckedCredential(NamedTuple):
    """The stored credential against which a client's password was checked at its login."""

    user: str
    mechanism: ScramMechanism
    credential: ScramCredential

    def is_valid(self, access: AccessState) -> bool:
        """Return whether the user still exists and still has this credential."""
        return access.users.get(self.user, {}).get(self.mechanism) == self.credential


class Proof(NamedTuple):
    """The result of a successful login: who the client is, and for how long that holds."""

    principal: str
    is_node: bool = False
    credential: CheckedCredential | None = None
    """The credential that the login used, if any. The login is revoked when this credential is changed or deleted."""
    lifetime_ms: int | None = None
    """For how long the client's token was still valid at the login, or None if the proof does not expire."""


class Exchange(Protocol):
    """The server's side of one login with one SASL mechanism."""

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        """Return the answer to the client's next message, and the proof, which is None until the login is complete.

        Raise LoginError if the login fails.
        """
