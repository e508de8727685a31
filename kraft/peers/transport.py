"""The peer links of a node: its listener, its dialers, and one connection to each peer.

This module implements pysyncobj's `Transport` for the core, and is used on the quorum's loop only. It refuses a peer
that has another cluster id, quorum (V9) or list of configured voters, that has this node's own id, or that lacks a
certificate for its node id. Once the voters are in the log, it also refuses a second process, such as a restored copy,
under the id of a node that still answers.

Invariants
- `send` only queues, and the core calls `flush` after its sync. So no Raft message is sent before the entries that it
  acknowledges are on disk (S16). Neither method delivers messages to the core.
- A new connection to a peer replaces the old connection.
- Both nodes of a link dial, because one node may not know of the other. The node with the smaller id waits a moment
  first, so that the two dials do not cross.
- Neither a full descriptor table nor a slow peer stops the listener.
- After the loss of a link, the transport probes the peer's port for the sign of death (deaths.py).
"""

import asyncio
import itertools
import random
from collections.abc import Callable
from typing import Any, Final
from uuid import UUID, uuid4

import structlog
from msgspec import structs
from pysyncobj.transport import Transport

from kraft.peers.addresses import Addresses
from kraft.peers.connection import MAX_QUEUED_BYTES, SLOW_PEER_BYTES, PeerConnection
from kraft.peers.deaths import DOUBT_S, Deaths
from kraft.peers.frames import (
    OLDEST_PROTOCOL_VERSION,
    PROTOCOL_VERSION,
    FrameError,
    FrameKind,
    Hello,
    Introduction,
    Refusal,
    encode_frame,
    lineage_conflict,
    member_claim,
    refusal_reason,
)
from kraft.peers.mutual_tls import is_certificate_of, renewed_contexts
from kraft.peers.origins import is_dated
from kraft.peers.requests import PeerRequests
from kraft.quorum_config import QuorumConfig
from kraft.status import MemberClaim
from kraft.voter_set import Address, Lineage, Peer, VoterSet
from kraft.voters import Voter
from runtime.background.backoff import Backoff
from runtime.background.tasks import Tasks, raise_bug
from runtime.sockets.closing_ports import close_port
from runtime.sockets.host_names import addresses_to_bind, connect, refuses
from runtime.tls.connections import create_server

