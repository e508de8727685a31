"""Formats the empty directory of a voter, together with the other voters if the cluster is new.

The voters exchange hellos and the list of their directories over the peer links. `formation_rules.py` decides what a
voter does; this module stores and sends it. An interrupted start goes on with what it has stored.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Final
from uuid import UUID, uuid4

import msgspec

from broker import event_log
from broker.configuration.meta_properties import (
    Formation,
    MetaProperties,
    forget_formation,
    format_directory,
    read_formation,
    read_meta_properties,
    write_formation,
    write_meta_properties,
)
from broker.configuration.node_config import NodeConfig
from broker.formation.formation_rules import LOST_METADATA, Format, Join, Offer, next_step, reasons_to_wait, unformatted
from broker.quorum_membership import quorum_config_of
from kraft.errors import OutcomeUnknown, PeerUnavailable
from kraft.peers.frames import Channel, ReplyKind
from kraft.peers.requests import Reply
from kraft.peers.transport import PeerTransport
from kraft.voter_directories import decode_changes, encode_changes, formation
from runtime.background.backoff import poll_until
from runtime.system.durable_files import make_folder

OFFER_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.01
WAITING_LOG_S: Final = 10.0
LISTENING_S: Final = 1.0
"""How long a new node listens for the nodes of a running cluster: twice their longest pause between two dials."""


def cluster_of_records(config: NodeConfig) -> str | None:
    """Return the id of the cluster to which the log directories belong, or None if they are all new."""
    found = (read_meta_properties(directory) for directory in config.log_directories)
    return next((identity.cluster_id for identity in found if identity is not None), None)


async def is_dialed_by_cluster(config: NodeConfig, cluster_id: str) -> bool:
    """Listen for a moment, and return whether nodes of a running cluster with this id connect to this node.

    The configuration can't show that the cluster exists, because that of a cluster's first node names only that node,
    even after the cluster has grown. Raise OSError if the node can't listen.
    """
    identity = MetaProperties(cluster_id, config.node_id, LOST_METADATA)
    links = PeerTransport(quorum_config_of(config, identity, None), wake=lambda: None)
    await links.start()
    try:
        deadline_s = asyncio.get_running_loop().time() + LISTENING_S
        return await poll_until(lambda: _has_link_to_running_cluster(links), POLL_S, deadline_s=deadline_s)
    finally:
        await links.stop()


def _has_link_to_running_cluster(links: PeerTransport) -> bool:
    peers = filter(None, map(links.peer, links.connected_ids()))
    return any(peer.has_logged_voters for peer in peers)


class VoterFormation:
    """Takes an unformatted voter through its first start. `run` returns when its directory is formatted."""

    def __init__(self, config: NodeConfig, cluster_id: str) -> None:
        """Read or make this voter's directory id; raises OSError, ConfigError."""
        self._config = config
        self._cluster_id = cluster_id
        self._voters = frozenset(config.voters)
        self._known = {} if cluster_of_records(config) is not None else self._stored_directories()
        own_id = unformatted(self._known[config.node_id]) if self._known else LOST_METADATA
        identity = MetaProperties(cluster_id, config.node_id, own_id)
        self._links = PeerTransport(quorum_config_of(config, identity, None), wake=lambda: None)
        self._links.requests.set_handler(Channel.FORMATION, self._on_offer)

    def _stored_directories(self) -> dict[int, UUID]:
        """Return the directory ids that an earlier start has stored, or else make a new id for this voter.

        A new id is stored before any other voter sees it.
        """
        directory = self._config.node_directory
        make_folder(directory)
        stored = read_formation(directory)
        if stored is not None and stored.cluster_id == self._cluster_id:
            known = {
                voter: directory_id for voter, directory_id in stored.voter_directories.items() if voter in self._voters
            }
            if self._config.node_id in known:
                return known
        return self._store({self._config.node_id: uuid4()})

    def _store(self, directories: Mapping[int, UUID]) -> dict[int, UUID]:
        write_formation(self._config.node_directory, Formation(self._cluster_id, directories))
        return dict(directories)

    async def run(self) -> None:
        """Wait for the other voters and format the directory; raises OSError if it can't write or listen."""
        await self._links.start()
        loop = asyncio.get_running_loop()
        log_at_s = loop.time() + WAITING_LOG_S
        try:
            while not await self._take_step():
                if loop.time() >= log_at_s:
                    event_log.logger().warning("waiting for the other voters", reasons=self.reasons())
                    log_at_s += WAITING_LOG_S
                await asyncio.sleep(POLL_S)
        finally:
            await self._links.stop()

    def reasons(self) -> list[str]:
        """Return the reasons why this voter still waits, as texts for operators."""
        return reasons_to_wait(self._voters - {self._config.node_id}, self._known, self._hellos())

    def _hellos(self) -> dict[int, UUID]:
        return {voter: self._links.directory_ids[voter] for voter in self._links.connected_ids() & self._voters}

    async def _take_step(self) -> bool:
        """Take the next step; returns whether the directory is formatted."""
        step = next_step(self._config.node_id, self._voters, self._known, self._hellos())
        if not isinstance(step, Format) and _has_link_to_running_cluster(self._links):
            step = Join()  # its voters may be others than those of this node's file
        match step:
            case Offer(directories, receivers):
                if directories != self._known:
                    self._known = self._store(directories)
                await asyncio.gather(*map(self._send_list, receivers))
            case Format(directories):
                self._format(directories)
            case Join():
                self._join()
        return isinstance(step, Format | Join)

    async def _send_list(self, voter: int) -> None:
        payload = encode_changes(formation(self._known))
        with contextlib.suppress(PeerUnavailable, OutcomeUnknown):  # its next hello shows what it has stored
            await self._links.requests.call(voter, Channel.FORMATION, payload, timeout_s=OFFER_TIMEOUT_S)

    def _on_offer(self, node_id: int, payload: bytes, reply: Reply) -> None:
        try:
            offered = {change.node_id: change.new for change in decode_changes(payload)}
        except msgspec.MsgspecError:
            offered = {}
        own_id = self._known.get(self._config.node_id)
        if node_id != min(self._voters) or offered.keys() != self._voters or offered[self._config.node_id] != own_id:
            reply(ReplyKind.FAILED, b"not a list of the first voter with this voter's directory")
            return
        self._known = offered
        reply(ReplyKind.DONE, b"")

    def _format(self, directories: Mapping[int, UUID]) -> None:
        format_directory(
            self._config.node_directory,
            cluster_id=self._cluster_id,
            node_id=self._config.node_id,
            voter_directories=directories,
        )
        event_log.logger().info("cluster formed", voters=sorted(self._voters))

    def _join(self) -> None:
        directory = self._config.node_directory
        make_folder(directory)
        forget_formation(directory)
        write_meta_properties(directory, MetaProperties(self._cluster_id, self._config.node_id, uuid4()))
        event_log.logger().warning("joining with an empty directory", voters=sorted(self._hellos()))
