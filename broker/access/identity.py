"""Who sends a request. A listener makes an `Identity`; no other code knows how it was proven."""

from typing import Final, NamedTuple

ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of clients of a listener that does not authenticate them."""
UNPROVEN_FOLLOWER: Final = "Node:?"
"""A broker that follows a partition in a cluster that has no secret yet: it may do nothing else."""


class Identity(NamedTuple):
    principal: str
    """Type and name, as ACLs have them: `User:alice`."""
    host: str
    """The client's address."""
    is_node: bool = False
    """Another node of this cluster, which may do everything."""


def user_principal(name: str) -> str:
    return f"User:{name}"


def node_principal(node_id: int) -> str:
    """Return the principal of a node. No ACL can name it, and no user can have its name."""
    return f"Node:{node_id}"
