"""The links between nodes: bounded memory, known peers only, one link to each peer, reconnection."""

import asyncio
import contextlib
import dataclasses
import socket
import struct
import subprocess
import sys
import textwrap
import uuid
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import structlog

from kraft.errors import OutcomeUnknown, PeerUnavailable
from kraft.peers import connection as peer_connection
from kraft.peers import transport as peer_transport
from kraft.peers.frames import Channel, FrameKind, Hello, ReplyKind, encode_frame
from kraft.peers.origins import dated_origin
from kraft.peers.transport import PeerTransport
from kraft.voter_set import Lineage, VoterSet
from kraft.voters import Voter
from tests.kraft.quorum_harness import CLUSTER_ID, directory_id, quorum_configs
from tests.waiting import until
from wire.errors import RefusedError

VOTE = {"type": "request_vote", "term": 7, "directory": bytes(16), "last_log_index": 5, "last_log_term": 6}


def append_entries(size_bytes: int) -> dict[str, object]:
    return {
        "type": "append_entries",
        "term": 1,
        "directory": bytes(16),
        "commit_index": 0,
        "prev_log_index": 0,
        "prev_log_term": 0,
        "entries": [(bytes(size_bytes), 1, 1)],
    }


def open_descriptors() -> int:
    return sum(1 for _ in Path("/proc/self/fd").iterdir())


class Peer:
    """A started transport that keeps the messages for its core."""

    def __init__(self, config) -> None:
        self.messages: list[tuple[int, dict]] = []
        self.linked: list[int] = []
        self.unlinked: list[int] = []
        self.wakes = 0
        self.transport = PeerTransport(config, wake=self.wake)
        self.transport.setOnMessageReceivedCallback(lambda voter, message: self.messages.append((voter.id, message)))
        self.transport.setOnNodeConnectedCallback(lambda voter: self.linked.append(voter.id))
        self.transport.setOnNodeDisconnectedCallback(lambda voter: self.unlinked.append(voter.id))

    def wake(self) -> None:
        self.wakes += 1

    def say(self, node_id: int, message: dict) -> bool:
        was_queued = self.transport.send(Voter(node_id), message)
        self.transport.flush()
        return was_queued


@pytest.fixture
async def start(tmp_path):
    """start(config) -> Peer; all are stopped at the end."""
    peers: list[Peer] = []

    async def start_one(config) -> Peer:
        peer = Peer(config)
        await peer.transport.start()
        peers.append(peer)
        return peer

    yield start_one
    await asyncio.gather(*(peer.transport.stop() for peer in peers))


@pytest.fixture
async def pair(start, tmp_path):
    """Two linked voters of three."""
    configs = quorum_configs(tmp_path, voters=3)
    one, two = await start(configs[1]), await start(configs[2])
    await until(lambda: one.linked and two.linked)
    return one, two


def listen_address(transport) -> tuple[str, int]:
    """The bound address, with the actual port if 0 was configured."""
    assert transport._server is not None
    return transport._server.sockets[0].getsockname()[:2]


async def raw_connection(peer: Peer) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection(*listen_address(peer.transport))


@contextlib.asynccontextmanager
async def sending(peer: Peer, *parts: bytes):
    """A connection that sends these bytes."""
    reader, writer = await raw_connection(peer)
    for part in parts:
        writer.write(part)
    try:
        yield reader
    finally:
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()


def hello_frame(**changes: object) -> bytes:
    hello = Hello("kraft-peer", 1, 1, CLUSTER_ID, 3, directory_id(3).bytes, (1, 2, 3))
    return bytes(encode_frame(FrameKind.HELLO, msgspec.structs.replace(hello, **changes)))


async def is_closed_by_peer(reader: asyncio.StreamReader) -> bytes:
    """What came before the end; TimeoutError where the connection stays open."""
    async with asyncio.timeout(10):
        try:
            return await reader.read(-1)
        except ConnectionError:
            return b""


