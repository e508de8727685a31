"""The consumer instances on this node, which belong to the groups that it coordinates.

An instance belongs to the principal that created it. It ends when its client deletes it, when it gets no request within
its timeout, or when this node no longer coordinates its group. Instances are not replicated. After a change of
coordinator the client gets 404. It then resumes its instance if that has `numbered.requests` (G7). Otherwise it creates
a new instance, which continues at the committed offsets.

Invariant: an instance does not expire while a request uses it.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.access.rights import client_rights
from api.http.protocol.errors import THROTTLED, ApiError
from api.http.protocol.group_errors import INSTANCE_EXISTS, instance_not_found

if TYPE_CHECKING:
    from collections.abc import Iterator

    from api.http.consumers.consumer_instance import ConsumerInstance
    from api.http.consumers.instance_settings import InstanceSettings
    from api.http.routing.context import Context
    from broker.groups.lag.watched_group import Readers

INSTANCES_MAX: Final = 1_000
"""How many instances a node may hold.

Each instance costs a task and two heartbeats a second, so this many take about a tenth of a core.
"""
OVERLOADED_PACE: Final = 0.25
"""How fast an instance's idle time passes while a node is overloaded, and so may refuse its requests (L9)."""
SWEEP_S: Final = 0.5


class Instances:
    """Creates and finds the consumer instances of this node, and removes those that are idle or lost."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._by_name: dict[tuple[str, str], ConsumerInstance] = {}
        self._in_use: dict[ConsumerInstance, int] = {}
        """For each instance that is in use, the number of requests that use it."""
        self._sweeping: asyncio.Task[None] | None = None

    def _assigned_by_hand(self) -> dict[str, Readers]:
        """Return the partitions that instances have assigned to themselves, which their groups do not know."""
        readers: dict[str, Readers] = {}
        for (group_id, instance_id), instance in self._by_name.items():
            if not instance.topics and instance.assignment:
                readers.setdefault(group_id, {}).update(dict.fromkeys(instance.assignment, instance_id))
        return readers

    def make(
        self, group_id: str, settings: InstanceSettings, client_host: str, *, origin: str | None = None
    ) -> ConsumerInstance:
        """Create an instance. `origin` is that of the earlier instance which it is going to resume."""
        from api.http.consumers.consumer_instance import ConsumerInstance  # noqa: PLC0415 - most nodes never have one
        from broker.groups.membership import Identity  # noqa: PLC0415 - as above

        instance_id = settings.name or f"rest-consumer-{uuid.uuid4()}"
        there = self._by_name.get((group_id, instance_id))
        if there is not None and not there.is_lost:
            message = f"group {group_id!r} has a consumer instance {instance_id!r} already: use it, or another name"
            raise ApiError(409, INSTANCE_EXISTS, message)
        if there is None and len(self._by_name) >= INSTANCES_MAX:
            message = f"this node holds {INSTANCES_MAX} consumer instances, which is the limit: delete unused ones"
            raise ApiError(429, THROTTLED, message)
        loop = asyncio.get_running_loop()
        identity = Identity(group_id, instance_id, client_host)
        owner = client_rights().identity.principal
        made = ConsumerInstance(self._context, identity, settings, loop.time(), owner=owner, origin=origin)
        self._by_name[group_id, instance_id] = made
        if there is not None and not there.is_over:  # the sweep no longer finds it, and its member would stay for ever
            self._report_missing_commit(there)
            # A bug stops the node, because a member that stays would keep its partitions from the whole group.
            self._context.tasks.start(there.abandon(), "end of a lost consumer instance")
        if self._sweeping is None:
            self._sweeping = self._context.tasks.start(self._sweep(), "consumer instances")
            self._context.node.coordinators.lag_watch.assigned_by_hand = self._assigned_by_hand
        return made

    def find(self, group_id: str, instance_id: str) -> ConsumerInstance | None:
        found = self._by_name.get((group_id, instance_id))
        return None if found is None or found.is_lost else found

    def borrow(self, group_id: str, instance_id: str) -> contextlib.AbstractContextManager[ConsumerInstance]:
        """Return a context manager that gives a request the instance, and keeps the instance from expiring meanwhile.

        Raise 404 if the instance does not exist, is lost, or belongs to another principal.
        """
        found = self.find(group_id, instance_id)
        if found is None or not client_rights().may_use(found.owner):
            raise instance_not_found(group_id, instance_id)
        return self.keep(found)

    @contextlib.contextmanager
    def keep(self, instance: ConsumerInstance) -> Iterator[ConsumerInstance]:
        """Keep the instance from expiring during the block, and start its idle time again afterwards."""
        self._in_use[instance] = self._in_use.get(instance, 0) + 1
        try:
            yield instance
        finally:
            instance.last_used_s = asyncio.get_running_loop().time()
            self._in_use[instance] -= 1
            if not self._in_use[instance]:
                del self._in_use[instance]

    async def delete(self, instance: ConsumerInstance) -> None:
        self._by_name.pop((instance.group_id, instance.instance_id), None)
        self._report_missing_commit(instance)
        await instance.close()

    def _report_missing_commit(self, ending: ConsumerInstance) -> None:
        """Tell health if the instance's client seems to have relied on automatic commits that it did not get."""
        if not ending.settings.may_expect_auto_commit or not ending.has_delivered or ending.has_client_committed:
            return
        self._context.node.coordinators.lag_watch.note_missing_commit(ending.group_id)

    async def close(self) -> None:
        """End all instances without a commit. Those that can be resumed stay members of their groups."""
        instances = list(self._by_name.values())
        self._by_name = {}
        for instance in instances:
            if instance.order is not None:
                instance.detach()
            await instance.abandon()

    async def _sweep(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            now_s = asyncio.get_running_loop().time()
            is_overloaded = bool(self._by_name) and self._context.node.reporter.is_any_node_overloaded()
            for name, instance in list(self._by_name.items()):
                if self._by_name.get(name) is not instance:
                    continue  # its client has deleted or replaced it while an earlier instance left its group
                if is_overloaded:
                    instance.last_used_s = min(now_s, instance.last_used_s + (1 - OVERLOADED_PACE) * SWEEP_S)
                idle_ms = 0.0 if instance in self._in_use else (now_s - instance.last_used_s) * 1000
                if instance.is_lost or idle_ms > instance.settings.instance_timeout_ms:
                    del self._by_name[name]
                    self._report_missing_commit(instance)
                    await instance.abandon()


INSTANCES: Final = web.AppKey("instances", Instances)
