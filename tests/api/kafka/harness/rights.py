"""A node that applies ACLs, and clients with a name: as if they had logged in, whatever the way."""

from api.kafka.connection import KafkaConnection
from api.kafka.listener import KafkaListener
from api.kafka.login.proof import Proof
from broker.access.identity import user_principal
from broker.node import Node
from metadata.access.acls import (
    CLUSTER_NAME,
    Acl,
    AclEntry,
    Operation,
    PatternType,
    Permission,
    ResourcePattern,
    ResourceType,
)
from metadata.requests import AlterAclsRequest
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import RefusedError

CLOSED = ("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:root")
"""Settings of a node that applies ACLs from its start."""


def allow(
    user: str,
    operation: Operation,
    resource_type: ResourceType,
    name: str = CLUSTER_NAME,
    *,
    permission: Permission = Permission.ALLOW,
    pattern_type: PatternType = PatternType.LITERAL,
) -> Acl:
    pattern = ResourcePattern(resource_type, pattern_type, name)
    return Acl(pattern, AclEntry(user_principal(user), "*", operation, permission))


def deny(user: str, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> Acl:
    return allow(user, operation, resource_type, name, permission=Permission.DENY)


async def set_acls(node: Node, *acls: Acl) -> None:
    """These, and no others."""
    before = set(node.image.access.acls)
    added, removed = set(acls) - before, before - set(acls)
    if added or removed:
        await node.admin(AlterAclsRequest(added=tuple(added), removed=tuple(removed)), timeout_s=30)


async def coordinate(node: Node, *, transactions: bool = False) -> None:
    """Until the node answers for all groups, or for all transactional ids."""
    host = node.transactions if transactions else node.groups

    def is_loaded() -> bool:
        try:
            return bool(host.shards())
        except RefusedError:
            return False

    await host.make_topic()
    await until(is_loaded)


async def connect_as(listener: KafkaListener, user: str | None) -> RawClient:
    """A client of this user; None: anonymous."""
    client = await RawClient.connect(listener.port)
    own = client.writer.get_extra_info("sockname")

    def accepted() -> list[KafkaConnection]:
        return [
            one for one in listener._connections if one._transport and one._transport.get_extra_info("peername") == own
        ]

    await until(accepted)
    (connection,) = accepted()
    if user is not None:
        connection._login.proof = Proof(user_principal(user))
        connection.identity = connection._login.identity
    return client
