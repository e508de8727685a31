"""How a route declares what its requests destroy.

Every route that changes something has `consequences=`: either `NO_CONSEQUENCES`, or an async generator that gets a
`ProposedRequest` and changes nothing. It yields a finished `Consequence` for what this node knows by itself. For the
rest it yields a `Proposal`, which the judge in `api/http/previews/` counts for all changes of a request together.

If it raises the error that the route would raise, such as 404, the change has no consequences.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, TypeVar

import msgspec
from aiohttp import web
from yarl import URL

from api.http.access.needs import Need
from api.http.access.rights import client_rights
from api.http.protocol import json_guard
from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from api.http.protocol.query import SHOWN_MAX, LenientQuery, Query, parse_integer, parse_lenient_query, parse_query
from api.http.routing.context import context_of
from api.http.routing.paths import check_partition, topic_by_name_soon
from metadata.access.acls import Operation
from metadata.consequences import ConsequenceKind
from metadata.image import Topic
from metadata.requests import ConfigChange

T = TypeVar("T")
Q = TypeVar("Q", bound=Query)


class Consequence(Answer):
    """One thing that a change destroys or endangers."""

    kind: ConsequenceKind
    sentence: str
    """The consequence in words, to be shown as it is."""
    counts: dict[str, int | None] = msgspec.field(default_factory=dict)
    """Today's numbers, such as `records`, `unfinished_jobs`, `dead_letters` or `schedules`. Null means unknown."""
    is_destructive: bool = True
    """Whether data or a permission is lost or put at risk. `kraft apply` then needs `--yes`."""
    needs_confirmation: bool = False
    """Whether unfinished jobs, waiting dead letters or pending schedules are deleted, or may be deleted sooner.

    It is also set if a replay may run a cancelled job. A command in a script then needs `-y`.
    """
    change_indexes: list[int] = msgspec.field(default_factory=list)
    """The positions of the request's changes that cause this."""


@dataclass(frozen=True, kw_only=True)
class Proposal:
    """A change whose consequences only the judge can find."""

    change_index: int = 0


@dataclass(frozen=True)
class TopicSettings(Proposal):
    topic: Topic
    after: Mapping[str, str]
    """The topic's own settings after the change, in canonical text. The next proposals have theirs in the same way."""


@dataclass(frozen=True)
class TopicCreation(Proposal):
    name: str
    configs: Mapping[str, str]


@dataclass(frozen=True)
class GroupSettings(Proposal):
    group_id: str
    after: Mapping[str, str]


@dataclass(frozen=True)
class BrokerSettings(Proposal):
    broker_id: int
    after: Mapping[str, str]


@dataclass(frozen=True)
class AddedPartitions(Proposal):
    topic: Topic


@dataclass(frozen=True)
class Emptying(Proposal):
    """A topic loses all its records."""

    topic: Topic
    deletes_topic: bool


@dataclass(frozen=True)
class Trimming(Proposal):
    topic: Topic
    partition: int
    before_offset: int


@dataclass(frozen=True)
class GroupDeletion(Proposal):
    group_id: str
    only: frozenset[tuple[str, int]] | None = None
    """The topics' names and the partitions, if a consumer group loses only its offsets there."""


@dataclass(frozen=True)
class CommitReplacement(Proposal):
    """A seek replaces a consumer group's commits, with their metadata."""

    group_id: str


@dataclass(frozen=True)
class Seeking(Proposal):
    """A group moves."""

    group_id: str
    partitions: Sequence[tuple[str, int]] | None
    """The topics' names and the partitions. None stands for all partitions of the group's topics."""
    new_offset: Callable[[Topic, int, int], Awaitable[int]]
    """Returns the new offset in a topic's partition, given the present one. It may ask the partition's leader."""


@dataclass(frozen=True)
class Skipping(Seeking):
    """If the group is a queue, it finishes all jobs before its new offsets."""

    creates_queue: bool


@dataclass(frozen=True)
class Replaying(Seeking):
    """If the group is a queue and moves back, it runs all jobs from its new offsets on again."""

    is_forced: bool
    """Whether it does so even if it does not move back."""


@dataclass(frozen=True)
class BrokerRemoval(Proposal):
    broker_id: int


