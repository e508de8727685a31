"""The metadata quorum: its state, its voters, and what the cluster keeps by itself."""

import contextlib
from typing import Final, Literal

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.protocol.answers import Answer
from api.http.protocol.errors import EXISTS, NOT_FOUND, ApiError, bad_request
from api.http.protocol.replies import json_reply
from api.http.routing.context import context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster, is_forwarded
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


class VoterData(Answer):
    """A voter. Only the quorum's leader knows its progress: otherwise that is null."""

    node_id: int
    host: str
    port: int
    match_index: int | None
    """The last entry of the leader's log that the voter has."""
    lag: int | None
    """How many entries it lacks."""
    last_heard_ms: int | None
    """The time since its last answer."""
    directory_ok: bool
    """Whether it has the metadata directory with which it became a voter."""
    directory_id: str | None
    """The id of that directory; null while a new one is being admitted."""


class ObserverData(Answer):
    """A running node that keeps the quorum's log without a vote."""

    node_id: int
    match_index: int
    lag: int
    last_heard_ms: int
    directory_id: str
    may_vote: bool
    """Whether its `process.roles` allow it to become a voter."""


class QuorumData(Answer, tag_field="kind", tag="KraftQuorum"):
    """The metadata quorum, as its leader sees it, or else the node that was asked."""

    cluster_id: str
    node_id: int
    """The node whose view this is."""
    term: int
    leader_id: int | None
    commit_index: int
    """The last entry that a majority has."""
    last_applied: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    voters: list[VoterData]
    observers: list[ObserverData]
    """Only the leader knows them, from metadata version 4 on."""
    wanted_voters: int
    """How many voters the cluster keeps by itself; 0 if they change only on request."""
    generation: int
    """How often the quorum was recovered from the loss of a majority."""


class VoterChangeData(Answer, tag_field="kind", tag="KraftVoterChange"):
    """The voters after a change. The cluster no longer keeps their number by itself."""

    cluster_id: str
    voter_ids: list[int]


class NewKeeping(Struct, forbid_unknown_fields=True):
    """What is left out stays as it is."""

    wanted_voters: Literal[0, 1, 3, 5] | None = None
    replica_moves: Literal["off", "repair", "balance"] | None = None


class KeepingData(Answer, tag_field="kind", tag="KraftKeeping"):
    """What the cluster keeps by itself. Health says what moves or waits."""

    cluster_id: str
    wanted_voters: int
    """`controller.quorum.wanted.voters`; with 0 the voters change only on request."""
    replica_moves: str
    """`auto.replica.moves`: `off`, `repair` or `balance`."""
    lost_after_ms: int
    """`broker.lost.after.ms`."""


async def get_quorum(request: web.Request) -> web.Response:
    """Return the quorum's state from its leader, which alone knows each voter's progress, or else from this node."""
    context = context_of(request)
    check_cluster(context, request)
    node = context.node
    leader_id = node.quorum.leader_id
    leader = None if leader_id is None else node.image.brokers.get(leader_id)
    if leader is not None and leader_id != node.broker_id and not is_forwarded(request):
        with contextlib.suppress(ApiError):
            answer = await context.forwarder.get(leader, "/quorum", timeout_s=LEADER_TIMEOUT_S)
            return json_reply(msgspec.Raw(answer.body))
    return json_reply(_quorum(node, node.quorum.status()))


def _quorum(node: Node, status: QuorumStatus) -> QuorumData:
    voters = [
        VoterData(
            *(one.node_id, one.host, one.port, one.match_index, one.lag, one.silent_ms, one.directory_ok),
            directory_id=None if one.directory_id is None else id_to_text(one.directory_id),
        )
        for one in status.voters
    ]
    observers = [
        ObserverData(one.node_id, one.match_index, one.lag, one.silent_ms, id_to_text(one.directory_id), one.may_vote)
        for one in status.observers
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


async def put_voter(request: web.Request) -> web.Response:
    return await _change_voter(request, is_voter=True)


async def delete_voter(request: web.Request) -> web.Response:
    return await _change_voter(request, is_voter=False)


async def _change_voter(request: web.Request, *, is_voter: bool) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    text = request.match_info["broker_id"]
    if not (text.isascii() and text.isdecimal() and len(text) <= 10 and int(text) <= MAX_INT32):
        raise bad_request(f"the node's id must be an integer from 0 on, not {text[:64]!r}")
    try:
        await context.admin(ChangeVoterRequest(node_id=int(text), is_voter=is_voter))
    except RefusedError as refused:
        if refused.code is ErrorCode.BROKER_ID_NOT_REGISTERED:
            raise ApiError(404, NOT_FOUND, refused.message) from None
        if refused.code in CONFLICTS:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    return json_reply(VoterChangeData(context.node.cluster_id, context.node.quorum.status().voter_ids))


async def get_keeping(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    return _keeping(context.node)


async def put_keeping(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    wanted = await json_body_of(request, NewKeeping)
    values = {WANTED_VOTERS: wanted.wanted_voters, REPLICA_MOVES: wanted.replica_moves}
    changes = tuple(ConfigChange(name=name, value=str(value)) for name, value in values.items() if value is not None)
    try:
        await context.admin(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=changes))
    except RefusedError as refused:
        if refused.code in CONFLICTS:
            raise ApiError(409, EXISTS, refused.message) from None
        raise
    return _keeping(context.node)


def _keeping(node: Node) -> web.Response:
    settings = _settings(node)
    return json_reply(
        KeepingData(node.cluster_id, settings.wanted_voters, settings.replica_moves, settings.lost_after_ms)
    )


def _settings(node: Node) -> KeepingSettings:
    return keeping_settings(node.image, node.config.stated)
