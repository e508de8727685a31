"""kombu's transport: one connection, which wakes Celery's thread when its channels have messages."""

import atexit
import contextlib
import math
import os
import socket
import weakref
from typing import Any, Final, Self

from kombu import Connection
from kombu.asynchronous import Hub
from kombu.transport import virtual

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.celery import worker_hooks
from kraft_log.celery.application import may_be_worker
from kraft_log.celery.channel import Channel, ClusterUnavailableError, ProcessState
from kraft_log.celery.running_worker import pool_of, running_workers
from kraft_log.celery.settings import DEFAULT_PORT, read_settings
from kraft_log.core.logs import enable_log
from kraft_log.core.queues.worker import WATCH_S
from kraft_log.core.release import VERSION
from kraft_log.core.runtimes.blocking_runtime import ThreadSignal, run
from kraft_log.errors import OutcomeUnknown, Refused, Unavailable

_states: Final[dict[object, ProcessState]] = {}
_parents_states: Final[dict[object, ProcessState]] = {}
_transports: Final["weakref.WeakSet[Transport]"] = weakref.WeakSet()


@methods_hide_locals
class Transport(virtual.Transport):
    """The transport for `kraft://`. Celery's setting `broker_transport` may name it as `kraft_log.celery:Transport`."""

    Channel = Channel
    pool_of = staticmethod(pool_of)
    driver_type = driver_name = "kraft"
    default_port = DEFAULT_PORT
    implements = virtual.Transport.implements.extend(
        asynchronous=True, batch_publish=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    recoverable_connection_errors = (*virtual.Transport.connection_errors, Unavailable, OutcomeUnknown)
    connection_errors = (*recoverable_connection_errors, ClusterUnavailableError)
    channel_errors = (*virtual.Transport.channel_errors, Refused)

    def __init__(self, client: Connection, **options: Any) -> None:
        super().__init__(client, **options)
        self._settings = read_settings(client)
        self.supports_batch_publish = self._settings.batches
        self._state_key = repr(self._settings), self._settings.client["password"]  # the `repr` hides the password
        self._has_news = ThreadSignal()
        self._hub: Hub | None = None
        self._wakeup_sockets: tuple[socket.socket, ...] = ()
        _transports.add(self)
        enable_log()
        worker_hooks.install(self.driver_type, has_password=bool(client.password))
        if may_be_worker():
            # The pool forks before the worker connects, and its children should inherit the password that works now.
            with contextlib.suppress(OSError, ValueError):  # `establish_connection` raises it again
                self.process_state()

    @property
    def default_connection_params(self) -> dict[str, object]:
        """None, so that without a host the client finds its cluster as usual."""
        return {}

    def driver_version(self) -> str:
        return VERSION

    def process_state(self) -> ProcessState:
        key = self._state_key
        return _states.get(key) or _states.setdefault(key, ProcessState(self._settings, _parents_states.get(key)))

    def establish_connection(self) -> Self:
        """Check that a node responds. The sockets belong to the clients, which all connections share."""
        application = self.process_state().application
        # A running worker connects for its first reply, and must not take an outage for a lost connection.
        if (client := application.client) is not application.worker_client and not running_workers:
            client.api.using(timeout_s=self.client.connect_timeout or Connection.connect_timeout).list_clusters()
        super().establish_connection()
        return self

    def close_connection(self, connection: Self) -> None:
        super().close_connection(connection)
        if self._hub is not None:
            self._hub.remove(self._wakeup_sockets[0])
        self._close_wakeup_sockets()

    def _close_wakeup_sockets(self) -> None:
        sockets, self._wakeup_sockets = self._wakeup_sockets, ()
        self._hub = None
        for end in sockets:
            end.close()

    def forget_parent(self) -> None:
        """Drop what a forked child has inherited, without touching its parent's tasks, mutexes or event loop."""
        self._has_news = ThreadSignal()
        self._close_wakeup_sockets()
        for channel in self.channels:
            channel.forget_consumers()

    def wake(self) -> None:
        """Make Celery's thread look for messages. Any thread may call this."""
        self._has_news.set()
        if sockets := self._wakeup_sockets:
            with contextlib.suppress(OSError):  # it is full or closed
                sockets[1].send(b"!")

    def register_with_event_loop(self, _connection: Self, loop: Hub) -> None:
        sockets = self._wakeup_sockets or socket.socketpair()
        for end in sockets:
            end.setblocking(False)
        self._wakeup_sockets = sockets
        self._hub = loop
        loop.add_reader(sockets[0], self._on_wakeup, sockets[0])
        self.wake()

    def _on_wakeup(self, reader: socket.socket) -> None:
        # Each iteration of the loop gets one message, because the solo pool runs the task right here, and a shutdown
        # must not wait for all prefetched tasks. The socket stays readable until none is left.
        if not self._deliver_one():
            with contextlib.suppress(BlockingIOError):
                reader.recv(4096)
            if self._deliver_one():
                self.wake()

    def _deliver_one(self) -> bool:
        """Deliver one message, or return False. Private queues go first, so that a revoke overtakes its task."""
        channels = list(self.channels)
        return any(each.deliver_private() for each in channels) or any(each.deliver_task() for each in channels)

    def drain_events(self, _connection: Self, timeout: float | None = None) -> None:
        """Deliver one message, or raise TimeoutError. Programs without an event loop call this."""
        deadline_s = monotonic() + (math.inf if timeout is None else timeout)
        while True:
            self._has_news.clear()
            if self._deliver_one():
                return
            if (left_s := deadline_s - monotonic()) <= 0:
                raise TimeoutError
            run(self._has_news.wait(min(left_s, WATCH_S)))


def _after_fork() -> None:
    running_workers.clear()
    _parents_states.update(_states)
    _states.clear()
    for transport in list(_transports):
        transport.forget_parent()


@atexit.register
def _finish_background_requests() -> None:
    for state in list(_states.values()):
        state.private_queues.wait_for_events()
        state.enlistment.wait()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_after_fork)
