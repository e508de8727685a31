"""Which names users may have: those that logins can carry and that ACLs can name."""

import unicodedata
from typing import Final

from metadata.access.credentials import MAX_USER_CHARACTERS
from wire.errors import ErrorCode, RefusedError

RESERVED: Final = {
    "*": "stands for all users in ACLs",
    "ANONYMOUS": "stands for clients that do not log in",
}


def check_user_name(name: str, *, for_http: bool) -> None:
    """Raise RefusedError(UNACCEPTABLE_CREDENTIAL) for a user name that logins can't carry or that is reserved.

    With `for_http`, a colon is refused too. Kafka's mechanisms can carry it, but HTTP's Basic login can't (RFC 7617).
    """
    if problem := _problem(name, for_http=for_http):
        raise RefusedError(ErrorCode.UNACCEPTABLE_CREDENTIAL, f"a user cannot be called {name[:100]!r}: {problem}")


def check_password(password: str) -> None:
    """Raise RefusedError(UNACCEPTABLE_CREDENTIAL) for a password that no login could carry."""
    if not password or has_control_character(password):
        reason = "contains a control character" if password else "is empty"
        raise RefusedError(ErrorCode.UNACCEPTABLE_CREDENTIAL, f"the password {reason}: choose another one")


def _problem(name: str, *, for_http: bool) -> str | None:
    if not name:
        return "the name is empty"
    if len(name) > MAX_USER_CHARACTERS:
        return f"the name is longer than {MAX_USER_CHARACTERS} characters"
    if has_control_character(name):
        return "the name contains a control character"
    if for_http and ":" in name:
        return "HTTP logins cannot contain a colon"
    return RESERVED.get(name)


def has_control_character(text: str) -> bool:
    """Whether the text has a control character, or half of a surrogate pair, which UTF-8 can't encode."""
    return any(unicodedata.category(character) in ("Cc", "Cs") for character in text)
