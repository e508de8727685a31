"""One consumer group on a virtual clock: a real coordinator and a real watch, with a made-up consumer and leader."""

from types import SimpleNamespace

from msgspec import msgpack

from broker.groups.consumer_protocol import encode_assignment
from broker.groups.lag.standstill import Unread
from broker.groups.lag.watch import LagWatch
from broker.groups.offsets import TopicPartition
from tests.broker.groups.conversation import Conversation

MINUTE_S = 60
HOUR_S = 3_600
DAY_S = 86_400
EXPIRY_S = 600


class Brokers:
    """Stands for the calls between brokers. One other broker keeps the coordinator's copies."""

    def __init__(self):
        self.incoming = self
        self._handlers = {}

    def serve(self, kind, handler, **_):
        self._handlers.setdefault(kind, handler)

    async def call(self, _broker_id, call):
        return await self._handlers[type(call)](msgpack.decode(msgpack.encode(call), type=type(call)))


class Shard:
    leads = True
    leader_epoch = 0
    replica = SimpleNamespace(key=(None, 0), is_isolated=False)

    def __init__(self, talk):
        self._talk = talk
        self.core = talk.core
        self.groups = talk.core.groups

    def can_write(self):
        return True

    def execute(self, event):
        event(self.core, self._talk.now)
        self._talk.carry_out()


class World:
    """The group `g`, and the topics `t` and `u` with one partition each. It stands for the node around the watch."""

    def __init__(self, round_s=10):
        self.round_s = round_s
        self.talk = Conversation(session_timeout_ms_max=1000 * DAY_S)
        self.now_s = 0
        self.ends = {"t": 0, "u": 0}
        self.topic = "t"
        self.member = None
        """The consumer's membership while its process lives."""
        self.reads = False
        self.reports = []
        """The time and the condition of each notice after each round."""
        self.clock = SimpleNamespace(monotonic_ms=lambda: self.talk.now_ms, wall_ms=lambda: self.talk.now_ms)
        image = self.talk.image
        self.image = SimpleNamespace(
            topic=image.topic,
            topics=image.topics,
            group_configs={},
            brokers={2: SimpleNamespace(broker_id=2, in_service=True)},
        )
        self.restart_all_nodes()

    def restart_all_nodes(self):
        self._brokers = Brokers()
        self.talk.core.gone_services = self.talk.successor().core.gone_services
        self.move_coordinator()

    def move_coordinator(self):
        self._shard = Shard(self.talk)
        self.on_last_leave = []
        self.watch = LagWatch(self, self, self._brokers)
        self.watch.unread_records = self

    # ---- the consumer

    def join(self, topic="t", *, reads=True):
        """Start the consumer. If its predecessor was killed, that one's session must have ended."""
        self.topic = topic
        self.reads = reads
        subscription = b"\0\0\0\0\0\1\0\1" + topic.encode()
        self.member = self.talk.joined(
            self.talk.join(session_timeout_ms=45_000 + 1000 * self.round_s, protocols={"range": subscription})
        )
        self.talk.sync(self.member, {self.member.member_id: encode_assignment([TopicPartition(topic, 0)])})

    def leave(self):
        for callback in self.on_last_leave:
            callback(self._shard, self.talk.current)
        self.talk.leave(self.member.member_id)
        self.member = None

    def kill(self):
        self.member = None

    def commit(self, offset):
        self.talk.commit(offset, self.member.member_id, self.member.generation_id, topic=self.topic)

    async def run(self, seconds, traffic=lambda _now_s: 0):
        """Let time pass. `traffic` returns how many records `t` gets before the round at a time."""
        for _ in range(seconds // self.round_s):
            self.now_s += self.round_s
            self.talk.wait(1000 * self.round_s)
            if self.member is not None:
                assert not self.talk.heartbeat(self.member)
                if self.reads and self.ends[self.topic] != (self.talk.offset(self.topic) or 0):
                    self.commit(self.ends[self.topic])
            if self.now_s % EXPIRY_S == 0 and self.talk.offset() is None:
                self.talk.core.offsets.expire(["g"], self.talk.now)
                self.talk.carry_out()
            self.ends["t"] += traffic(self.now_s)
            await self.watch.take_round()
            self.reports += [(self.now_s, finding.condition.label) for finding in self.watch.findings()]

    # ---- what the watch uses

    def loaded_shards(self):
        return [self._shard]

    serving_shards = loaded_shards

    def shard(self, _group_id):
        return self._shard

    def on_offsets_missing(self, _group_id):
        pass

    async def find(self, questions):
        for question, on_response in questions:
            end = self.ends[self.image.topics[question.topic_id].name]
            position = end if question.position is None else question.position
            on_response(
                Unread(position, position < end, position, None, (0, 0), is_at_start=position == 0, high_watermark=end)
            )
