"""Kafka's values for a missing id, epoch or offset, and the conversion of UUIDs to and from Kafka's text form."""

import base64
import uuid
from typing import Final

NO_LEADER: Final = -1
NO_OFFSET: Final = -1
NO_EPOCH: Final = -1
NO_GENERATION: Final = -1
NO_MEMBER: Final = ""


def uuid_to_text(value: uuid.UUID) -> str:
    """Return a UUID in Kafka's text form, which is 22 characters of base64url without padding."""
    return base64.urlsafe_b64encode(value.bytes).rstrip(b"=").decode()


def uuid_from_text(text: str) -> uuid.UUID:
    """Parse a UUID in Kafka's text form. Raise ValueError if the text has another form."""
    raw = base64.urlsafe_b64decode(text + "==")
    if len(text) != 22 or len(raw) != 16:
        raise ValueError(f"not a uuid in Kafka's text form (22 characters of base64url): {text!r}")
    return uuid.UUID(bytes=raw)
