"""AlterUserScramCredentials: set and delete SCRAM credentials of users (KIP-554)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)


class ScramCredentialDeletion(Message, frozen=True):
    name: str = ""
    mechanism: Int8 = 0


class ScramCredentialUpsertion(Message, frozen=True):
    """A SCRAM credential to create or replace for the user `name`.

    The client sends the salted password. It sends neither the password itself nor the keys that a broker stores.
    """

    name: str = ""
    mechanism: Int8 = 0
    iterations: Int32 = 0
    salt: bytes = b""
    salted_password: bytes = b""

    def __repr__(self) -> str:
        """Show only the user and the mechanism, so that the salted password is never printed."""
        return f"ScramCredentialUpsertion({self.name!r}, {self.mechanism})"


class AlterUserScramCredentialsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    deletions: list[ScramCredentialDeletion] = empty()
    upsertions: list[ScramCredentialUpsertion] = empty()


class AlterUserScramCredentialsResult(Message, frozen=True):
    user: str = ""
    error_code: Int16 = 0
    error_message: str | None = ""


class AlterUserScramCredentialsResponse(Message, frozen=True):
    """The answer, which has one result for each user that the request names."""

    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    results: list[AlterUserScramCredentialsResult] = empty()


ALTER_USER_SCRAM_CREDENTIALS = Api(
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse
)