class TestMessages:
    async def test_both_ends_learn_the_other_ones_id(self, pair):
        one, two = pair
        assert one.transport.directory_ids[2] == directory_id(2)
        assert two.transport.directory_ids[1] == directory_id(1)

    async def test_messages_arrive_in_order_and_wake_the_core(self, pair):
        one, two = pair
        wakes = one.wakes
        for term in range(200):
            two.transport.send(Voter(1), {**VOTE, "term": term})
        assert one.messages == []
        two.transport.flush()
        await until(lambda: len(one.messages) == 200)
        assert [(sender, message["term"]) for sender, message in one.messages] == [(2, term) for term in range(200)]
        assert one.wakes > wakes

    async def test_nothing_leaves_before_flush(self, pair):
        """S16: the core syncs its journal between the two."""
        one, two = pair
        two.transport.send(Voter(1), VOTE)
        answer_with(one, lambda *_: (ReplyKind.DONE, b"sent later, and here already"))
        await two.transport.requests.call(1, Channel.NODE, b"", timeout_s=5)
        assert one.messages == []
        two.transport.flush()
        await until(lambda: one.messages)

    async def test_a_message_without_a_link_is_refused(self, pair):
        one, _ = pair
        assert one.say(3, VOTE) is False

    async def test_a_slow_peer_loses_entries_and_never_memory(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        one = await start(configs[1])
        async with sending(one, hello_frame()):  # says hello as node 3 and never reads
            await until(lambda: 3 in one.linked)
            connection = one.transport.connection_of(3)
            queued = sum(one.say(3, append_entries(512 * 1024)) for _ in range(100))
            assert 0 < queued < 50
            assert connection.queued_bytes < 2 * peer_connection.SLOW_PEER_BYTES
            assert one.say(3, VOTE), "a vote is small and still goes"

    async def test_an_outbox_does_not_outgrow_the_bound_before_it_is_flushed(self, pair):
        one, _ = pair
        queued = sum(one.transport.send(Voter(2), append_entries(512 * 1024)) for _ in range(100))
        assert queued < 20


class TestStrangers:
    @pytest.mark.sampled(2)
    @pytest.mark.parametrize(
        "first_bytes",
        [
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            struct.pack(">IB", 2**32 - 1, FrameKind.HELLO),
            struct.pack(">IB", peer_connection.MAX_HELLO_FRAME_BYTES + 1, FrameKind.HELLO),
            struct.pack(">IB", 3, 99) + b"\x80\x80",
            bytes(encode_frame(FrameKind.RAFT, VOTE)),
            bytes(encode_frame(FrameKind.HELLO, ("kraft-peer", 1))),
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(300),
        ],
    )
    async def test_garbage_before_a_hello_closes_at_once(self, pair, first_bytes):
        one, two = pair
        async with sending(one, first_bytes) as reader:
            assert await is_closed_by_peer(reader) == b""
        assert two.say(1, VOTE)
        await until(lambda: one.messages, what="the good peer's messages still arrive")

    @pytest.mark.parametrize(
        "then",
        [
            struct.pack(">IB", 2**31 - 1, FrameKind.RAFT),
            struct.pack(">IB", 10, FrameKind.RAFT) + b"\xc1" * 9,
            struct.pack(">IB", 10, 77) + bytes(9),
            hello_frame(),
        ],
    )
    async def test_garbage_after_a_hello_closes_the_connection(self, start, tmp_path, then):
        one = await start(quorum_configs(tmp_path, voters=3)[1])
        async with sending(one, hello_frame(), then) as reader:
            await is_closed_by_peer(reader)
        await until(lambda: one.unlinked == [3])
        assert one.messages == []

    async def test_a_truncated_frame_is_never_delivered(self, start, tmp_path):
        one = await start(quorum_configs(tmp_path, voters=3)[1])
        async with sending(one, hello_frame(), bytes(encode_frame(FrameKind.RAFT, VOTE))[:-1]):
            await until(lambda: one.linked == [3])
        await until(lambda: one.unlinked == [3])
        assert one.messages == []

    async def test_silence_is_closed_after_the_deadline(self, pair, monkeypatch):
        one, _ = pair
        monkeypatch.setattr(peer_connection, "HELLO_TIMEOUT_S", 0.05)
        async with sending(one, hello_frame()[:7]) as reader:
            assert await is_closed_by_peer(reader) == b""

    async def test_many_connections_without_a_hello_do_not_block_peers(self, start, tmp_path, monkeypatch):
        monkeypatch.setattr(peer_transport, "MAX_UNIDENTIFIED", 5)
        configs = quorum_configs(tmp_path, voters=3)
        one = await start(configs[1])
        async with contextlib.AsyncExitStack() as crowd:
            for _ in range(5):
                await crowd.enter_async_context(sending(one))
            last = await crowd.enter_async_context(sending(one))
            assert await is_closed_by_peer(last) == b""
        two = await start(configs[2])
        # Both nodes may dial by now, so a first link may be replaced.
        await until(lambda: 2 in one.transport.connected_ids() and 1 in two.transport.connected_ids())

    async def test_raft_messages_of_a_non_voter_are_refused(self, start, tmp_path):
        one = await start(quorum_configs(tmp_path, voters=3)[1])
        frames = hello_frame(node_id=9), bytes(encode_frame(FrameKind.RAFT, VOTE))
        async with sending(one, *frames) as reader:
            await is_closed_by_peer(reader)
        assert one.messages == []

    async def test_another_cluster_is_refused_and_that_is_said_once(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        with structlog.testing.capture_logs() as log:
            one = await start(configs[1])
            for _ in range(3):
                async with sending(one, hello_frame(cluster_id="another")) as reader:
                    assert b"belongs to cluster another" in await is_closed_by_peer(reader)
        refusals = [entry for entry in log if "belongs to cluster another" in entry.get("reason", "")]
        assert len(refusals) == 1
        assert one.linked == []

    async def test_a_node_of_another_cluster_gets_the_reason(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        with structlog.testing.capture_logs() as log:
            one = await start(configs[1])
            two = await start(dataclasses.replace(configs[2], cluster_id="another"))
            await until(lambda: any(entry.get("peer_id") == 1 for entry in log))
        assert one.linked + two.linked == []


class TestLinks:
    async def test_a_new_connection_closes_the_one_that_it_replaces(self, start, tmp_path):
        one = await start(quorum_configs(tmp_path, voters=3)[1])
        async with sending(one, hello_frame()) as first:
            await until(lambda: one.linked == [3])
            async with sending(one, hello_frame()):
                await until(lambda: one.linked == [3, 3])
                await is_closed_by_peer(first)
                assert one.unlinked == [3]
                assert len(one.transport.connected_ids()) == 1
                assert one.say(3, VOTE)

    async def test_a_peer_that_comes_back_is_linked_again(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        one, two = await start(configs[1]), await start(configs[2])
        await until(lambda: one.linked and two.linked)
        await one.transport.stop()
        await until(lambda: two.unlinked == [1])
        again = await start(configs[1])
        await until(lambda: again.linked == [2] and two.linked == [1, 1])
        assert two.say(1, VOTE)
        await until(lambda: again.messages)

    async def test_only_the_configured_address_is_bound(self, pair):
        one, _ = pair
        host, port = listen_address(one.transport)
        assert host == "127.0.0.1"
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.2", port)

    async def test_a_port_in_use_is_an_error_at_start(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        with socket.create_server(configs[1].listen), pytest.raises(OSError, match="address already in use"):
            await PeerTransport(configs[1], wake=lambda: None).start()

    async def test_stop_leaves_no_socket_behind(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=3)
        before = open_descriptors()
        one, two = await start(configs[1]), await start(configs[2])
        await until(lambda: one.linked and two.linked)
        await asyncio.gather(one.transport.stop(), two.transport.stop())
        await until(lambda: open_descriptors() == before)


@pytest.fixture
async def asking(start, tmp_path) -> tuple[Peer, Peer]:
    """A voter and an observer that are linked; the observer dialed."""
    configs = quorum_configs(tmp_path, voters=1, observers=1)
    voter, observer = await start(configs[1]), await start(configs[2])
    await until(lambda: voter.transport.connected_ids() and observer.transport.connected_ids())
    return voter, observer


def answer_with(peer: Peer, answer: Callable[[int, bytes], tuple[ReplyKind, bytes] | None]) -> list[bytes]:
    asked: list[bytes] = []

    def handler(node_id, payload, reply) -> None:
        asked.append(payload)
        found = answer(node_id, payload)
        if found is not None:
            reply(*found)

    peer.transport.requests.set_handler(Channel.NODE, handler)
    return asked


class TestRequests:
    async def test_both_sides_ask_over_the_one_connection(self, asking):
        voter, observer = asking
        for one, other, other_id in ((voter, observer, 2), (observer, voter, 1)):
            answer_with(other, lambda node_id, payload: (ReplyKind.DONE, b"%d:%s" % (node_id, payload)))
            answer = await one.transport.requests.call(other_id, Channel.NODE, b"q", timeout_s=5)
            assert answer == b"%d:q" % (3 - other_id)

    async def test_concurrent_requests_each_get_their_own_answer(self, asking):
        voter, observer = asking
        held = []
        voter.transport.requests.set_handler(Channel.NODE, lambda _, payload, reply: held.append((payload, reply)))
        calls = [
            asyncio.ensure_future(observer.transport.requests.call(1, Channel.NODE, b"%d" % n, timeout_s=5))
            for n in range(200)
        ]
        await until(lambda: len(held) == 200)
        for payload, reply in reversed(held):
            reply(ReplyKind.DONE, payload * 2)
        assert await asyncio.gather(*calls) == [b"%d" % n * 2 for n in range(200)]

    async def test_a_request_without_a_link_is_peer_unavailable(self, asking):
        _, observer = asking
        with pytest.raises(PeerUnavailable, match="no connection to node 7"):
            await observer.transport.requests.call(7, Channel.NODE, b"", timeout_s=5)

    async def test_a_request_without_a_handler_is_peer_unavailable(self, asking):
        _, observer = asking
        with pytest.raises(PeerUnavailable, match="not ready"):
            await observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=5)

    async def test_too_many_concurrent_requests_are_refused_unhandled(self, asking):
        voter, observer = asking
        asked = answer_with(voter, lambda *_: None)
        calls = [
            asyncio.ensure_future(observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=60))
            for _ in range(260)
        ]
        await until(lambda: sum(call.done() for call in calls) == 4)
        assert len(asked) == 256
        for call in calls:
            call.cancel()
        ends = await asyncio.gather(*calls, return_exceptions=True)
        assert sum(isinstance(end, PeerUnavailable) for end in ends) == 4

    async def test_a_failed_handler_is_outcome_unknown(self, asking):
        voter, observer = asking
        answer_with(voter, lambda *_: (ReplyKind.FAILED, b"it broke"))
        with pytest.raises(OutcomeUnknown, match="node 1: it broke"):
            await observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=5)

    async def test_no_answer_in_time_is_outcome_unknown_and_a_late_one_is_ignored(self, asking):
        voter, observer = asking
        replies = []
        voter.transport.requests.set_handler(Channel.NODE, lambda _, __, reply: replies.append(reply))
        with pytest.raises(OutcomeUnknown, match="did not respond within"):
            await observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=0.05)
        replies[0](ReplyKind.DONE, b"late")
        answer_with(voter, lambda *_: (ReplyKind.DONE, b"in time"))
        assert await observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=5) == b"in time"

    async def test_a_link_lost_before_the_answer_is_outcome_unknown(self, asking):
        voter, observer = asking
        asked = answer_with(voter, lambda *_: None)
        call = asyncio.ensure_future(observer.transport.requests.call(1, Channel.NODE, b"", timeout_s=60))
        await until(lambda: asked)
        voter.transport.connection_of(2).close()
        with pytest.raises(OutcomeUnknown, match="was lost before its response"):
            await call

    async def test_a_request_too_long_is_refused_with_the_limit(self, asking):
        _, observer = asking
        with pytest.raises(RefusedError, match="has at most"):
            await observer.transport.requests.call(1, Channel.NODE, bytes(17 * 1024 * 1024), timeout_s=5)

    async def test_nodes_that_are_no_voters_find_each_other_by_their_endpoints(self, start, tmp_path):
        configs = quorum_configs(tmp_path, voters=1, observers=2)
        two, three = await start(configs[2]), await start(configs[3])
        for peer in (two, three):
            for node_id in (2, 3):
                peer.transport.set_peer_endpoint(node_id, *configs[node_id].listen)
        await until(lambda: 3 in two.transport.connected_ids() and 2 in three.transport.connected_ids())
        answer_with(three, lambda *_: (ReplyKind.DONE, b"here"))
        assert await two.transport.requests.call(3, Channel.NODE, b"", timeout_s=5) == b"here"

    @pytest.mark.parametrize("nowhere", [("a..b", 1), ("x" * 64 + ".example", 1), ("127.0.0.1", 1 << 20)])
    async def test_a_node_that_advertises_what_is_no_address_is_dialed_again_where_it_is(
        self, start, tmp_path, nowhere, monkeypatch
    ):
        monkeypatch.setattr(peer_transport, "LAST_RETRY_S", 0.05)
        configs = quorum_configs(tmp_path, voters=1, observers=2)
        _, three = await start(configs[2]), await start(configs[3])
        three.transport.set_peer_endpoint(2, *nowhere)
        await until(lambda: 2 in three.transport._refusals)
        three.transport.set_peer_endpoint(2, *configs[2].listen)
        await until(lambda: 2 in three.transport.connected_ids())


