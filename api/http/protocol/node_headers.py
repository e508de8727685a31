"""The headers of the HTTP requests that nodes send each other.

`access/node_signature.py` decides when to trust them.
"""

from collections.abc import Container
from typing import Final

FORWARDED: Final = "Kraft-Forwarded"
"""The header with the broker id of the node that forwarded the request. Such a request is not forwarded again."""
SENT_MS: Final = "Kraft-Sent-Ms"
"""The header with the forwarding node's wall time when it sent the request, in milliseconds since the epoch."""
TOPIC_ID: Final = "Kraft-Topic-Id"
"""The header with the topic's id as the forwarding node knows it.

The receiver compares the id with its own, because the name may belong to a new topic by then (S17).
"""
CLIENT_HOST: Final = "Kraft-Client-Host"
"""The header with the address of the client whose request is forwarded, in Kafka's form: `/10.0.0.1`."""
IDENTITY: Final = "Kraft-Identity"
"""The header that says who the client is, signed by the forwarding node."""
NODE_HEADERS: Final = (FORWARDED, SENT_MS, TOPIC_ID, CLIENT_HOST, IDENTITY)


def has_node_headers(headers: Container[str]) -> bool:
    """Return whether `headers` has any of the `NODE_HEADERS`.

    The tests are written out instead of in a loop for speed, because this runs for every request.
    """
    return (
        FORWARDED in headers
        or SENT_MS in headers
        or TOPIC_ID in headers
        or CLIENT_HOST in headers
        or IDENTITY in headers
    )
