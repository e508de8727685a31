"""The names of subjects, and the topic whose rights each follows."""

import re
from typing import Final

from schemas.errors import Code, RegistryError, shorten

SUBJECT_LENGTH_MAX: Final = 500
DEFAULT_CONTEXT: Final = ":.:"
ALL_CONTEXTS: Final = ":*:"
_OF_A_TOPIC: Final = re.compile(r"(?P<topic>[a-zA-Z0-9._-]+)-[a-zA-Z_][\w.]*")


def subject_named(text: str) -> str:
    """Return the subject that a client's text names; raises INVALID_SUBJECT."""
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
    """Return T for `T-key`, `T-value` and `T-RECORDNAME`; any other subject counts as a topic of its own name."""
    found = _OF_A_TOPIC.fullmatch(subject[: SUBJECT_LENGTH_MAX + 1])
    return subject if found is None else found["topic"]


def subject_of(topic: str, *, is_key: bool) -> str:
    return f"{topic}-key" if is_key else f"{topic}-value"
