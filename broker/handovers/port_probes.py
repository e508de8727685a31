"""Finds out which brokers' replication ports this broker does not reach, for the report in its heartbeats (L7).

A leader can't see by itself that its port is blocked, because its followers then look dead. So they probe the port when
their fetches fail, and report it. A probe connects and logs in as a fetcher does, so the limits on clients'
connections do not apply to it. Then it asks for a large answer, because a link with a wrong MTU carries a login but no
records. The probes go on for as long as they fail, also when the broker leads nothing any more, so that it does not get
its leaderships back too early.

To decide which end of a link is at fault, the cluster needs to know all links that fail. So a broker probes all other
brokers when it finds a new failure, and both ends of each link that another broker reports. While no fetch fails, no
record link breaks and no link is reported, nothing is probed.

A wrong MTU can block the peer link too, so that the controller fences the broker. A broker that seems to hang is
therefore probed as well, but only a loss of large packets is reported about it. A restart would not help it (H3).
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

from msgspec import structs

from broker.calls.record_links import RecordLinks
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.fetchers import Fetchers, replication_endpoint
from broker.replication.leader_connection import PACKET_BYTES, open_connection
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.broker_reports import NAMED_MAX, ClusterTroubles, UnreachedPort
from metadata.image import Broker
from runtime.background.timer import Timer

TICK_S: Final = 0.1
TICKS_MAX: Final = 20
"""A probe fails if connecting, logging in or a large answer takes this many ticks of `TICK_S`.

The time is counted in ticks, so that it stretches while this node's own loop is overloaded or stands still.
"""


class _Failure(NamedTuple):
    port: UnreachedPort
    broker_epoch: int
    progress: tuple[int, int]
    """The progress of the fetches from the port's broker when the probe began."""


