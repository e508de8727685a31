"""kombu's channel, which maps AMQP's methods to task queues, bindings and mailboxes.

Threads talk to the cluster, but only the thread that calls `deliver_private` and `deliver_task` runs callbacks.
"""

import functools
import re
import uuid
from collections.abc import Callable
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError, OperationalError
from kombu.transport import virtual
from kombu.utils import json

from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.celery import task_queues
from kraft_log.celery.application import Application, Envelope, warn_once
from kraft_log.celery.batches import PublishBatch
from kraft_log.celery.bindings import MAILBOXES, Binding, Bindings
from kraft_log.celery.feed import Delivery, Feed, acquire_one
from kraft_log.celery.private_parts import check_channel
from kraft_log.celery.private_queues import Mailbox, PrivateQueues, has_only_mailboxes
from kraft_log.celery.settings import Settings
from kraft_log.celery.share_group import Enlistment
from kraft_log.core.logs import log
from kraft_log.core.protocol.error_codes import TOPIC_NOT_FOUND
from kraft_log.core.queues.handlers import ACCEPT, GIVE_BACK, JobOutcome
from kraft_log.core.queues.job_locks import JOBS_MAX, LAST_VERDICTS_S
from kraft_log.errors import OutcomeUnknown, Refused, Unavailable
from kraft_log.records import Message

P = ParamSpec("P")
T = TypeVar("T")

