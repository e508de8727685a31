"""The same few requests under conditions that could turn their fast paths off.

docs/operate/tuning.md quotes the rows in which a fast path is off.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.access.scram import credentials_of
from metadata.requests import (
    AlterAclsRequest,
    AlterClientQuotasRequest,
    AlterUserRequest,
    ConfigChange,
    SetAccessControlRequest,
)
from metadata.topic_configs import KEY_VALIDATION
from tests.api.kafka.harness.messages import fetch, fetched, values
from tests.api.kafka.harness.rights import allow
from tests.simulation.budget.main_requests import PASSWORD, SETTLE_S, USER, VALUE, Clients, Send, http_write
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from wire.messages import ApiKey
from wire.record_batch import build_batch

Requests = Mapping[str, Callable[[Clients], Awaitable[Send]]]
BATCH: Final = bytes(build_batch([(None, VALUE, (), MACHINE_EPOCH_MS)]))
PIPELINED: Final = 5
BYTE_QUOTAS: Final = (QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.CONSUMER_BYTE_RATE)
ALL_QUOTAS: Final = (*BYTE_QUOTAS, QuotaKey.REQUEST_PERCENTAGE)
NEVER_REACHED: Final = 1e9


async def pipelined_produces(
    clients: Clients, *, version: int = 11, partitions: int = 1, configs: tuple[ConfigChange, ...] = ()
) -> Send:
    """Five requests arrive together, each with one record for each of so many partitions."""
    topic = await clients.topic(partitions=3 * partitions, replicas=1, configs=configs)
    leader_id = topic.partitions[0].leader
    batches = {index: BATCH for index, state in enumerate(topic.partitions) if state.leader == leader_id}
    assert len(batches) == partitions
    write = partial(clients.write, await clients.kafka(leader_id), topic, batches, acks=1, version=version)
    return lambda: asyncio.gather(*(write() for _ in range(PIPELINED)))


async def fetch_batch(clients: Clients, *, version: int = 12) -> Send:
    topic = await clients.filled_topic()
    ask = await clients.kafka(topic.partitions[0].leader)

    async def send() -> None:
        request = fetch(topic.name, 50, partition_max_bytes=len(BATCH))
        assert values(fetched(await ask(ApiKey.FETCH, version, request))) == [VALUE]

    return send


PRODUCES: Final = f"{PIPELINED} pipelined produces"
FETCH: Final = "fetch by name"
KAFKA_REQUESTS: Final[Requests] = {PRODUCES: pipelined_produces, FETCH: fetch_batch}
ALL_REQUESTS: Final[Requests] = {**KAFKA_REQUESTS, "HTTP write": partial(http_write, replicas=1)}


@dataclass(frozen=True)
class Condition:
    """The access control and the quotas of the cluster, and the requests to count under them."""

    name: str
    requests: Requests
    control: AccessControl = AccessControl.ON
    """Clients log in unless this is OFF."""
    quotas: Mapping[str, tuple[QuotaKey, ...]] = field(default_factory=dict)
    """The kinds of quotas that each user has."""

    async def establish(self, clients: Clients) -> None:
        """Replace the former condition with this one."""
        cluster = clients.cluster
        node = cluster.processes[1].node
        if USER not in node.image.access.users:
            cluster.ask(1, AlterUserRequest(name=USER, credentials=credentials_of(PASSWORD, salt=b"salt")))
            cluster.ask(1, AlterAclsRequest(added=(allow(USER, Operation.ALL, ResourceType.TOPIC, "*"),)))
            await cluster.run_for(SETTLE_S)
        changes = {entity: dict.fromkeys(ALL_QUOTAS) for entity in node.image.access.quotas}
        wanted = {QuotaEntity(user): dict.fromkeys(keys, NEVER_REACHED) for user, keys in self.quotas.items()}
        for entity, limits in wanted.items():
            changes.setdefault(entity, {}).update(limits)
        if changes:
            cluster.ask(1, AlterClientQuotasRequest(quotas=tuple(changes.items())))
        cluster.ask(1, SetAccessControlRequest(control=self.control))
        await cluster.run_for(SETTLE_S)
        assert node.authorizer.control is self.control
        assert dict(node.image.access.quotas) == wanted
        clients.logs_in = self.control is not AccessControl.OFF


VALIDATES: Final = (ConfigChange(name=KEY_VALIDATION, value="true"),)
CONDITIONS: Final = (
    Condition("anonymous", KAFKA_REQUESTS, AccessControl.OFF),
    Condition("with a login and ACLs", ALL_REQUESTS),
    Condition("with ACLs and another user's quotas", ALL_REQUESTS, quotas={"other": ALL_QUOTAS}),
    Condition("with ACLs and own quotas of bytes", ALL_REQUESTS, quotas={USER: BYTE_QUOTAS}),
    Condition("with ACLs and an own quota of time", KAFKA_REQUESTS, quotas={USER: (QuotaKey.REQUEST_PERCENTAGE,)}),
    Condition("with ACLs that only report", KAFKA_REQUESTS, AccessControl.REPORT),
    Condition(
        "with ACLs",
        {
            f"{PRODUCES} in version 3": partial(pipelined_produces, version=3),
            f"{PRODUCES} for 2 partitions each": partial(pipelined_produces, partitions=2),
            f"{PRODUCES} of null keys to a topic that validates keys": partial(pipelined_produces, configs=VALIDATES),
            f"{FETCH} in version 10": partial(fetch_batch, version=10),
        },
    ),
)