@pytest.mark.ci
def test_running_out_of_descriptors_costs_a_delay_and_never_the_listener(tmp_path):
    """Stock pysyncobj unbinds its listener for good at the first EMFILE."""
    script = textwrap.dedent("""
        import asyncio, os, resource, socket, sys
        sys.path.insert(0, ".")
        from pathlib import Path
        from tests.kraft.quorum_harness import quorum_configs
        from tests.waiting import until
        from kraft.peers.transport import PeerTransport

        async def main():
            configs = quorum_configs(Path(sys.argv[1]), voters=3)
            complaints = []
            asyncio.get_running_loop().set_exception_handler(lambda _, context: complaints.append(context["message"]))
            one = PeerTransport(configs[1], wake=lambda: None)
            await one.start()
            resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))
            client = socket.socket()
            client.setblocking(False)
            hoard = []
            while True:
                try:
                    hoard.append(os.open("/dev/null", os.O_RDONLY))
                except OSError:
                    break
            try:
                client.connect(one._server.sockets[0].getsockname()[:2])
            except BlockingIOError:
                pass
            await until(lambda: complaints, what="accept fails")
            assert "out of system resource" in complaints[0], complaints
            for descriptor in hoard:
                os.close(descriptor)
            two = PeerTransport(configs[2], wake=lambda: None)
            await two.start()
            await until(lambda: one.connected_ids() == {2} and two.connected_ids() == {1}, what="linked after EMFILE")
            client.close()
            await asyncio.gather(one.stop(), two.stop())
            print("survived")

        asyncio.run(main())
    """)
    done = subprocess.run(
        [sys.executable, "-c", script, str(tmp_path)], capture_output=True, text=True, timeout=60, check=False
    )
    assert "survived" in done.stdout, done.stderr