DIAL_TIMEOUT_S: Final = 2.0
FIRST_RETRY_S: Final = 0.02
LAST_RETRY_S: Final = 0.5
REFUSED_RETRY_S: Final = 2.0
SECOND_DIAL_S: Final = 0.5
"""How long the node with the smaller id waits before it dials after a lost link. Dials that cross cost both links."""
SECOND_DIAL_AT_START_S: Final = 0.05
"""How long the node with the smaller id waits before its first dial: briefly, since the peer may not know of it."""
PROBE_PAUSES_S: Final = (0.0, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
"""The pause before each probe of a lost peer's port. Probes repeat because a dying process may still accept."""
SETTLED_S: Final = 1.0
REFUSAL_SHOWN_S: Final = 10.0
MAX_UNIDENTIFIED: Final = 128
"""The most connections that may wait for their hello. It also bounds the remembered refusals, conflicts and claims."""
LISTEN_BACKLOG: Final = 128

_log = structlog.get_logger("kraft.peer")


class PeerTransport(Transport):  # type: ignore[misc]  # pysyncobj carries no types
    """Keeps a link to each other node, and carries Raft's messages and the brokers' requests over these links.

    It calls `wake` after it has given the core a message, a new connection or a lost connection.
    """

    ready = True

    def __init__(
        self, config: QuorumConfig, *, wake: Callable[[], None], on_bug: Callable[[BaseException], None] = raise_bug
    ) -> None:
        super().__init__(None, None, [])
        self.requests = PeerRequests(self.connection_of)
        self.directory_ids: dict[int, UUID] = {}
        self._connected_ids: frozenset[int] = frozenset()
        self._config = config
        self._wake = wake
        self.on_later_generation: Callable[[int, int], None] = lambda _node_id, _generation: None
        """Called with a peer's id and generation if this node has dialed the peer and found a later generation."""
        self.on_member_claim: Callable[[], None] = lambda: None
        """Called when `member_claims` has a new claim."""
        self.on_deaths_change: Callable[[], None] = lambda: None
        self.deaths = Deaths(lambda: self.on_deaths_change())  # noqa: PLW0108 - the owner sets it later
        self._probes: dict[int, asyncio.Task[None]] = {}
        self._claims: dict[MemberClaim, float] = {}
        """The loop's time at which each claim of another quorum was last made."""
        self._nodes: dict[int, Voter] = {}
        """The connected nodes that take Raft messages."""
        self._addresses = Addresses(config.node_id, config.voters)
        self._introduction = Introduction(config.address, config.may_vote, uuid4().bytes, None, None)
        self._has_leader = False
        self._tried: set[int] = set()
        self._unreached: set[int] = set()
        """The nodes that did not answer when they were last dialed at an address that the quorum has for them."""
        self._conflicts: dict[tuple[int, str], float] = {}
        """The loop's time at which a link was last refused, by node id and reason."""
        self._connections: dict[int, PeerConnection] = {}
        self._open: set[PeerConnection] = set()
        self._outbox: dict[PeerConnection, list[bytearray]] = {}
        self._outbox_bytes: dict[PeerConnection, int] = {}
        self._tasks = Tasks(on_bug)
        self._dialers: dict[int, asyncio.Task[None]] = {}
        self._refusals: dict[int | None, str] = {}
        self._server: asyncio.Server | None = None
        self._server_tls = self._client_tls = None
        if config.tls is not None:
            self._server_tls, self._client_tls = renewed_contexts(config.tls)
        self._stopping = False

    # -- start and stop -----------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Bind the configured address and start dialing; raises OSError."""
        host, port = self._config.listen
        self._server = await create_server(
            lambda: PeerConnection(self, expected_node_id=None),
            await addresses_to_bind(host),
            port,
            tls=self._server_tls,
            handshake_timeout_s=DIAL_TIMEOUT_S,
            backlog=LISTEN_BACKLOG,
        )
        self._update_dialers()

    async def stop(self) -> None:
        """Close the listener and all connections, and wait until their sockets are closed."""
        self.destroy()
        connections = list(self._open)
        self._dialers.clear()
        await asyncio.sleep(0)  # the port closes
        await self._tasks.close()
        await asyncio.gather(*(connection.finished for connection in connections))
        if self._server is not None:
            await self._server.wait_closed()

    def destroy(self) -> None:
        """Close the listener and all connections without waiting. Nothing is sent or delivered afterwards.

        pysyncobj calls this too.
        """
        self._stopping = True
        self._outbox.clear()
        self._outbox_bytes.clear()
        if self._server is not None:
            close_port(self._server)
        self._tasks.cancel()
        for connection in list(self._open):
            connection.close()

    # -- pysyncobj's Transport ----------------------------------------------------------------------------------

    def send(self, node: Voter, message: dict[str, Any]) -> bool:
        """Queue a Raft message for the next `flush`; False if there is no link or the peer is too slow."""
        connection = self._connections.get(node.id)
        if connection is None:
            return False
        waiting = self._outbox_bytes.get(connection, 0) + connection.queued_bytes
        if waiting >= (SLOW_PEER_BYTES if message["type"] == "append_entries" else MAX_QUEUED_BYTES):
            return False
        frame = encode_frame(FrameKind.RAFT, message)
        self._outbox.setdefault(connection, []).append(frame)
        self._outbox_bytes[connection] = self._outbox_bytes.get(connection, 0) + len(frame)
        return True

    def flush(self) -> None:
        """Send the queued messages; the core calls it after it has synced the entries that they acknowledge (S16)."""
        if not self._outbox:
            return
        outbox, self._outbox = self._outbox, {}
        self._outbox_bytes.clear()
        for connection, frames in outbox.items():
            connection.send(frames[0] if len(frames) == 1 else b"".join(frames))

    def peer(self, node_id: int) -> Peer | None:
        """Return what a node says about itself in its hello; None if it has no link or runs an older release."""
        hello = self.hello_of(node_id)
        introduction = None if hello is None else hello.introduction
        if introduction is None:
            return None
        return Peer(introduction.address, introduction.may_vote, has_logged_voters=introduction.voters is not None)

    # -- peers --------------------------------------------------------------------------------------------------

    def connection_of(self, node_id: int) -> PeerConnection | None:
        """The established link to a node, or None."""
        return self._connections.get(node_id)

    def connected_ids(self) -> frozenset[int]:
        """The nodes with an established link; safe to call from any thread."""
        return self._connected_ids

    def hello_of(self, node_id: int) -> Hello | None:
        """Return the latest hello of a node, or None if the node is not connected."""
        connection = self._connections.get(node_id)
        return None if connection is None else connection.hello

    @property
    def has_tried_all(self) -> bool:
        """Whether every known node has been connected, or has been dialed without success, since this node started."""
        return self._tried >= self._dialers.keys()

    def conflicts(self) -> tuple[str, ...]:
        """Return the reasons for which links to nodes of this cluster were refused in the last `REFUSAL_SHOWN_S`."""
        since_s = asyncio.get_running_loop().time() - REFUSAL_SHOWN_S
        self._conflicts = {key: at_s for key, at_s in self._conflicts.items() if at_s > since_s}
        return tuple(reason for _, reason in sorted(self._conflicts))

    def member_claims(self) -> tuple[MemberClaim, ...]:
        """Return the claims of the last `REFUSAL_SHOWN_S` in which other quorums have called this node their member."""
        since_s = asyncio.get_running_loop().time() - REFUSAL_SHOWN_S
        self._claims = {claim: at_s for claim, at_s in self._claims.items() if at_s > since_s}
        return tuple(self._claims)

    def set_quorum(self, lineage: Lineage | None, *, latest: VoterSet, applied: VoterSet, has_leader: bool) -> None:
        """Take the core's lineage and voters: dial the `latest` voters, and announce the `applied` voters in hellos."""
        self._addresses.voters = latest
        self._has_leader = has_leader
        self._introduce(lineage, applied if applied.is_logged else None)
        self._update_dialers()

    def _introduce(self, lineage: Lineage | None, voters: VoterSet | None) -> None:
        """Update this node's introduction. If it has changed, send a new hello, and close links to other quorums."""
        members = {} if voters is None else voters.members
        peers = ((node_id, voter, self.peer(node_id)) for node_id, voter in members.items())
        moved = {node_id: peer.address for node_id, voter, peer in peers if peer and peer.address != voter.address}
        introduction = structs.replace(self._introduction, lineage=lineage, voters=voters, moved=moved)
        if introduction == self._introduction:
            return
        self._introduction = introduction
        frame = encode_frame(FrameKind.HELLO, self.own_hello())
        for connection in list(self._connections.values()):
            # Only peers that have sent an introduction themselves take a second hello.
            if self.peer(connection.node_id) is not None:
                connection.send(frame)
            self._close_if_of_another_quorum(connection)

    def set_peer_endpoint(self, node_id: int, host: str, port: int) -> None:
        """Note the address with which a broker has registered, and keep a link to that broker."""
        self._addresses.registered[node_id] = (host, port)
        self._update_dialers()

    def forget_peer(self, node_id: int) -> None:
        """Stop dialing a node that left the cluster, unless it is a voter."""
        self._addresses.registered.pop(node_id, None)
        self._update_dialers()

    def _update_dialers(self) -> None:
        if self._server is None or self._stopping:
            return
        node_ids = self._addresses.node_ids(has_leader=self._has_leader)
        for node_id in node_ids - self._dialers.keys():
            self._dialers[node_id] = self._tasks.start(self._keep_connected(node_id), f"link to node {node_id}")
        for node_id in self._dialers.keys() - node_ids:
            self._dialers.pop(node_id).cancel()

    async def _keep_connected(self, node_id: int) -> None:
        """Dial a node whenever it has no link, trying its addresses in turn, until this task is cancelled."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(FIRST_RETRY_S, LAST_RETRY_S)
        attempts = itertools.count()
        if self._config.node_id < node_id:
            await asyncio.sleep(SECOND_DIAL_AT_START_S)
        while True:
            begun_s = loop.time()
            addresses = self._addresses.to_dial(node_id)
            address = addresses[next(attempts) % len(addresses)]
            connection = self._connections.get(node_id) or await self._dial(node_id, *address)
            if connection is not None:
                await asyncio.shield(connection.finished)
            if connection is not None and connection.hello is not None:
                # Back off if the link did not last: two processes with one node id replace each other's links.
                if loop.time() - begun_s > SETTLED_S:
                    backoff.reset()
                attempts = itertools.count()
                await asyncio.sleep(0 if self._config.node_id > node_id else SECOND_DIAL_S)
            elif node_id not in self._connections:
                self._note_unreached(node_id, address, connection)
                if connection is not None and connection.refused:
                    backoff.next_s = REFUSED_RETRY_S / len(addresses)
            await asyncio.sleep(backoff.take_s() * random.uniform(0.5, 1.0))  # noqa: S311  # jitter, not a secret

    def _note_unreached(self, node_id: int, address: Address, connection: PeerConnection | None) -> None:
        if connection is not None and not connection.refused:
            self._note_refusal(node_id, "it closed the connection before its hello")
        if address in self._addresses.known(node_id):
            self._unreached.add(node_id)
        if node_id not in self._tried:
            self._tried.add(node_id)
            self._wake()

    async def _dial(self, node_id: int, host: str, port: int) -> PeerConnection | None:
        """Open a connection to a node at this address. If that fails, log the reason and return None."""
        try:
            _, connection = await connect(
                lambda: PeerConnection(self, expected_node_id=node_id),
                host,
                port,
                tls=self._client_tls,
                timeout_s=DIAL_TIMEOUT_S,
            )
        except (
            OSError,
            ValueError,
            OverflowError,
        ) as error:  # ValueError, OverflowError: an invalid host name or port
            self._note_refusal(node_id, f"cannot reach {host}:{port}: {error}")
            return None
        return connection

    async def _probe(self, node_id: int) -> None:
        """Find out whether a lost peer's port refuses connections, which is the sign of death.

        A new link to the peer cancels this task. `_keep_connected` can't do this job, because on one side of a link it
        waits before it dials, and because it also tries outdated addresses.
        """
        for pause_s in PROBE_PAUSES_S:
            await asyncio.sleep(pause_s)
            refusals = [await refuses(*address, timeout_s=DIAL_TIMEOUT_S) for address in self._addresses.known(node_id)]
            if refusals and all(refusals):
                _log.info("peer seems dead: its port refuses connections", peer_id=node_id)
                self.deaths.on_refused(node_id)
                return

    def doubt_death(self, node_id: int) -> None:
        """Ignore the node's signs of death for a while."""
        self.deaths.doubt(node_id, asyncio.get_running_loop().time())

    def _note_living(self, node_id: int, hello: Hello) -> None:
        if (probe := self._probes.pop(node_id, None)) is not None:
            probe.cancel()
        process_id = None if hello.introduction is None else hello.introduction.process_id
        if self.deaths.on_linked(node_id, process_id, asyncio.get_running_loop().time()):
            event = "peer was alive while its port refused connections: only timeouts count for it"
            _log.warning(event, peer_id=node_id, for_s=DOUBT_S)

    # -- what connections report --------------------------------------------------------------------------------

    def on_open(self, connection: PeerConnection) -> bool:
        """Register a new socket, or return False if it must be closed.

        A socket is closed while the transport stops, and if it dials a node that has connected meanwhile. An incoming
        socket is closed if too many connections still wait for their hello.
        """
        unidentified = sum(each.hello is None for each in self._open)
        is_faster = connection.expected_node_id in self._connections
        if self._stopping or is_faster or (unidentified >= MAX_UNIDENTIFIED and not connection.is_dialer):
            return False
        self._open.add(connection)
        connection.finished.add_done_callback(lambda _: self._open.discard(connection))
        return True

    def own_hello(self, dialed: int | None = None) -> Hello:
        """Return this node's hello. `dialed` is the id of the peer if this node opens the link, and otherwise None."""
        is_claimed = dialed is not None and self._config.claims_members and self._addresses.known(dialed)
        return Hello(
            protocol="kraft-peer",
            version=PROTOCOL_VERSION,
            oldest_version=OLDEST_PROTOCOL_VERSION,
            cluster_id=self._config.cluster_id,
            node_id=self._config.node_id,
            directory_id=self._config.directory_id.bytes,
            voters=tuple(sorted(self._config.voters)),
            introduction=self._introduction,
            claimed_ids=(dialed,) if dialed is not None and is_claimed else (),
        )

    def refusal_of(self, connection: PeerConnection, hello: Hello) -> Refusal | None:
        """Check a peer's first hello. Return the refusal with its reason, or None if the link may be established."""
        own = self.own_hello()
        if (reason := refusal_reason(hello, own=own, dialed=connection.expected_node_id)) is not None:
            return Refusal(reason)
        if not self._has_certificate_of(connection, hello.node_id):
            return Refusal(f"the certificate does not carry the name node-{hello.node_id}")
        if (reason := lineage_conflict(hello, own=own)) is not None:
            self._note_conflict(hello.node_id, reason)
            if not connection.is_dialer and (claim := member_claim(hello, own=own)) is not None:
                self._note_claim(claim)
            return Refusal(reason, own.node_id, own.lineage)
        if not connection.is_dialer and self._is_second_process(hello):
            assert hello.introduction is not None
            host, port = hello.introduction.address
            reason = f"a second process, at {host}:{port}, claims to be node {hello.node_id}"
            if hello.node_id in self._connections:
                self._note_conflict(hello.node_id, reason)
            return Refusal(reason)
        if not connection.is_dialer and self._is_copy_of_former_voter(hello):
            reason = f"node {hello.node_id} is a copy from the time when it was a voter"
            self._note_conflict(hello.node_id, reason)
            return Refusal(reason)
        return None

    def _is_copy_of_former_voter(self, hello: Hello) -> bool:
        """Whether the dialer is a copy for a drill that takes itself for a voter, although the quorum has removed it.

        `_is_second_process` misses such a copy, because no living process has its node id. Yet such copies may be a
        majority of the former voters, and their leader would depose or stop this node (V14).
        """
        theirs = hello.logged_voters
        own = self._introduction.voters
        own_id = self._config.node_id
        if theirs is None or own is None or not self._config.claims_members:
            return False
        # Only a copy for a drill dials one of its voters without claiming that voter as a member.
        is_drill = own_id in theirs.members and hello.claimed_ids == ()
        # Unless this node has a leader or is the sole voter, its own set of voters may be the outdated set.
        knows_voters = self._has_leader or own.members.keys() == {own_id}
        return is_drill and knows_voters and hello.node_id in theirs.members.keys() - own.members.keys()

    def _has_certificate_of(self, connection: PeerConnection, node_id: int) -> bool:
        return self._config.tls is None or is_certificate_of(connection.certificate, node_id)

    def _is_second_process(self, hello: Hello) -> bool:
        """Whether the dialer uses the node id of another process that may still be running.

        That is so if another process has the link for that id. It is also so if the dialer has an address that the
        quorum does not know, until a dial to the node's known address has failed.
        """
        if hello.introduction is None or self._introduction.voters is None:
            return False
        if (linked := self.hello_of(hello.node_id)) is not None and linked.introduction is not None:
            return linked.introduction.process_id != hello.introduction.process_id
        known = self._addresses.known(hello.node_id)
        return bool(known) and hello.introduction.address not in known and hello.node_id not in self._unreached

    def _note_conflict(self, node_id: int, reason: str) -> None:
        if len(self._conflicts) < MAX_UNIDENTIFIED or (node_id, reason) in self._conflicts:
            self._conflicts[node_id, reason] = asyncio.get_running_loop().time()

    def _note_claim(self, claim: MemberClaim) -> None:
        is_new = claim not in self._claims
        if not is_new or len(self._claims) < MAX_UNIDENTIFIED:
            self._claims[claim] = asyncio.get_running_loop().time()
        if is_new:
            self.on_member_claim()

    def _close_if_of_another_quorum(self, connection: PeerConnection) -> None:
        assert connection.hello is not None
        if lineage_conflict(connection.hello, own=self.own_hello()) is not None:
            connection.close()

    def _take_hello(self, connection: PeerConnection, hello: Hello) -> None:
        """Store a peer's first hello, or a later hello with news about its quorum, and dial the voters in it."""
        if hello.node_id != connection.node_id:
            raise FrameError(f"node {connection.node_id} sent a hello of node {hello.node_id}")
        connection.hello = hello
        self._close_if_of_another_quorum(connection)
        if hello.introduction is not None and hello.introduction.voters is not None and not connection.closed:
            self._addresses.on_hello(hello.introduction.voters, hello.introduction.moved)
            self._introduce(self._introduction.lineage, self._introduction.voters)
            self._update_dialers()
        self._wake()

    def on_established(self, connection: PeerConnection) -> None:
        """Start to use a connection whose hello was accepted. It replaces an older connection to the same peer."""
        assert connection.hello is not None
        node_id = connection.node_id
        replaced = self._connections.get(node_id)
        if replaced is not None:
            replaced.close()
        self._connections[node_id] = connection
        self._connected_ids = frozenset(self._connections)
        self._refusals.pop(node_id, None)
        self._conflicts = {key: at_s for key, at_s in self._conflicts.items() if key[0] != node_id}
        self.directory_ids[node_id] = UUID(bytes=connection.hello.directory_id)
        _log.info("peer connected", peer_id=node_id, address=connection.address, replaced=replaced is not None)
        self._tried.add(node_id)
        self._unreached.discard(node_id)
        self._note_living(node_id, connection.hello)
        if connection.hello.introduction is not None or node_id in self._config.voters:
            self._nodes[node_id] = Voter(node_id)
            self._onNodeConnected(self._nodes[node_id])
        self._take_hello(connection, connection.hello)

    def on_frame(self, connection: PeerConnection, kind: FrameKind, value: Any) -> None:
        """Handle a decoded frame of an established link."""
        if kind is FrameKind.RAFT:
            voter = self._nodes.get(connection.node_id)
            if voter is None:
                raise FrameError(f"node {connection.node_id} is no voter and sent a raft message")
            self._onMessageReceived(voter, value)
            self._wake()
        elif kind is FrameKind.REQUEST:
            self.requests.on_request(connection, value)
        elif kind is FrameKind.ANSWER:
            self.requests.on_answer(connection, value)
        elif kind is FrameKind.HELLO and value.introduction is not None:
            self._take_hello(connection, value)
        else:
            raise FrameError(f"a second {kind.name}")

    def on_refusal(self, connection: PeerConnection, refusal: Refusal) -> None:
        """Log that one side has refused the other, and call `on_later_generation` if the refusal shows a recovery.

        A refusal is logged once for all retries. A later generation counts only if this node has dialed the peer
        itself: a recovered copy of the cluster dials the living nodes too, but they never dial the copy. The generation
        of a quorum that was formed separately does not count either.
        """
        node_id = connection.expected_node_id
        own = self._introduction.lineage
        self._note_refusal(node_id, refusal.reason)
        if node_id is None or node_id != refusal.node_id or refusal.lineage is None or own is None:
            return
        self._note_conflict(node_id, refusal.reason)
        # Only a dated origin that differs proves a separate quorum. An undated origin may differ just because release
        # 0.2.0 has done the recovery, and that release keeps no origin.
        if is_dated(refusal.lineage.origin) and own.origin not in (b"", refusal.lineage.origin):
            return
        if refusal.lineage.generation > own.generation and self._has_certificate_of(connection, node_id):
            self.on_later_generation(node_id, refusal.lineage.generation)

    def on_lost(self, connection: PeerConnection) -> None:
        """Remove an established link that was closed."""
        node_id = connection.node_id
        if self._connections.get(node_id) is connection:
            del self._connections[node_id]
            self._connected_ids = frozenset(self._connections)
        self._outbox.pop(connection, None)
        self._outbox_bytes.pop(connection, None)
        self.requests.on_lost(connection)
        if self._stopping:
            return
        _log.info("peer disconnected", peer_id=node_id, address=connection.address)
        if self.deaths.is_watching:
            self.deaths.on_unlinked(node_id, asyncio.get_running_loop().time())
            self._probes[node_id] = self._tasks.start(self._probe(node_id), f"probe of node {node_id}")
        if (node := self._nodes.pop(node_id, None)) is not None:
            self._onNodeDisconnected(node)
            self._wake()

    def _note_refusal(self, node_id: int | None, reason: str) -> None:
        if self._refusals.get(node_id) == reason:
            return
        if len(self._refusals) >= MAX_UNIDENTIFIED:
            self._refusals.clear()
        self._refusals[node_id] = reason
        _log.warning("peer connection failed", peer_id=node_id, reason=reason)
