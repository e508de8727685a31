"""What each API needs, found by asking: a client without rights gets just those that it lacks, until all is allowed.

    python -m tests.api.kafka.harness.rights_matrix --rewrite      # record all again; then review the difference

For each API, version and variant of its request, the same is asked by the anonymous client, a user without rights, one
with just the right ones, one whom a DENY takes each of them again, and a super user.
"""

import asyncio
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from msgspec import Struct, structs

from api.kafka.registry import VERSIONS
from broker.node import Node
from broker.transactions.calls import InitProducer
from metadata.access.acl_set import AclSet
from metadata.access.acls import CLUSTER_NAME, Acl, Operation, ResourceType
from tests.api.kafka.harness.named_requests import NAME, NamedRequest, requests
from tests.api.kafka.harness.raw_client import RawClient  # noqa: TC001 - as everywhere
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, deny
from tests.clusters import RealCluster, create
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.schema import Message

RECORDED = Path(__file__).with_name("rights_matrix.txt")
SETTINGS = (
    *CLOSED,
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
)
REFUSED = {
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}
Right = tuple[Operation, ResourceType, str]


class AskedRights:
    """The node's authorizer with ACLs that change at once; notes what it refuses."""

    def __init__(self, node: Node) -> None:
        self.refused: dict[Right, None] = {}
        self.unseen: dict[Right, None] = {}
        """Where a refusal is normal: an answer leaves something out, or another right is enough."""
        self._access = node.image.access
        self._authorizer = node.authorizer
        self._may = node.authorizer.may
        node.authorizer._state = lambda: self._access
        node.authorizer.may = self._note

    def _note(self, identity, operation, resource_type, name=CLUSTER_NAME, *, logs_refusal=True) -> bool:
        may = self._may(identity, operation, resource_type, name, logs_refusal=logs_refusal)
        if not may:
            (self.refused if logs_refusal else self.unseen)[operation, resource_type, name] = None
        return may

    def set(self, *acls: Acl) -> None:
        self._access = structs.replace(self._access, acls=AclSet(acls))
        self._authorizer.on_image_change()


def codes(value: Any) -> Iterator[int]:
    """All error codes of an answer."""
    if isinstance(value, Struct):
        for name in value.__struct_fields__:
            if name.endswith("error_code"):
                yield getattr(value, name)
            yield from codes(getattr(value, name))
    elif isinstance(value, list):
        for one in value:
            yield from codes(one)


def renamed(value: Any, to: str, *, before: str = NAME) -> Any:
    """A message about something with another name; in other texts too."""
    if isinstance(value, Struct):
        return type(value)(*(renamed(getattr(value, name), to, before=before) for name in value.__struct_fields__))
    if isinstance(value, list):
        return [renamed(one, to, before=before) for one in value]
    return value.replace(before, to) if isinstance(value, str) else value


