"""DescribeUserScramCredentials: list the SCRAM mechanisms that users have, but not their credentials (KIP-554)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)
SCRAM_SHA_256 = 1
SCRAM_SHA_512 = 2


class UserName(Message, frozen=True):
    name: str = ""


class DescribeUserScramCredentialsRequest(Message, frozen=True):
    """Names the users to describe. If `users` is null or empty, all users are described."""

    wire_versions: ClassVar = VERSIONS

    users: list[UserName] | None = empty()


class CredentialInfo(Message, frozen=True):
    mechanism: Int8 = 0
    iterations: Int32 = 0


class DescribeUserScramCredentialsResult(Message, frozen=True):
    user: str = ""
    error_code: Int16 = 0
    error_message: str | None = ""
    credential_infos: list[CredentialInfo] = empty()


class DescribeUserScramCredentialsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""
    results: list[DescribeUserScramCredentialsResult] = empty()


DESCRIBE_USER_SCRAM_CREDENTIALS = Api(
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse
)
