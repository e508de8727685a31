"""Finds out which brokers' replication ports this broker does not reach, for the report in its heartbeats (L7).

A leader can't see by itself that its port is blocked, because its followers then look dead. So they probe the port when
their fetches fail, and report it. A probe connects and logs in as a fetcher does, so the limits on clients'
connections do not apply to it. The probes go on for as long as they fail, also when the broker leads nothing any more,
so that it does not get its leaderships back too early.

To decide which end of a link is at fault, the cluster needs to know all links that fail. So a broker probes all other
brokers when it finds a new failure, and both ends of each link that another broker reports. While no fetch fails and
no link is reported, nothing is probed.
"""

import asyncio
import os
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.fetchers import Fetchers, replication_endpoint
from broker.replication.leader_connection import open_connection
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.broker_reports import NAMED_MAX, ClusterTroubles, UnreachedPort
from metadata.image import PROGRESS_METADATA_VERSION, Broker, Endpoint

TURN_S: Final = 0.1
TURNS_MAX: Final = 20
"""A probe fails if it has no answer after this many pauses of `TURN_S`.

The time is counted in pauses, so that it stretches while this node's own loop is overloaded or stands still.
"""


class _Failure(NamedTuple):
    port: UnreachedPort
    broker_epoch: int
    answers_count: int
    """How many fetches the port's broker had answered when the probe began."""


class PortProbes:
    """The task that probes the ports that are in doubt. `on_change` is called when other ports fail than before."""

    def __init__(self, node: NodeContext, fetchers: Fetchers, on_change: Callable[[], None]) -> None:
        self._node = node
        self._fetchers = fetchers
        self._on_change = on_change
        self._failures: dict[int, _Failure] = {}
        self._doubted_ids: set[int] = set()
        """The brokers to probe next. A broker that is out of service stays here until it is back."""
        self._is_due = asyncio.Event()

    def unreached_ports(self) -> tuple[UnreachedPort, ...]:
        """Return the ports whose last probe has failed, unless their broker has answered a fetch or restarted since."""
        if not self._failures:
            return ()
        return tuple(one.port for _, one in sorted(self._failures.items()) if self._is_current(one))[:NAMED_MAX]

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Wake `run` if a port is in doubt. Each answer to a heartbeat calls this, and so sets the pace of probes."""
        silent_ids = self._fetchers.silent_leader_ids()
        is_in_doubt = silent_ids or self._failures or self._doubted_ids or troubles.unreached_ports
        if not is_in_doubt or self._node.image.cluster_metadata_version < PROGRESS_METADATA_VERSION:
            return
        self._doubted_ids.update(silent_ids, self._failed_ids())
        for port in troubles.unreached_ports or ():
            self._doubted_ids.update(end for end in (port.broker_id, port.owner_id) if not self._fetchers.follows(end))
        if self._peers(self._doubted_ids):
            self._is_due.set()

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            before = {port.owner_id for port in self.unreached_ports()}
            self._doubted_ids.update(self._failed_ids())
            doubted = self._peers(self._doubted_ids)
            failures = await self._probe_all(doubted)
            probed_ids = {broker.broker_id for broker in doubted}
            if failures.keys() - before:
                failures |= await self._probe_all(self._peers(self._node.image.brokers.keys() - probed_ids))
            self._doubted_ids = (self._doubted_ids - probed_ids).intersection(self._node.image.brokers)
            self._failures = failures
            self._announce(before)

    def _announce(self, before: set[int]) -> None:
        ports = {port.owner_id: port for port in self.unreached_ports()}
        for owner_id in sorted(ports.keys() - before):
            port = ports[owner_id]
            logger().warning("replication port not reached", broker_id=owner_id, at=port.address, reason=port.error)
        if ports.keys() != before:
            self._on_change()

    def _peers(self, broker_ids: Iterable[int]) -> list[Broker]:
        """Return the other brokers among `broker_ids` that are in service."""
        brokers = map(self._node.image.brokers.get, sorted(broker_ids))
        return [one for one in brokers if one is not None and one.in_service and one.broker_id != self._node.broker_id]

    def _failed_ids(self) -> list[int]:
        """Return the brokers whose last probe has failed, and that have answered no fetch since."""
        count = self._fetchers.answers_count
        return [owner_id for owner_id, failure in self._failures.items() if count(owner_id) == failure.answers_count]

    def _is_current(self, failure: _Failure) -> bool:
        """Whether the failure still says something about its port. The port of a dead broker fails too."""
        owner = self._node.image.brokers.get(failure.port.owner_id)
        return (
            owner is not None
            and owner.in_service
            and owner.epoch == failure.broker_epoch
            and self._fetchers.answers_count(owner.broker_id) == failure.answers_count
        )

    async def _probe_all(self, brokers: list[Broker]) -> dict[int, _Failure]:
        failures = await asyncio.gather(*map(self._probe, brokers))
        return {one.port.owner_id: one for one in failures if one is not None and self._is_current(one)}

    async def _probe(self, broker: Broker) -> _Failure | None:
        endpoint, answers_count = replication_endpoint(broker), self._fetchers.answers_count(broker.broker_id)
        if endpoint is None:
            return None
        try:
            await self._log_in(broker.broker_id, endpoint)
        except OSError as error:
            host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
            port = UnreachedPort(
                broker_id=self._node.broker_id,
                owner_id=broker.broker_id,
                address=f"{host}:{endpoint.port}",
                error=_describe(error)[:MAX_MESSAGE_CHARACTERS],
            )
            return _Failure(port, broker.epoch, answers_count)
        return None

    async def _log_in(self, broker_id: int, endpoint: Endpoint) -> None:
        """Connect to the broker and log in. Raises OSError, which includes TimeoutError."""
        node, loop = self._node, self._node.loop
        timer: asyncio.Handle

        def count_down(turns_left: int) -> None:
            nonlocal timer
            if turns_left:
                timer = loop.call_later(TURN_S, count_down, turns_left - 1)
            else:
                deadline.reschedule(loop.time())

        async with asyncio.timeout(None) as deadline:
            timer = loop.call_soon(count_down, TURNS_MAX)
            try:
                name = f"broker-{node.broker_id}-probe"
                connection = await open_connection(
                    endpoint, client_id=name, leader_id=broker_id, tls=node.replication_tls
                )
                try:
                    await connection.log_in(node.broker_id, node.image.access.secret)
                finally:
                    connection.close()
            finally:
                timer.cancel()


def may_report_port(node: NodeContext, broker_id: int) -> bool:
    """Whether the broker is known to run, and would report this node's port if it did not reach it."""
    return broker_id in node.quorum.connected_ids and node.image.cluster_metadata_version >= PROGRESS_METADATA_VERSION


def _describe(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "no answer"
    # The text that asyncio gives a refused connection repeats the address, and leaves out the cause.
    is_plain = error.errno is not None and type(error) in (OSError, ConnectionRefusedError)
    return os.strerror(error.errno or 0).lower() if is_plain else str(error) or type(error).__name__