class Matrix:
    """One node, and a client of each kind."""

    def __init__(self, cluster: RealCluster) -> None:
        self.cluster = cluster
        self.node = cluster.running_nodes[0]
        self.rights = AskedRights(self.node)
        self.clients: dict[str, RawClient] = {}

    async def connect(self) -> None:
        listener = self.cluster.nodes[0].listener
        self.clients = {
            "anonymous": await connect_as(listener, None),
            "alice": await connect_as(listener, "alice"),
            "root": await connect_as(listener, "root"),
        }

    async def ask(self, client: str, named: NamedRequest) -> Message:
        """About a topic and a group that exist, also after the last request deleted them."""
        if self.node.image.topic(NAME) is None:
            await self.cluster.create(NAME)
        if all(NAME not in shard.core.groups for shard in self.node.groups.shards()):
            partitions = [OffsetCommitRequestPartition(0, 0)]
            commit = OffsetCommitRequest(NAME, topics=[OffsetCommitRequestTopic(NAME, partitions=partitions)])
            await self.clients["root"].ask(ApiKey.OFFSET_COMMIT, commit, 9)
        self.rights.refused.clear()
        self.rights.unseen.clear()
        request = named.message(self.node.image.topic_ids[NAME])
        answer: Message = await self.clients[client].ask(named.key, request, named.version)
        return answer

    async def is_refused(self, client: str, named: NamedRequest) -> bool:
        """Whether the answer has a code for it; where a version has no field for one, the answer is empty."""
        answer = await self.ask(client, named)
        return not REFUSED.isdisjoint(codes(answer)) or (bool(self.rights.refused) and answer == type(answer)())

    async def hides_existence(self, named: NamedRequest) -> bool:
        """Whether a user without rights gets the same answer about names that do not exist."""
        request = named.message(self.node.image.topic_ids[NAME])
        alice = self.clients["alice"]
        about_existing = await alice.ask(named.key, request, named.version)
        about_missing = await alice.ask(named.key, renamed(request, "missing"), named.version)
        return about_existing == renamed(about_missing, NAME, before="missing")

    async def needed(self, named: NamedRequest) -> list[Right]:
        """The rights that a request needs; clients of each kind must be answered accordingly."""
        self.rights.set()
        assert not await self.is_refused("root", named), f"{named}: a super user may do everything"
        is_closed = await self.is_refused("anonymous", named)
        assert await self.hides_existence(named), f"{named}: a refusal must not say what exists"
        is_refused = await self.is_refused("alice", named)
        assert is_refused == is_closed, f"{named}: a user without rights is like an anonymous one"
        needed: list[Right] = []
        while missing := list(self.rights.refused):
            needed += missing
            self.rights.set(*(allow("alice", *right) for right in needed))
            is_refused = await self.is_refused("alice", named)
        assert not is_refused, f"{named}: {needed} are enough"
        assert bool(needed) == is_closed, f"{named}: {needed}"
        for right in needed:
            self.rights.set(*(allow("alice", *one) for one in needed), deny("alice", *right))
            assert await self.is_refused("alice", named), f"{named}: DENY {right} beats ALLOW"
        return needed

    async def alternatives(self, named: NamedRequest) -> list[Right]:
        """The rights of which each is enough in place of those that a refusal names."""
        self.rights.set()
        if not await self.is_refused("alice", named):
            return []
        enough = []
        for right in list(self.rights.unseen):
            self.rights.set(allow("alice", *right))
            if not await self.is_refused("alice", named):
                enough.append(right)
        return enough

    async def unseen(self, named: NamedRequest, needed: list[Right]) -> list[Right]:
        """The rights of which each is enough to see the name in the answer to a request that does not have it."""
        request = named.message(self.node.image.topic_ids[NAME])
        if NAME in repr(request) or NAME not in repr(await self.ask("root", named)):
            return []
        self.rights.set()
        assert NAME not in repr(await self.ask("alice", named)), f"{named}: a name that alice may not know"
        self.rights.set(*(allow("alice", *right) for right in needed))
        if NAME in repr(await self.ask("alice", named)):
            return []
        unseen = [right for right in self.rights.unseen if right[2] in {NAME, CLUSTER_NAME}]
        enough = []
        for right in unseen:
            self.rights.set(*(allow("alice", *one) for one in (*needed, right)))
            if NAME in repr(await self.ask("alice", named)):
                enough.append(right)
        assert enough, f"{named}: what shows the name?"
        return enough

    async def rows(self) -> list[str]:
        lines = []
        for key, versions in VERSIONS.items():
            found: dict[tuple[str, str], list[int]] = {}
            for version in versions:
                for named in requests(key, version):
                    alternatives, needed = await self.alternatives(named), await self.needed(named)
                    rights = " + ".join(map(_text, needed)) or "nothing"
                    rights = ", or ".join([rights, *(_text(one) for one in alternatives if one not in needed)])
                    if unseen := await self.unseen(named, needed):
                        rights += f"; to see a name: {' or '.join(map(_text, unseen))}"
                    if [] in named.choice.values() and not unseen:
                        continue  # to most APIs, nothing is nothing
                    found.setdefault((named.variant, rights), []).append(version)
            lines += [
                f"{key.name} {_range(some)}{f' ({variant})' * bool(variant)}: {rights}"
                for (variant, rights), some in found.items()
            ]
        return lines


def _text(right: Right) -> str:
    operation, resource_type, _ = right
    return f"{operation.name} on the {resource_type.name.lower().replace('_', ' ')}"


def _range(versions: list[int]) -> str:
    return f"{versions[0]}-{versions[-1]}" if len(versions) > 1 else str(versions[0])


async def record(folder: Path) -> str:
    async with RealCluster(folder, settings=SETTINGS) as cluster:
        await create(cluster.running_nodes[0], NAME)
        await cluster.led(NAME, 1)
        await coordinate(cluster.running_nodes[0])
        await coordinate(cluster.running_nodes[0], transactions=True)
        await cluster.running_nodes[0].producer_ids.allocate()
        await cluster.running_nodes[0].transactions.init_producer(InitProducer(NAME, 600_000))
        matrix = Matrix(cluster)
        await matrix.connect()
        return "\n".join([*await matrix.rows(), ""])


if __name__ == "__main__":
    assert sys.argv[1:] == ["--rewrite"], __doc__
    with tempfile.TemporaryDirectory() as made:
        RECORDED.write_text(asyncio.run(record(Path(made))))
