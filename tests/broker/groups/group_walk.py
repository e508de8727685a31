"""A random walk of the members of one group, with checks of the coordinator at every step."""

import random

from broker.groups.records import GroupMetadataValue, GroupRecord, OffsetRecord, read_record
from tests.broker.groups.conversation import Conversation
from wire.errors import ErrorCode
from wire.messages.join_group import JoinGroupResponse

PARTITIONS = 4
STEPS = 400


class Client:
    """One consumer that follows the protocol as a client does."""

    def __init__(self, name: str, *, is_static: bool) -> None:
        self.name = name
        self.instance_id = name if is_static else None
        self.member_id = ""
        self.joining: int | None = None
        self.syncing: int | None = None
        self.joined: JoinGroupResponse | None = None
        self.owned: list[int] = []

    def restart(self) -> None:
        self.member_id, self.joining, self.syncing, self.joined, self.owned = "", None, None, None, []

    def on_error(self, code: ErrorCode) -> None:
        """Give up the assignment, and the member id if the coordinator refuses it."""
        self.joined, self.owned = None, []
        if code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID):
            self.member_id = ""


class Walk:
    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        delay_ms = self.chance.choice([0, 0, 300])
        self.group = Conversation(is_prompt=False, initial_rebalance_delay_ms=delay_ms, members_max=5)
        count = self.chance.choice([2, 3, 6])
        self.clients = [Client(f"c{number}", is_static=number % 3 == 0) for number in range(count)]
        self.trouble = self.chance.choice([0.2, 1, 3])
        self.offset = 0

    # ---- steps

    def step(self) -> None:
        client = self.chance.choice(self.clients)
        for one in self.clients:
            if self.chance.random() < 0.4:
                self.listen(one)
        does = [self.join, self.heartbeat, self.commit, self.write, self.time, self.rarely]
        (do,) = self.chance.choices(does, [1 if client.joined else 4, 5, 6, 6, 2, self.trouble])
        do(client)
        self.check()

    def join(self, client: Client) -> None:
        if client.joining is None and client.syncing is None:
            version = self.chance.choice([3, 4, 9])
            client.joining = self.group.join(
                client.member_id, name=client.name, instance_id=client.instance_id, version=version,
                rebalance_timeout_ms=20_000,
            )  # fmt: skip

    def listen(self, client: Client) -> None:
        if client.joining in self.group.answers:
            joined = self.group.joined(client.joining)
            client.joining = None
            self.on_joined(client, joined)
        elif client.syncing in self.group.answers:
            synced = self.group.synced(client.syncing)
            client.syncing = None
            if synced.error_code:
                client.on_error(ErrorCode(synced.error_code))
            else:
                client.owned = list(synced.assignment)

    def on_joined(self, client: Client, joined: JoinGroupResponse) -> None:
        if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            client.member_id = joined.member_id
        elif joined.error_code:
            client.on_error(ErrorCode(joined.error_code))
        else:
            client.member_id, client.joined, client.owned = joined.member_id, joined, []
            ids = [member.member_id for member in joined.members]
            shares = {one: bytes(range(at, PARTITIONS, len(ids))) for at, one in enumerate(ids)}
            assignments = {} if joined.skip_assignment else shares
            client.syncing = self.group.sync(joined, assignments, instance_id=client.instance_id)

    def heartbeat(self, client: Client) -> None:
        if client.joined is not None:
            code = self.group.heartbeat(client.joined, instance_id=client.instance_id)
            if code is ErrorCode.REBALANCE_IN_PROGRESS:
                self.join(client)
            elif code is not ErrorCode.NONE:
                client.on_error(code)

    def commit(self, client: Client) -> None:
        if client.joined is None or not client.owned:
            return
        self.offset += 1
        joined = client.joined
        self.group.commit(
            self.offset, joined.member_id, joined.generation_id, instance_id=client.instance_id,
            partition=self.chance.choice(client.owned), metadata=f"{joined.member_id} {joined.generation_id}",
        )  # fmt: skip

    def write(self, _: Client) -> None:
        if self.group.in_doubt:
            self.group.commit_log(self.chance.randrange(1, len(self.group.in_doubt) + 1))

    def time(self, _: Client) -> None:
        self.group.wait(self.chance.choice([1, 100, 300, 4000]))

    def rarely(self, client: Client) -> None:
        does = [self.crash, self.double, self.leave, self.hang_up, self.late, self.refuse, self.fail_over]
        self.chance.choice(does)(client)

    def crash(self, client: Client) -> None:
        self.hang_up(client)
        client.restart()

    def double(self, client: Client) -> None:
        """Start a static member a second time; the coordinator fences the first one."""
        if client.instance_id is not None and len(self.clients) < 8:
            ghost = Client(client.name, is_static=True)
            ghost.__dict__.update(client.__dict__)
            self.clients.append(ghost)
            client.restart()

    def leave(self, client: Client) -> None:
        if client.member_id:
            self.group.leave(client.member_id, client.instance_id)
            self.hang_up(client)
            client.restart()

    def hang_up(self, client: Client) -> None:
        for call in (client.joining, client.syncing):
            if call is not None:
                self.group.hang_up(call)
        client.joining = client.syncing = None

    def late(self, _: Client) -> None:
        """Time out all writes in doubt; the log commits them later."""
        for write in self.group.in_doubt:
            write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, self.group.now)
        self.group.carry_out()

    def refuse(self, _: Client) -> None:
        self.group.refuse_writes(ErrorCode.COORDINATOR_NOT_AVAILABLE)

    def fail_over(self, _: Client) -> None:
        """Change the coordinator; the log keeps some of the writes in doubt and loses the rest."""
        kept = self.chance.randrange(len(self.group.in_doubt) + 1)
        for write in self.group.in_doubt[:kept]:
            self.group.log += write.records
        before, self.group = self.group, self.group.successor()
        for client in self.clients:
            self.listen_last(before, client)

    def listen_last(self, before: Conversation, client: Client) -> None:
        """Deliver answers that the old coordinator sent; the other calls fail, and clients find the new coordinator."""
        for call in (client.joining, client.syncing):
            if call is not None and call in before.answers:
                self.group.answers[call] = before.answers[call]
        if client.joining not in self.group.answers:
            client.joining = None
        if client.syncing not in self.group.answers:
            client.syncing = None

    # ---- checks

    def check(self) -> None:
        group = self.group.core.groups.get("g")
        if group is None:
            return
        members = list(group.members)
        assert sum(one.joining is not None for one in members) == group.members.joining_count
        assert sum(one.metadata_bytes for one in members) == group.members.metadata_bytes
        assert len(members) <= 2 * 5
        if members and group.state != "PreparingRebalance":
            assert group.leader_id in {one.member_id for one in members}
        for member in members:
            is_watched = any(key.member_id == member.member_id for key in self.group.core.effects.deadlines._at_ms)
            assert is_watched or member.joining is not None or member.syncing is not None, "no deadline"

    def check_log(self) -> None:
        """Check that each commit is by a member of the latest generation in the log, and that generations only grow."""
        last: GroupMetadataValue | None = None
        for key, value in self.group.log:
            record = read_record(key, value)
            match record:
                case GroupRecord(_, stored):
                    if stored is not None and last is not None and stored.members:
                        assert stored.generation >= last.generation
                    last = stored
                case OffsetRecord(_, _, committed):
                    assert committed is not None
                    member_id, generation_id = committed.metadata.split(" ")
                    assert last is not None
                    assert last.generation == int(generation_id), "a commit of another generation"
                    assert member_id in {member.member_id for member in last.members}, "a commit of an unknown member"

    def check_end(self) -> None:
        """Check the log, that the coordinator's offsets are those in the log, and that each call gets its answer."""
        self.group.commit_log()
        self.check_log()
        assert dict(self.group.successor().core.offsets.committed("g")) == dict(self.group.core.offsets.committed("g"))
        for _ in range(20):
            self.group.wait(30_000)
            self.group.commit_log()
        waiting = {client.joining for client in self.clients} | {client.syncing for client in self.clients}
        assert not {call for call in waiting if call is not None} - self.group.answers.keys(), "no answer"


def walk(seed: int) -> Walk:
    made = Walk(seed)
    for _ in range(STEPS):
        made.step()
    made.check_end()
    return made
