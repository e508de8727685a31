"""The identity of a request's sender. A listener makes the `Identity`, and no other code knows how it was proven."""

from typing import Final, NamedTuple

ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of clients of a listener that does not authenticate them."""


class Identity(NamedTuple):
    principal: str
    """The client's type and name in the form that ACLs use, such as `User:alice`."""
    host: str
    """The client's address."""
    is_node: bool = False
    """Whether the client is another node of this cluster, which may do everything."""


def user_principal(name: str) -> str:
    return f"User:{name}"


def node_principal(node_id: int) -> str:
    """Return the principal of a node. No ACL can name it, and no user can have its name."""
    return f"Node:{node_id}"
