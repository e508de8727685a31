"""The routes of the metadata quorum: its state, changes of its voters, and the settings of automatic upkeep.

That upkeep, in which the controller maintains the numbers of voters and replicas by itself, is called *keeping*.
"""

import contextlib
from collections.abc import AsyncIterator
from typing import Final, Literal

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.cluster.broker_configs import broker_proposal
from api.http.forwarding.forwarder import forwarder_of
from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, NOT_FOUND, ApiError, bad_request
from api.http.routing.consequences import (
    Consequence,
    Proposal,
    ProposedRequest,
    protection_ends,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.route import SecondCopy
from broker.configuration.meta_properties import id_to_text
from broker.node import Node
from kraft.quorum import QuorumStatus
from metadata.broker_settings import CLUSTER_WIDE, REPLICA_MOVES, WANTED_VOTERS
from metadata.integers import MAX_INT32
from metadata.keeping import KeepingSettings, keeping_settings
from metadata.requests import AlterBrokerConfigsRequest, ChangeVoterRequest, ConfigChange
from wire.errors import ErrorCode, RefusedError

LEADER_TIMEOUT_S: Final = 1.0
CONFLICTS: Final = (ErrorCode.INVALID_REQUEST, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.UNSUPPORTED_VERSION)
"""The controller's refusals that these routes answer with 409."""
_VOTER_ERRORS: Final = {
    404: "no such node is registered",
    409: "the change is not possible now, for example because the new voters would have no majority",
}


class VoterData(Answer):
    """A voter of the metadata quorum. Its progress is null unless the response comes from the quorum's leader."""

    node_id: int
    host: str
    port: int
    match_index: int | None
    """The index of the last entry of the leader's log that the voter has."""
    lag: int | None
    """How many entries of the leader's log the voter lacks."""
    last_heard_ms: int | None
    """How many ms ago the voter last responded to the leader."""
    directory_ok: bool
    """Whether the voter still has the metadata directory with which it became a voter."""
    directory_id: str | None
    """The id of the metadata directory with which the node became a voter. Null while a new one is being admitted."""


class ObserverData(Answer):
    """A running node that keeps the quorum's log without a vote."""

    node_id: int
    match_index: int
    lag: int
    last_heard_ms: int
    directory_id: str
    may_vote: bool
    """Whether the node's `process.roles` allow it to become a voter."""


class QuorumData(Answer, tag_field="kind", tag="KraftQuorum"):
    """The state of the metadata quorum as its leader sees it, or as this node does if no leader responds."""

    cluster_id: str
    node_id: int
    """The node whose view this is."""
    term: int
    leader_id: int | None
    commit_index: int
    """The index of the last entry that a majority of the voters has."""
    last_applied: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    voters: list[VoterData]
    observers: list[ObserverData]
    """The nodes that keep the log without a vote. Only the leader lists them."""
    wanted_voters: int
    """How many voters the cluster maintains automatically. 0 if the voters change only on an operator's request."""
    generation: int
    """How often the quorum was recovered from the loss of a majority."""


class VoterChangeData(Answer, tag_field="kind", tag="KraftVoterChange"):
    """The voters after a change. Such a change switches off the automatic choice of voters."""

    cluster_id: str
    voter_ids: list[int]


class NewKeeping(Struct, forbid_unknown_fields=True):
    """New settings for the automatic repair of voters and replicas. A field that is left out stays unchanged."""

    wanted_voters: Literal[0, 1, 3, 5] | None = None
    replica_moves: Literal["off", "repair", "balance"] | None = None


class KeepingData(Answer, tag_field="kind", tag="KraftKeeping"):
    """The settings for the automatic repair of voters and replicas. The cluster's health shows its progress."""

    cluster_id: str
    wanted_voters: int
    """How many voters the cluster maintains (`controller.quorum.wanted.voters`). With 0 they change only on request."""
    replica_moves: str
    """Which reassignments the cluster starts automatically (`auto.replica.moves`): `off`, `repair` or `balance`."""
    lost_after_ms: int
    """How long a broker must be down before the cluster may replace it (`broker.lost.after.ms`)."""
    disk_percent_max: int
    """How full a disk may be to get more replicas (`auto.replica.moves.max.disk.percent`)."""


@route("GET", CLUSTER + "/quorum", "getKraftQuorum", needs=DESCRIBE_CLUSTER)
async def get_quorum(request: web.Request, context: Context) -> QuorumData | msgspec.Raw:
    """Show the metadata quorum: its leader, its term, and each node's position."""
    # Only the leader knows each voter's progress. If no leader responds, this node's own view is the best there is.
    node = context.node
    leader_id = node.quorum.leader_id
    leader = None if leader_id is None else node.image.brokers.get(leader_id)
    if leader is not None and leader_id != node.broker_id and not is_forwarded(request):
        with contextlib.suppress(ApiError):
            answer = await forwarder_of(context).get(leader, "/quorum", timeout_s=LEADER_TIMEOUT_S)
            return msgspec.Raw(answer.body)
    return _quorum(node, node.quorum.status())


def _quorum(node: Node, status: QuorumStatus) -> QuorumData:
    voters = [
        VoterData(
            *(voter.node_id, voter.host, voter.port, voter.match_index, voter.lag, voter.silent_ms, voter.directory_ok),
            directory_id=None if voter.directory_id is None else id_to_text(voter.directory_id),
        )
        for voter in status.voters
    ]
    observers = [
        ObserverData(
            observer.node_id,
            observer.match_index,
            observer.lag,
            observer.silent_ms,
            id_to_text(observer.directory_id),
            observer.may_vote,
        )
        for observer in status.observers
    ]
    return QuorumData(
        cluster_id=node.cluster_id,
        node_id=status.node_id,
        term=status.term,
        leader_id=status.leader_id,
        commit_index=status.commit_index,
        last_applied=status.last_applied,
        log_start_index=status.log_start_index,
        log_end_index=status.log_end_index,
        snapshot_index=status.snapshot_index,
        voters=voters,
        observers=observers,
        wanted_voters=_settings(node).wanted_voters,
        generation=status.generation,
    )


async def _manual_voters(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    if _settings(proposed.node).wanted_voters:
        yield protection_ends("The cluster no longer replaces a lost voter by itself.")


@route(
    "PUT",
    CLUSTER + "/quorum/voters/{broker_id}",
    "addKraftVoter",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_manual_voters,
    errors=_VOTER_ERRORS,
)
async def put_voter(request: web.Request) -> VoterChangeData:
    """Make a running node a voter.

    This switches off the automatic choice of voters. The request is safe to retry.
    """
    return await _change_voter(request, is_voter=True)


async def _removal_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    voter_ids = proposed.node.quorum.status().voter_ids
    if proposed.number("broker_id") in voter_ids and len(voter_ids) > 1:
        voters_count = len(voter_ids) - 1
        sentence = f"The number of voters falls to {voters_count}, so the cluster survives fewer failures."
        yield protection_ends(sentence, voters=voters_count)
    async for consequence in _manual_voters(proposed):
        yield consequence


@route(
    "DELETE",
    CLUSTER + "/quorum/voters/{broker_id}",
    "removeKraftVoter",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_removal_consequences,
    errors=_VOTER_ERRORS,
)
async def delete_voter(request: web.Request) -> VoterChangeData:
    """Remove a voter from the quorum; it stays a broker.

    This switches off the automatic choice of voters. The request is safe to retry.
    """
    return await _change_voter(request, is_voter=False)


async def _change_voter(request: web.Request, *, is_voter: bool) -> VoterChangeData:
    context = context_of(request)
    text = request.match_info["broker_id"]
    if not (text.isascii() and text.isdecimal() and len(text) <= 10 and int(text) <= MAX_INT32):
        raise bad_request(f"the node's id must be a non-negative integer, not {text[:64]!r}")
    try:
        await context.admin(ChangeVoterRequest(node_id=int(text), is_voter=is_voter))
    except RefusedError as refused:
        if refused.code is ErrorCode.BROKER_ID_NOT_REGISTERED:
            raise ApiError(404, NOT_FOUND, refused.message) from None
        if refused.code in CONFLICTS:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    return VoterChangeData(context.node.cluster_id, context.node.quorum.status().voter_ids)


@route("GET", CLUSTER + "/keeping", "getKraftKeeping", needs=DESCRIBE_CLUSTER)
async def get_keeping(context: Context) -> KeepingData:
    """Show the settings for the automatic repair of voters and replicas."""
    return _keeping(context.node)


def _keeping_changes(body: NewKeeping) -> tuple[ConfigChange, ...]:
    values = {WANTED_VOTERS: body.wanted_voters, REPLICA_MOVES: body.replica_moves}
    return tuple(ConfigChange(name=name, value=str(value)) for name, value in values.items() if value is not None)


async def _keeping_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    yield broker_proposal(proposed.node, CLUSTER_WIDE, _keeping_changes(await proposed.body(NewKeeping)))


@route(
    "PUT",
    CLUSTER + "/keeping",
    "updateKraftKeeping",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_keeping_consequences,
    example={"replica_moves": "repair"},
)
async def put_keeping(context: Context, body: NewKeeping) -> KeepingData:
    """Configure the automatic repair of voters and replicas."""
    changes = _keeping_changes(body)
    try:
        await context.admin(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=changes))
    except RefusedError as refused:
        if refused.code in CONFLICTS:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    return _keeping(context.node)


def _keeping(node: Node) -> KeepingData:
    settings = _settings(node)
    return KeepingData(
        node.cluster_id,
        settings.wanted_voters,
        settings.replica_moves,
        settings.lost_after_ms,
        settings.disk_percent_max,
    )


def _settings(node: Node) -> KeepingSettings:
    return keeping_settings(node.image, node.config.stated)