def join_quorum(peer: Peer, config, lineage: Lineage) -> None:
    voters = VoterSet(VoterSet.configured(config.voters, {}).members, lineage, index=5)
    peer.transport.set_quorum(lineage, latest=voters, applied=voters, has_leader=True)


@pytest.mark.parametrize("is_drill", [False, True])
async def test_v14_a_node_of_another_quorum_claims_the_member_that_it_dials_unless_it_is_a_drill(
    start, tmp_path, is_drill
):
    configs, origin = quorum_configs(tmp_path, voters=3), uuid.uuid4().bytes
    alone = dataclasses.replace(configs[1], voters={1: configs[1].voters[1]}, initial_directories=None)
    first = await start(alone)
    join_quorum(first, alone, Lineage(0, uuid.uuid4().bytes))
    dialer = await start(dataclasses.replace(configs[2], claims_members=not is_drill))
    join_quorum(dialer, configs[2], Lineage(0, origin))
    await until(first.transport.conflicts)
    claims = [(claim.node_id, claim.origin) for claim in first.transport.member_claims()]
    assert claims == ([] if is_drill else [(2, origin)])


@pytest.mark.parametrize("is_drill", [False, True])
async def test_v14_a_drill_from_before_the_quorum_shrank_gets_no_link_to_its_last_voter(start, tmp_path, is_drill):
    configs, lineage = quorum_configs(tmp_path, voters=3), Lineage(0, uuid.uuid4().bytes)
    alone = dataclasses.replace(configs[1], voters={1: configs[1].voters[1]}, initial_directories=None)
    last = await start(alone)
    join_quorum(last, alone, lineage)
    dialer = await start(dataclasses.replace(configs[2], claims_members=not is_drill))
    join_quorum(dialer, configs[2], lineage)
    await until(lambda: last.linked or last.transport.conflicts())
    assert last.linked == ([] if is_drill else [2]), "a removed voter that returns in its place must learn of that"


@pytest.mark.parametrize("has_same_origin", [True, False])
async def test_v14_a_node_yields_only_to_a_later_generation_of_its_own_quorum(start, tmp_path, has_same_origin):
    configs, yields = quorum_configs(tmp_path, voters=3), []
    own, other = (dated_origin(uuid.uuid4(), now_ms).bytes for now_ms in (1000, 2000))
    alone = dataclasses.replace(configs[1], voters={1: configs[1].voters[1]}, initial_directories=None)
    join_quorum(await start(alone), alone, Lineage(1, (own if has_same_origin else other) + bytes(16)))
    dialer = await start(configs[2])
    dialer.transport.on_later_generation = lambda node_id, _generation: yields.append(node_id)
    join_quorum(dialer, configs[2], Lineage(0, own))
    await until(dialer.transport.conflicts)
    assert bool(yields) == has_same_origin
