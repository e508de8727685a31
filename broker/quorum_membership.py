"""This node's member of the metadata quorum: its creation, the addresses that it dials, and its handover at a stop."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Mapping
from typing import Any, Final
from uuid import UUID

from broker.cluster_image import ClusterImage
from broker.configuration.meta_properties import Formation, MetaProperties
from broker.configuration.node_config import NodeConfig
from broker.location.node_location import NodeLocation
from kraft.errors import OutcomeUnknown
from kraft.quorum import MetadataQuorum, RaftQuorum
from kraft.quorum_config import LEADER_FALLBACK_S, PeerTls, QuorumConfig
from metadata.delta import Delta
from metadata.image import Image
from runtime.background.backoff import poll_until

SUCCESSOR_S: Final = 0.6
"""How long a stopping leader of the quorum waits for its successor's election, which may need its vote."""
POLL_S: Final = 0.005


def quorum_for(
    config: NodeConfig, identity: MetaProperties, formation: Formation | None, image: ClusterImage
) -> MetadataQuorum:
    """Create this node's member of the metadata quorum, without starting it."""
    settings = quorum_config_of(config, identity, formation)
    return RaftQuorum(dataclasses.replace(settings, claims_members=not NodeLocation(config).may_be_drill), image)


def quorum_config_of(config: NodeConfig, identity: MetaProperties, formation: Formation | None) -> QuorumConfig:
    """Translate the node's settings to those of `kraft`."""
    tls = config.peer_tls
    election_s = config.quorum_election_timeout_ms / 1000
    optional: dict[str, Any] = (
        {} if config.metadata_snapshot_entries is None else {"snapshot_entries": config.metadata_snapshot_entries}
    )
    return QuorumConfig(
        cluster_id=identity.cluster_id,
        node_id=config.node_id,
        directory_id=identity.directory_id,
        voters=config.voters,
        listen=config.peer_listener,
        directory=str(config.metadata_directory),
        initial_directories=_initial_directories(config, formation),
        tls=None if tls is None else PeerTls(str(tls.certificate), str(tls.key), str(tls.authorities)),
        advertised=config.advertised_peer,
        may_vote="controller" in config.roles,
        election_timeout_min_s=election_s,
        election_timeout_max_s=2 * election_s,
        heartbeat_interval_s=election_s / 4,
        # A leader must not resign between two of its own heartbeats, which a long election timeout makes rare.
        leader_fallback_s=max(LEADER_FALLBACK_S, 2 * election_s),
        **optional,
    )


def update_peers(quorum: MetadataQuorum, image: Image, delta: Delta) -> None:
    """Pass the peer addresses of changed brokers on to the quorum, and make it forget removed brokers."""
    for broker_id in delta.changed_brokers:
        if (broker := image.brokers.get(broker_id)) is None:
            quorum.forget_peer(broker_id)
        else:
            quorum.set_peer_endpoint(broker_id, broker.peer.host, broker.peer.port)


async def hand_quorum_over(quorum: MetadataQuorum) -> None:
    """If this node leads the quorum, have another voter elected, so that the others need not wait for a timeout."""
    with contextlib.suppress(OutcomeUnknown, TimeoutError):
        if await quorum.resign():
            async with asyncio.timeout(SUCCESSOR_S):
                await poll_until(lambda: quorum.leader_id is not None or not quorum.connected_ids, POLL_S)


def _initial_directories(config: NodeConfig, formation: Formation | None) -> Mapping[int, UUID] | None:
    """Return the directory ids of the first voters if this node is forming the cluster with them, and else None."""
    if formation is None or not config.is_voter or set(formation.voter_directories) != set(config.voters):
        return None
    return formation.voter_directories