_decoder_of: Final[Callable[[type], msgspec.json.Decoder[Any]]] = cache(msgspec.json.Decoder)


class ProposedRequest:
    """A request that a client asks about, without sending it. The permissions on its path are checked already."""

    def __init__(
        self, request: web.Request, url: URL, parameters: Mapping[str, str], body: bytes, *, deadline_s: float
    ) -> None:
        """`request` is the one to the judge. All its changes wait for unknown topics until `deadline_s`."""
        self.request = request
        self.context = context_of(request)
        self.node = self.context.node
        self.rel_url = url
        self.query = url.query
        self.parameters = parameters
        """The decoded values of the path's parameters."""
        self._body = body
        self._deadline_s = deadline_s

    async def body(self, kind: type[T]) -> T:
        decoder: json_guard.Decoder[T] = _decoder_of(kind)
        return await json_guard.decode(decoder, self._body)

    def query_as(self, kind: type[Q]) -> Q:
        return parse_lenient_query(kind, self) if issubclass(kind, LenientQuery) else parse_query(kind, self)

    def number(self, name: str) -> int:
        """Return a parameter of the path as an integer."""
        if (number := parse_integer(self.parameters[name])) is None:
            raise bad_request(f"{name} must be an integer, not {self.parameters[name][:SHOWN_MAX]!r}")
        return number

    async def topic(self) -> Topic:
        return await topic_by_name_soon(self.context, self.parameters["topic"], deadline_s=self._deadline_s)

    def partition(self, topic: Topic) -> int:
        return check_partition(topic, self.number("partition"))


def require_insight(need: Need, name: str) -> None:
    """Refuse the request unless the client meets a change's `need`, or may at least describe what would change."""
    rights = client_rights()
    is_about_settings = need.operation in (Operation.ALTER_CONFIGS, Operation.CREATE)
    if not rights.may(
        Operation.DESCRIBE_CONFIGS if is_about_settings else Operation.DESCRIBE, need.resource_type, name
    ):
        rights.require(need, name)


def settings_after(
    own: Mapping[str, str], changes: Iterable[ConfigChange], validate: Callable[[str, str], str]
) -> dict[str, str]:
    """Return the settings after changes that set or delete them. Raises RefusedError for a wrong name or value."""
    after = dict(own)
    for change in changes:
        if change.operation == "DELETE" or change.value is None:
            after.pop(change.name, None)
        else:
            after[change.name] = validate(change.name, change.value)
    return after


Consequences = Callable[[ProposedRequest], AsyncIterator[Consequence | Proposal]]


def always(*consequences: Consequence) -> Consequences:
    """Declare consequences that every request of a route has."""

    async def declared(_: ProposedRequest) -> AsyncIterator[Consequence]:
        for consequence in consequences:
            yield consequence

    return declared


NO_CONSEQUENCES: Final = always()
"""Declares that no request of a route loses data, ends a protection or stops other clients."""


def confirmed(consequence: Consequence) -> Consequence:
    """Mark a consequence as one that a script must confirm."""
    consequence.needs_confirmation = True
    return consequence


def caused_by(proposals: Iterable[Proposal], consequences: Iterable[Consequence]) -> list[Consequence]:
    """Note in the consequences which changes cause them."""
    indexes = [proposal.change_index for proposal in proposals]
    found = list(consequences)
    for consequence in found:
        consequence.change_indexes = indexes
    return found


def loss_now(sentence: str, **counts: int | None) -> Consequence:
    return Consequence(kind=ConsequenceKind.LOSS_NOW, sentence=sentence, counts=counts)


def loss_later(sentence: str, **counts: int | None) -> Consequence:
    return Consequence(kind=ConsequenceKind.LOSS_LATER, sentence=sentence, counts=counts)


def protection_ends(sentence: str, *, is_destructive: bool = True, **counts: int | None) -> Consequence:
    kind = ConsequenceKind.PROTECTION_ENDS
    return Consequence(kind=kind, sentence=sentence, counts=counts, is_destructive=is_destructive)


def clients_stop(sentence: str, *, is_destructive: bool = True, **counts: int | None) -> Consequence:
    kind = ConsequenceKind.CLIENTS_STOP
    return Consequence(kind=kind, sentence=sentence, counts=counts, is_destructive=is_destructive)
