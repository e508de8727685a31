"""The rules for the names of subjects, and for the topic whose access rights apply to a subject."""

import re
from typing import Final

from schemas.errors import Code, RegistryError, shorten

SUBJECT_LENGTH_MAX: Final = 500
DEFAULT_CONTEXT: Final = ":.:"
ALL_CONTEXTS: Final = ":*:"
_OF_A_TOPIC: Final = re.compile(r"(?P<topic>[a-zA-Z0-9._-]+)-[a-zA-Z_][\w.]*")


def subject_named(text: str) -> str:
    """Return a client's subject name without the default context `:.:`. Raise INVALID_SUBJECT if it is not allowed."""
    subject = text.removeprefix(DEFAULT_CONTEXT)
    if subject.startswith((":.", ALL_CONTEXTS)):
        problem = "names a context, and this registry has only the default one: leave out the part in colons"
    elif not 0 < len(subject) <= SUBJECT_LENGTH_MAX or not subject.isprintable():
        problem = f"must have 1 to {SUBJECT_LENGTH_MAX} printable characters"
    elif subject in (".", "..", "__GLOBAL", "__EMPTY"):
        problem = "is reserved: choose another name"
    else:
        return subject
    raise RegistryError(Code.INVALID_SUBJECT, f"the subject {shorten(text)!r} {problem}")


def topic_of(subject: str) -> str:
    """Return the topic whose access rights apply to a subject.

    That is T for the subjects `T-key`, `T-value` and `T-RECORDNAME`. Any other subject is treated like a topic with the
    subject's name.
    """
    found = _OF_A_TOPIC.fullmatch(subject[: SUBJECT_LENGTH_MAX + 1])
    return subject if found is None else found["topic"]


def subject_of(topic: str, *, is_key: bool) -> str:
    return f"{topic}-key" if is_key else f"{topic}-value"