UNLIMITED_PREFETCH_COUNT: Final = 1_000
_GENERATED_NAME: Final = re.compile(r"(amq\.gen-)?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class ClusterUnavailableError(OperationalError):
    """The client's retries have timed out. kombu does not retry this error, which would multiply the wait."""


def _without_kombus_retries(method: Callable[P, T]) -> Callable[P, T]:
    @functools.wraps(method)
    def call(*arguments: P.args, **keywords: P.kwargs) -> T:
        try:
            return method(*arguments, **keywords)
        except (Unavailable, OutcomeUnknown) as error:
            raise ClusterUnavailableError(str(error)) from error

    return call


class ProcessState:
    """What all channels of an application share in one process."""

    def __init__(self, settings: Settings, parent: "ProcessState | None") -> None:
        self.application: Application = Application(settings, parent.application.password if parent else None)
        self.bindings: Bindings = Bindings(self.application, parent.bindings if parent else None)
        self.private_queues = PrivateQueues(self.application)
        self.enlistment = Enlistment(self.application)
        self.declared_queues: set[str] = set()
        """The lasting queues that this process has declared. Their topics are created at their first use."""


class _Consumer(NamedTuple):
    callback: Callable[[virtual.Message], object]
    no_ack: bool
    mailbox: Mailbox | None


class _QueueLengths(NamedTuple):
    """Stands in for the client of Redis, which some applications ask for the length of a queue."""

    application: Application

    @_without_kombus_retries
    def llen(self, name: str) -> int:
        return task_queues.waiting_count(self.application, name) or 0


@methods_hide_locals
class Channel(virtual.Channel):
    do_restore = False  # kombu would publish copies of the unacknowledged messages

    def __init__(self, connection: virtual.Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        check_channel(self)
        self._shared: Callable[[], ProcessState] = connection.process_state
        self._wake: Callable[[], None] = connection.wake
        self.supports_batch_publish: bool = connection.supports_batch_publish
        self._temporary_queues: set[str] = set()
        self.forget_consumers()

    def forget_consumers(self) -> None:
        """Begin without consumers and messages. A forked child calls this, and so leaves them to its parent."""
        self.unsettled: dict[int, Delivery] = {}
        self.unstarted: dict[int, bool] = {}
        """The tags of the unsettled tasks that a worker has not given to its pool. Only one thread can `pop` each."""
        self._consumer_by_queue: dict[str, _Consumer] = {}
        self._feed: Feed | None = None
        self._stopped_feeds: list[Feed] = []

    @property
    def client(self) -> _QueueLengths:
        return _QueueLengths(self._shared().application)

    # ---- declaring

    def enlist_queues(self, queues: set[str]) -> None:
        """Add these queues and those of all bindings to the group."""
        shared = self._shared()
        queues = (queues | shared.bindings.queues()) - shared.private_queues.mailboxes.keys()
        shared.enlistment.add(map(shared.application.topic_of, queues))

    @_without_kombus_retries
    def queue_declare(self, queue: str = "", passive: bool = False, **options: Any) -> queue_declare_ok_t:
        shared = self._shared()
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if passive:
            count = task_queues.waiting_count(shared.application, queue)
            if count is None and queue not in {
                *shared.declared_queues,
                *shared.private_queues.mailboxes,
                *self._temporary_queues,
            }:
                raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404")
            return queue_declare_ok_t(queue, count or 0, 0)
        if not (options.get("auto_delete") or options.get("exclusive")):
            shared.declared_queues.add(queue)
        elif _GENERATED_NAME.fullmatch(queue):  # as for the results of rpc://
            shared.private_queues.open_mailbox(Binding("", "direct", queue, queue))
        else:
            self._temporary_queues.add(queue)
        return queue_declare_ok_t(queue, 0, 0)

    @_without_kombus_retries
    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if not exchange:
            return
        shared = self._shared()
        binding = self._binding(queue, exchange, routing_key)
        if self._is_private(binding):
            shared.private_queues.open_mailbox(binding)
            self._temporary_queues.discard(queue)
            # Generated keys would fill the table, so one binding stands for all of them.
            is_generated = _GENERATED_NAME.search(binding.routing_key)
            binding = Binding(exchange, "fanout", "", MAILBOXES) if is_generated else binding._replace(queue=MAILBOXES)
        if not has_only_mailboxes(exchange):
            shared.bindings.add(binding)

    def _is_private(self, binding: Binding) -> bool:
        if has_only_mailboxes(binding.exchange) or binding.queue in self._shared().private_queues.mailboxes:
            return True
        # `auto_delete` alone does not make a queue private, because workers may share such a queue.
        is_subscription = binding.exchange_type == "topic" and bool(_GENERATED_NAME.search(binding.queue))
        return binding.queue in self._temporary_queues and (binding.exchange_type == "fanout" or is_subscription)

    def _binding(self, queue: str, exchange: str, routing_key: str | None) -> Binding:
        exchange_type = self.state.exchanges.get(exchange, {}).get("type", "direct")
        if exchange_type not in self.exchange_types:
            raise ChannelError(f"exchange {exchange!r} has the type {exchange_type}: use direct, topic or fanout")
        return Binding(exchange, exchange_type, routing_key or "", queue)

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        # This connection may not have declared the exchange, and then does not know its type.
        bindings = {Binding(exchange, each, routing_key or "", queue) for each in self.exchange_types}
        if mailbox := self._shared().private_queues.mailboxes.get(queue):
            mailbox.bindings -= bindings
        self._shared().bindings.remove(lambda binding: binding in bindings)

    def queue_purge(self, queue: str, **_: Any) -> int:
        return task_queues.purge(self._shared().application, queue)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        """Purge and unbind a queue. Its topic stays, and it always counts as used, since its consumers are unknown."""
        shared = self._shared()
        if queue in shared.private_queues.mailboxes:
            shared.private_queues.close_mailbox(queue)
        elif not if_unused and not (if_empty and task_queues.waiting_count(shared.application, queue)):
            if not if_empty:
                self.queue_purge(queue)
            shared.bindings.remove(lambda binding: binding.queue == queue)

    def after_reply_message_received(self, queue: str) -> None:
        self._shared().private_queues.close_mailbox(queue)

    # ---- publishing

    @_without_kombus_retries
    def basic_publish(
        self,
        message: Envelope,
        exchange: str | None,
        routing_key: str | None,
        batch: PublishBatch | None = None,
        **_: Any,
    ) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        shared = self._shared()
        exchange = exchange or ""
        routing_key = routing_key or ""
        if message["properties"].get("priority"):
            warn_once("Kraft ignores the priority of a task: use a queue for urgent tasks, and share.urgent.topics")
        if has_only_mailboxes(exchange):
            queues = {MAILBOXES}
        elif exchange:
            queues = shared.bindings.queues_for(exchange, routing_key)
        elif routing_key not in shared.declared_queues and _GENERATED_NAME.fullmatch(routing_key):
            # A result of rpc:// is no task. A forked process does not know the queues that its parent has declared.
            is_private = "task" not in message["headers"] or routing_key in shared.private_queues.mailboxes
            queues = {MAILBOXES if is_private else routing_key}
        else:
            queues = {routing_key} if routing_key else set()
        if not queues:
            warn_once("dropping messages for exchange %r with routing key %r: no queue is bound", exchange, routing_key)
        for queue in queues:
            if queue == MAILBOXES:
                shared.private_queues.send(exchange, routing_key, message)
            elif task_queues.put(shared.application, topic := shared.application.topic_of(queue), message, batch):
                shared.enlistment.add([topic])

    def create_publish_batch(self, max_size: int) -> PublishBatch:
        return PublishBatch(self, self._write_batch, max_size)

    @_without_kombus_retries
    def _write_batch(self, topic: str, messages: list[Message]) -> None:
        shared = self._shared()
        shared.application.with_topic(topic, lambda topic: shared.application.client.send_many(topic, messages))
        shared.enlistment.add([topic])

    def _next_delivery_tag(self) -> int:
        return int(next(self._delivery_tags))

    # ---- consuming

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **_: Any) -> None:
        mailbox = self._shared().private_queues.mailboxes.get(queue)
        self._consumers.add(consumer_tag)
        consumer = _Consumer(callback, no_ack, mailbox)
        self._tag_to_queue[consumer_tag] = queue
        self._consumer_by_queue[queue] = consumer
        if mailbox:
            mailbox.listen(self._wake)
        else:
            self._stop_feed()
        self._wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        self._consumers.discard(consumer_tag)
        queue = self._tag_to_queue.pop(consumer_tag, None)
        if (consumer := self._consumer_by_queue.pop(queue, None)) is None:
            return
        if consumer.mailbox is None:
            self._stop_feed()
        elif _GENERATED_NAME.fullmatch(queue):  # rpc:// cancels after each result, and comes back for the next
            consumer.mailbox.listen(None)
        else:
            self._shared().private_queues.close_mailbox(queue)

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        super().basic_qos(prefetch_size, prefetch_count, apply_global)
        if self._feed:
            self._feed.recount_slots()

    def _slots_count(self) -> int:
        held_count = sum(feed.held_count for feed in self._stopped_feeds)
        return min(int(self.qos.prefetch_count or UNLIMITED_PREFETCH_COUNT), JOBS_MAX) - held_count

    def _stop_feed(self) -> None:
        """Stop acquiring. `deliver_task` starts a new feed for the queues that have consumers by then."""
        if feed := self._feed:
            feed.stop()
            self._feed = None
            self._stopped_feeds = [each for each in (*self._stopped_feeds, feed) if each.thread.is_alive()]
            self._wake()

    def deliver_private(self) -> bool:
        """Pass one message of a mailbox to its consumer, or return False."""
        for consumer in list(self._consumer_by_queue.values()):
            if consumer.mailbox and (delivery := _take(consumer.mailbox)):
                self._deliver(delivery, consumer)
                return True
        return False

    def deliver_task(self) -> bool:
        """Pass one task to its consumer, or return False. Raises the error with which the feed has ended."""
        if self._feed is None:
            if queues := [queue for queue, consumer in self._consumer_by_queue.items() if consumer.mailbox is None]:
                pool = self.connection.pool_of(self)
                self._feed = Feed(self._shared().application, queues, pool, self._slots_count, self._wake)
        elif taken := (feed := self._feed).take():
            queue, delivery = taken
            self._deliver(delivery, self._consumer_by_queue[queue])
            feed.is_delivering = False
            return True
        elif failure := self._feed.failure:
            self._stop_feed()
            if not (isinstance(failure, Refused) and failure.code == TOPIC_NOT_FOUND):
                raise failure
            log.warning("recreating the topic of a queue: %s", failure)
        return False

    def _deliver(self, delivery: Delivery, consumer: _Consumer) -> None:
        if message := self._open(delivery, no_ack=consumer.no_ack):
            consumer.callback(message)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> virtual.Message | None:
        if mailbox := self._shared().private_queues.mailboxes.get(queue):
            mailbox.catch_up()
        delivery = _take(mailbox) if mailbox else acquire_one(self._shared().application, queue)
        return delivery and self._open(delivery, no_ack=no_ack)

    def _open(self, delivery: Delivery, *, no_ack: bool) -> virtual.Message | None:
        """Return kombu's message for a record, or reject a foreign record and return None."""
        tag = self._next_delivery_tag()
        job = delivery.job
        try:
            envelope = json.loads(delivery.value)
            envelope["properties"]["delivery_tag"] = tag
            envelope["properties"]["delivery_info"]["redelivered"] = job is not None and job.delivery_count > 1
            message = self.Message(envelope, channel=self)
        except Exception:  # noqa: BLE001 - kombu's decoders raise many kinds, and no record may stop all workers
            log.warning("rejected a record of %s that is no message of Celery", job.topic if job else "a private queue")
            delivery.settle(JobOutcome("reject", "the record is no message of Celery"))
            return None
        if no_ack:
            delivery.settle(ACCEPT)
        else:
            self.unsettled[tag] = delivery
        return message

    # ---- verdicts, which any thread may give; only the first one for a message counts

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        tags = [tag for tag in list(self.unsettled) if tag <= delivery_tag] if multiple else [delivery_tag]
        for tag in tags:
            self._settle(tag, ACCEPT)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        if requeue:
            self._settle(delivery_tag, JobOutcome("release", "Celery has requeued the task", is_ordinary_failure=True))
        else:
            self._settle(delivery_tag, JobOutcome("reject", "Celery has rejected the task, or does not know it"))

    def basic_recover(self, requeue: bool = False) -> None:  # noqa: ARG002 - any worker may get the tasks
        for tag in list(self.unsettled):
            self.give_back(tag)

    def give_back(self, delivery_tag: int) -> None:
        """Return a task to its queue without using one of its deliveries."""
        self._settle(delivery_tag, GIVE_BACK)

    def give_back_unstarted(self) -> None:
        """Acquire no more tasks, and give back those that the pool has not got."""
        if feed := self._feed:
            feed.stop()
        for tag in list(self.unstarted):
            if self.unstarted.pop(tag, False):
                self.give_back(tag)

    def _settle(self, delivery_tag: int, verdict: JobOutcome) -> None:
        self.unstarted.pop(delivery_tag, None)  # first, so that a task which is given back can never start here
        if delivery := self.unsettled.pop(delivery_tag, None):
            delivery.settle(verdict)

    def close(self) -> None:
        """Give back the unacknowledged tasks, and wait until the cluster has all verdicts."""
        self._stop_feed()
        self.basic_recover()
        super().close()
        while self._stopped_feeds:
            self._stopped_feeds.pop().thread.join(LAST_VERDICTS_S)


def _take(mailbox: Mailbox) -> Delivery | None:
    if (value := mailbox.take()) is None:
        return None
    return Delivery(value, lambda verdict: mailbox.values.appendleft(value) if verdict.name == "release" else None)
