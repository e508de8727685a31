"""A test node's link to its parent process, which sends orders over a socket. The node ends when the parent does.

An order is a line with a JSON object `{"do": ..., ...}`. Each order gets an answer, `{}` or `{"error": text}`, before
the next order comes. No listener of the node leads to this code, so clients cannot cause a fault.
"""

import asyncio
import json
import math
import os
import socket
from typing import TYPE_CHECKING, Any, Final

from api.faults.failing_requests import FailingRequests
from broker.clock import SystemClock
from broker.event_log import logger
from broker.machine import Machine
from broker.node import Node
from runtime.background.backoff import poll_until

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

READ_BYTES: Final = 1 << 16
POLL_S: Final = 0.002
DELIVERY_S: Final = 8.0
"""How long a node waits for its next due record. That covers a failover, or the pause after a failed attempt."""

_log: Final = logger()


class MovedClock:
    """This machine's clocks, with a wall clock that a test can move instead of waiting for retention.

    The monotonic clock is not moved, so deadlines keep the real time.
    """

    def __init__(self) -> None:
        self.ahead_ms = 0
        self._real = SystemClock()  # it is compiled, and so can't be a base class here

    def wall_ms(self) -> int:
        return self._real.wall_ms() + self.ahead_ms

    def monotonic_ms(self) -> float:
        return self._real.monotonic_ms()


class ParentProcess:
    """Carries out the parent process's orders in this node, and holds the faults and the clock that they change."""

    def __init__(self, channel: socket.socket) -> None:
        self.failing = FailingRequests()
        self._clock = MovedClock()
        self.machine = Machine(clock=self._clock)
        self._channel = channel
        self._line = b""
        """What has arrived of the next order."""
        self._pipes: list[int] = []
        self._node: Node
        self._orders: dict[str, Callable[..., Awaitable[None]]] = {
            "wait": self._wait,
            "fail": self._fail,
            "set_clock": self._set_clock,
            "move_time": self._move_time,
            "deliver": self._deliver,
        }

    def take_orders(self, node: Node) -> None:
        """Begin to read orders from the socket, and to carry them out on `node`."""
        self._node = node
        node.clock_check.is_shared = True
        self._channel.settimeout(0)
        asyncio.get_running_loop().add_reader(self._channel, self._on_order)

    def _on_order(self) -> None:
        try:
            content, pipes, _, _ = socket.recv_fds(self._channel, READ_BYTES, 1)
        except BlockingIOError:
            return
        except OSError:
            content = b""
            pipes = []
        if not content:
            os._exit(0)  # the parent has ended, and with it the purpose of this node
        self._line += content
        self._pipes += pipes
        if content.endswith(b"\n"):
            self._node.tasks.start(self._answer(json.loads(self._line), self._pipes), "order of the parent process")
            self._line = b""
            self._pipes = []

    async def _answer(self, order: dict[str, Any], pipes: list[int]) -> None:
        answer = {}
        try:
            await self._orders[order.pop("do")](*pipes, **order)
        except Exception as error:  # noqa: BLE001 - the parent waits for an answer in any case
            answer = {"error": str(error)}
            if not isinstance(error, ValueError):
                _log.exception("order failed")
            for pipe in pipes:
                os.close(pipe)
        await self._node.loop.sock_sendall(self._channel, json.dumps(answer).encode() + b"\n")

    async def _wait(self, *, brokers: list[int]) -> None:
        """Wait until this node is ready and knows that these brokers are in service."""
        await poll_until(lambda: self._is_settled(brokers), POLL_S)

    def _is_settled(self, brokers: list[int]) -> bool:
        node = self._node
        return (
            all((broker := node.image.brokers.get(broker_id)) and broker.in_service for broker_id in brokers)
            and not node.readiness()
            and node.reporter.view().has_controller_session
        )

    async def _fail(self, pipe: int, *, api: str, error: str) -> None:
        self.failing.add(api, error, pipe)

    async def _set_clock(self, *, ahead_ms: int) -> None:
        """Set the wall clock of a starting node as far ahead as the other nodes' clocks are.

        This must happen before the node compares stored due times with its clock.
        """
        self._clock.ahead_ms = ahead_ms

    async def _move_time(self, *, ahead_ms: int) -> None:
        skipped_ms = ahead_ms - self._clock.ahead_ms
        self._clock.ahead_ms = ahead_ms
        # The monotonic clock is not moved, because all sessions would end. Queues measure their times by that clock, so
        # they must skip the time themselves.
        if (queues := self._node.shares.running_leader) is not None and skipped_ms > 0:
            queues.skip_time(skipped_ms)
        await self._node.shares.needed_records.update_all()
        self._node.apply_retention()

    async def _deliver(self, *, brokers: list[int]) -> None:
        """Wait until this node has written the schedules that are due, unless the test's own faults prevent that."""
        schedules = self._node.coordinators.schedules
        loop = self._node.loop
        until_ms = self._clock.wall_ms()
        fewest_count = math.inf
        deadline_s = math.inf
        while not schedules.hurry(until_ms, brokers) and loop.time() < deadline_s:
            if (pending_count := sum(shard.core.count for shard in schedules.loaded_shards())) < fewest_count:
                fewest_count = pending_count
                deadline_s = loop.time() + DELIVERY_S
            await asyncio.sleep(POLL_S)
