"""SCRAM credentials of users (RFC 5802): what a node needs to check a password, never the password itself."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta, Struct

MIN_ITERATIONS: Final = 4096
MAX_ITERATIONS: Final = 16384
MAX_USER_CHARACTERS: Final = 249


class ScramMechanism(StrEnum):
    SHA_256 = "SCRAM-SHA-256"
    SHA_512 = "SCRAM-SHA-512"

    @property
    def hash_name(self) -> str:
        """The name of the mechanism's hash function in `hashlib`."""
        return "sha256" if self is ScramMechanism.SHA_256 else "sha512"


KeyField = Annotated[bytes, Meta(min_length=32, max_length=64)]
UserField = Annotated[str, Meta(min_length=1, max_length=MAX_USER_CHARACTERS)]


class ScramCredential(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    salt: Annotated[bytes, Meta(min_length=1, max_length=256)]
    iterations: Annotated[int, Meta(ge=MIN_ITERATIONS, le=MAX_ITERATIONS)]
    stored_key: KeyField
    server_key: KeyField

    def __repr__(self) -> str:
        """Describe the credential without its keys, so that they get into no log or error message."""
        return f"ScramCredential(iterations={self.iterations})"


Credentials = Annotated[Mapping[ScramMechanism, ScramCredential], Meta(max_length=len(ScramMechanism))]
CredentialChanges = Annotated[Mapping[ScramMechanism, ScramCredential | None], Meta(max_length=len(ScramMechanism))]
"""New credentials by mechanism. None deletes the credential of that mechanism."""
RuleDeletion: TypeAlias = Literal["all", "but last ACLs"]
"""Which of a user's allowing ACLs and quotas are deleted with the user (`user_changes.without_rules_of`)."""
Users: TypeAlias = Mapping[str, Credentials]
"""The credentials of each user, by name. Every user has at least one credential."""
