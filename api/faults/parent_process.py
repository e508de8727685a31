"""The process that holds this node: it sends orders over a socket, and the node ends with that process.

An order is a JSON object `{"do": ..., ...}`, and each gets an answer, `{}` or `{"error": text}`, before the next one
comes. No listener leads here, so clients cannot cause a fault.
"""

import asyncio
import json
import os
import socket
from typing import TYPE_CHECKING, Any, Final

from api.faults.failing_requests import FailingRequests
from broker.clock import SystemClock
from broker.event_log import logger
from broker.machine import Machine
from broker.node import Node

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

ORDER_BYTES_MAX: Final = 1 << 16
POLL_S: Final = 0.002

_log: Final = logger()


class MovedClock(SystemClock):
    """This machine's clocks, with a wall time that a test can move instead of waiting for retention.

    Deadlines keep the real time.
    """

    def __init__(self) -> None:
        self.ahead_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.ahead_ms


class ParentProcess:
    """This node's end of the socket, and the faults that it has caused."""

    def __init__(self, channel: socket.socket) -> None:
        self.failing = FailingRequests()
        self._clock = MovedClock()
        self.machine = Machine(clock=self._clock)
        self._channel = channel
        self._node: Node
        self._orders: dict[str, Callable[..., Awaitable[None]]] = {
            "wait": self._wait,
            "fail": self._fail,
            "set_clock": self._set_clock,
            "move_time": self._move_time,
        }

    def take_orders(self, node: Node) -> None:
        """Carry out orders from now on."""
        self._node = node
        node.clock_check.is_shared = True
        self._channel.settimeout(0)
        asyncio.get_running_loop().add_reader(self._channel, self._on_order)

    def _on_order(self) -> None:
        try:
            content, pipes, _, _ = socket.recv_fds(self._channel, ORDER_BYTES_MAX, 1)
        except BlockingIOError:
            return
        except OSError:
            content, pipes = b"", []
        if not content:
            os._exit(0)  # the parent has ended, and with it the purpose of this node
        self._node.tasks.start(self._answer(json.loads(content), pipes), "order of the parent process")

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
        self._channel.send(json.dumps(answer).encode())

    async def _wait(self, *, brokers: list[int]) -> None:
        """Wait until this node is ready and knows that these brokers are in service."""
        while not self._is_settled(brokers):  # noqa: ASYNC110 - no event announces it
            await asyncio.sleep(POLL_S)

    def _is_settled(self, brokers: list[int]) -> bool:
        node = self._node
        return (
            all((one := node.image.brokers.get(broker_id)) and one.in_service for broker_id in brokers)
            and not node.readiness()
            and node.condition.view().has_controller_session
        )

    async def _fail(self, pipe: int, *, api: str, error: str) -> None:
        self.failing.add(api, error, pipe)

    async def _set_clock(self, *, ahead_ms: int) -> None:
        """Give a node that starts the time of the others, before it compares stored due times with its clock."""
        self._clock.ahead_ms = ahead_ms

    async def _move_time(self, *, ahead_ms: int) -> None:
        skipped_ms, self._clock.ahead_ms = ahead_ms - self._clock.ahead_ms, ahead_ms
        # The monotonic clock stays, or all sessions would end. So the queues, which count by it, are told.
        if (queues := self._node.shares.running_leader) is not None and skipped_ms > 0:
            queues.skip_time(skipped_ms)
        self._node.apply_retention()
