"""What a client has proven by its login, how long that holds, and the exchange of messages that leads there."""

from typing import Final, NamedTuple, Protocol

from metadata.access.access_state import AccessState
from metadata.access.credentials import ScramCredential, ScramMechanism

FAILED: Final = "wrong user name or password"
"""The message of a failed login. It is the same for a user that does not exist."""


class LoginError(Exception):
    """The login failed; the message is for the client, the user's name for the log."""

    def __init__(self, message: str, user: str = "") -> None:
        super().__init__(f"Authentication failed: {message}")
        self.user = user


class CheckedCredential(NamedTuple):
    """The credential that a password fitted."""

    user: str
    mechanism: ScramMechanism
    credential: ScramCredential

    def is_valid(self, access: AccessState) -> bool:
        """Whether the user still has it."""
        return access.users.get(self.user, {}).get(self.mechanism) == self.credential


class Proof(NamedTuple):
    principal: str
    is_node: bool = False
    credential: CheckedCredential | None = None
    """The login ends when this credential is changed or deleted; None: it lasts as long as the connection."""
    lifetime_ms: int | None = None
    """The rest of a token's lifetime; None: without end."""


class Exchange(Protocol):
    """The messages of one login by one mechanism."""

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        """The answer to the client's next message, and what is proven after the last one. Raises LoginError."""