class PortProbes:
    """The task that probes the ports that are in doubt. `on_change` is called when other ports fail than before."""

    def __init__(
        self, node: NodeContext, fetchers: Fetchers, links: RecordLinks, on_change: Callable[[], None]
    ) -> None:
        self._node = node
        self._fetchers = fetchers
        self._links = links
        self._on_change = on_change
        self._failures: dict[int, _Failure] = {}
        self._doubted_ids: set[int] = set()
        """The brokers to probe next. A broker that is out of service stays here until it is back."""
        self._hanging_ids: tuple[int, ...] = ()
        """The fenced brokers that are connected to the controller, and send no heartbeats."""
        self._tests_requests = False
        """Whether the probes of this round also send a large request, as forwarded records and some fetches are."""
        self._is_due = asyncio.Event()

    def unreached_ports(self) -> tuple[UnreachedPort, ...]:
        """Return the ports whose last probe has failed, unless a fetch or a restart has outdated that failure."""
        if not self._failures:
            return ()
        return tuple(failure.port for _, failure in sorted(self._failures.items()) if self._is_current(failure))[
            :NAMED_MAX
        ]

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Wake `run` if a port is in doubt. Each answer to a heartbeat calls this, and so sets the pace of probes."""
        silent_ids = self._fetchers.silent_leader_ids()
        self._doubted_ids |= self._links.broken_ids  # if forwarded records never reach a leader, no fetch gets stuck
        self._hanging_ids = troubles.hanging
        is_in_doubt = silent_ids or self._failures or self._doubted_ids or troubles.unreached_ports or troubles.hanging
        if not is_in_doubt:
            return
        self._doubted_ids.update(silent_ids, self._failed_ids())
        for port in troubles.unreached_ports or ():
            ends = port.broker_id, port.owner_id
            self._doubted_ids.update(end for end in ends if port.loses_large_packets or not self._fetchers.follows(end))
        if self._peers(self._doubted_ids) or self._fenced_suspects():
            self._is_due.set()

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            before = {port.owner_id for port in self.unreached_ports()}
            self._doubted_ids.update(self._failed_ids())
            self._doubted_ids |= self._links.broken_ids
            is_narrow = any(failure.port.loses_large_packets for failure in self._failures.values())
            fenced = self._fenced_suspects()
            is_stuck = self._links.broken_ids or self._fetchers.silent_leader_ids()
            self._tests_requests = bool(is_stuck or is_narrow or fenced)
            self._links.broken_ids.clear()
            doubted = self._peers(self._doubted_ids)
            failures = await self._probe_all(doubted + fenced)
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
        return [
            broker
            for broker in brokers
            if broker is not None and broker.in_service and broker.broker_id != self._node.broker_id
        ]

    def _fenced_suspects(self) -> list[Broker]:
        """Return the other fenced brokers that seem to hang, or whose large packets have vanished at the last probe."""
        suspect_ids = {*self._hanging_ids, *(port.owner_id for port in self.unreached_ports())} - {self._node.broker_id}
        return [
            broker
            for broker in map(self._node.image.brokers.get, sorted(suspect_ids))
            if broker is not None and broker.fenced
        ]

    def _failed_ids(self) -> list[int]:
        """Return the brokers whose last probe has failed, unless a fetch has disproved that since."""
        return [owner_id for owner_id, failure in self._failures.items() if not self._is_disproved(failure)]

    def _is_disproved(self, failure: _Failure) -> bool:
        """Whether a fetch has got through where the probe has not. A small answer says nothing about large packets."""
        answers_before, packets_before = failure.progress
        answers_count, packets_count = self._fetchers.progress(failure.port.owner_id)
        is_answered = answers_count != answers_before and not failure.port.loses_large_packets
        return is_answered or (packets_count != packets_before and not failure.port.spares_fetches)

    def _is_current(self, failure: _Failure) -> bool:
        """Whether the failure still says something about its port. The port of a dead broker fails too."""
        owner = self._node.image.brokers.get(failure.port.owner_id)
        return (
            owner is not None
            and (owner.in_service or (bool(failure.port.loses_large_packets) and not owner.in_controlled_shutdown))
            and owner.epoch == failure.broker_epoch
            and not self._is_disproved(failure)
        )

    async def _probe_all(self, brokers: list[Broker]) -> dict[int, _Failure]:
        failures = await asyncio.gather(*map(self._probe, brokers))
        return {
            failure.port.owner_id: failure for failure in failures if failure is not None and self._is_current(failure)
        }

    async def _probe(self, broker: Broker) -> _Failure | None:
        node = self._node
        owner_id = broker.broker_id
        endpoint = replication_endpoint(broker)
        progress = self._fetchers.progress(owner_id)
        if endpoint is None:
            return None
        connection = None
        has_logged_in = False
        has_large_answer = False
        try:
            async with _timeout_in_ticks():
                connection = await open_connection(
                    endpoint, client_id=f"broker-{node.broker_id}-probe", leader_id=owner_id, tls=node.replication_tls
                )
            async with _timeout_in_ticks():
                await connection.log_in(node.broker_id, node.image.access.secret)
            has_logged_in = True
            async with _timeout_in_ticks():
                await connection.ask_for_large_answer(is_request_large=False)
            has_large_answer = True
            if self._tests_requests:
                async with _timeout_in_ticks():
                    await connection.ask_for_large_answer(is_request_large=True)
        except OSError as error:
            host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
            port = UnreachedPort(
                broker_id=node.broker_id,
                owner_id=owner_id,
                address=f"{host}:{endpoint.port}",
                error=_describe(error)[:MAX_MESSAGE_CHARACTERS],
            )
            if connection is not None and has_logged_in and isinstance(error, TimeoutError):
                if connection.answer_bytes >= PACKET_BYTES // 2:
                    return None  # the answer has begun to arrive, so the link is only slow
                port = structs.replace(port, error="large packets vanish", loses_large_packets=True)
                if has_large_answer and owner_id not in self._fetchers.silent_leader_ids():
                    port = structs.replace(port, spares_fetches=True)
            return _Failure(port, broker.epoch, progress)
        finally:
            if connection is not None:
                connection.close()
        self._failures.pop(owner_id, None)  # at once, because the probes of other brokers may take seconds more
        return None


@asynccontextmanager
async def _timeout_in_ticks() -> AsyncIterator[None]:
    """Raise TimeoutError if the block takes more than `TICKS_MAX` ticks."""
    loop = asyncio.get_running_loop()
    timer = Timer(loop)

    def count_down(ticks_left: int) -> None:
        if ticks_left:
            timer.set_after(TICK_S, count_down, ticks_left - 1)
        else:
            deadline.reschedule(loop.time())

    async with asyncio.timeout(None) as deadline:
        timer.set_after(0, count_down, TICKS_MAX)
        try:
            yield
        finally:
            timer.cancel()


def may_report_port(node: NodeContext, broker_id: int) -> bool:
    """Whether the broker is known to run, and would report this node's port if it did not reach it."""
    return broker_id in node.quorum.connected_ids


def _describe(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "no answer"
    # The text that asyncio gives a refused connection repeats the address, and leaves out the cause.
    is_plain = error.errno is not None and type(error) in (OSError, ConnectionRefusedError)
    return os.strerror(error.errno or 0).lower() if is_plain else str(error) or type(error).__name__
