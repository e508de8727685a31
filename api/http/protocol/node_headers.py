"""The headers of requests that nodes send each other. `access/node_signature.py` says when they are believed."""

from collections.abc import Container
from typing import Final

FORWARDED: Final = "Kraft-Forwarded"
"""The broker id of the node that got the request; a request with this header is not forwarded again."""
SENT_MS: Final = "Kraft-Sent-Ms"
"""The sender's clock."""
TOPIC_ID: Final = "Kraft-Topic-Id"
"""The topic's id at the forwarding node: the name may belong to a new topic since then (S17)."""
CLIENT_HOST: Final = "Kraft-Client-Host"
"""The address of the client whose request is forwarded, in Kafka's form: `/10.0.0.1`."""
IDENTITY: Final = "Kraft-Identity"
"""Who the client is, signed by the node that knows it."""
NODE_HEADERS: Final = (FORWARDED, SENT_MS, TOPIC_ID, CLIENT_HOST, IDENTITY)


def has_node_headers(headers: Container[str]) -> bool:
    """Return whether any of `NODE_HEADERS` is among these. Every request is asked, so there is no loop."""
    return (
        FORWARDED in headers
        or SENT_MS in headers
        or TOPIC_ID in headers
        or CLIENT_HOST in headers
        or IDENTITY in headers
    )
