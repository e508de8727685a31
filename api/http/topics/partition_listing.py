"""`GET C/partitions`: lists the partitions of all topics in pages, optionally only those in a certain state.

Each leader is asked once for each page. A page has at most 2,000 partitions, because a larger answer would block the
event loop. A page continues after a named partition instead of at a position in the list, so that new and deleted
partitions do not shift the others.
"""

from collections.abc import Callable, Iterator
from typing import Annotated, Final, Literal, NamedTuple, TypeAlias

from aiohttp import web
from msgspec import Meta

from api.http.access.needs import SEE_TOPICS
from api.http.access.rights import client_rights
from api.http.forwarding.unanswered import silent_partitions
from api.http.protocol.errors import bad_request, topic_not_found
from api.http.protocol.query import SHOWN_MAX, AnyText, Query, parse_integer
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links, next_path
from api.http.topics.partition_resources import Condition, PartitionDataList, condition_of
from api.http.topics.partition_states import StateQuery, partition_states, states_reply
from api.http.topics.partitions import partition_body
from broker.steps import Pace
from metadata.access.acls import ResourceType
from metadata.image import Image, Topic
from metadata.integers import MAX_INT32

PAGE_DEFAULT: Final = 1000
PAGE_MAX: Final = 2000
"""The most partitions on one page. A larger `limit` is lowered to this, and the answer links to the next page."""

StateName: TypeAlias = Literal[
    "under-replicated", "under-min-isr", "unavailable", "reassigning", "not-preferred-leader"
]
STATES: Final[dict[StateName, Callable[[Condition], bool]]] = {
    "under-replicated": lambda condition: condition.is_under_replicated,
    "under-min-isr": lambda condition: condition.is_under_min_isr,
    "unavailable": lambda condition: condition.leader_id is None,
    "reassigning": lambda condition: condition.is_reassigning,
    "not-preferred-leader": lambda condition: condition.leader_id is not None and not condition.is_preferred_leader,
}


class PageQuery(Query):
    limit: Annotated[int, Meta(ge=1)] = PAGE_DEFAULT
    """The most entries to return on one page. A value above 2,000 counts as 2,000."""
    after: AnyText | None = None
    """Continue after this topic and partition, the last of the previous page, as in `orders/7`."""


class PartitionQuery(PageQuery):
    state: StateName | None = None
    """List only the partitions in this state."""
    broker_id: Annotated[int, Meta(ge=0, le=MAX_INT32)] | None = None
    """List only the partitions that have a replica on this broker."""
    topic: str | None = None
    """List only the partitions of this topic."""


class Page(NamedTuple):
    """The requested page of a list of partitions."""

    limit: int
    after: tuple[str, int]
    """The last topic and partition of the previous page, or ("", -1) for the first page."""


TopicPartitions = list[tuple[Topic, int]]


def page_of(query: PageQuery) -> Page:
    limit = min(query.limit, PAGE_MAX)
    text = query.after
    if text is None:
        return Page(limit, ("", -1))
    topic, _, partition = text.rpartition("/")
    number = parse_integer(partition)
    if not topic or number is None:
        raise bad_request(f"after must be a topic and a partition, as in orders/7, not {text[:SHOWN_MAX]!r}")
    return Page(limit, (topic, number))


def partitions_of(image: Image, page: Page, topic: Topic | None = None) -> Iterator[tuple[Topic, int]]:
    """Yield the partitions after `page.after` that the client may see, sorted by topic name and partition number.

    If `topic` is given, only its partitions are yielded.
    """
    name, last = page.after
    rights = client_rights()
    topics = [listed for listed in image.topics.values() if listed.name >= name] if topic is None else [topic]
    for found in sorted(topics, key=lambda listed: listed.name):
        if not rights.may_see(ResourceType.TOPIC, found.name):
            continue
        first = last + 1 if found.name == name else 0
        yield from ((found, index) for index in range(max(first, 0), len(found.partitions)))


async def take_page(
    partitions: Iterator[tuple[Topic, int]], page: Page, matches: Callable[[Topic, int], bool]
) -> tuple[TopicPartitions, str | None]:
    """Return up to `page.limit` of the partitions that match, and the `after` parameter for the next page.

    That parameter is None if this is the last page.
    """
    found: TopicPartitions = []
    pace = Pace()
    for partition in partitions:
        await pace.pause_if_due()
        if not matches(*partition):
            continue
        if len(found) == page.limit:
            topic, index = found[-1]
            return found, f"{topic.name}/{index}"
        found.append(partition)
    return found, None


@route("GET", CLUSTER + "/partitions", "listKafkaAllPartitions", needs=SEE_TOPICS, answers={200: PartitionDataList})
async def list_partitions(request: web.Request, context: Context, query: PartitionQuery) -> web.StreamResponse:
    """List the partitions of all topics, in pages."""
    page = page_of(query)
    matches = _filter(context, query)
    image = context.node.image
    topic = None
    if query.topic is not None:
        client_rights().check(ResourceType.TOPIC, [query.topic])
        topic = image.topic(query.topic)
        if topic is None:
            raise topic_not_found(query.topic[:SHOWN_MAX])
    found, after = await take_page(partitions_of(image, page, topic), page, matches)
    state_query = StateQuery("/partitions", dict(request.query))
    states = await partition_states(context, found, state_query, may_forward=not is_forwarded(request))
    # Another node is building this page, and needs only the states of the partitions that this node leads.
    if is_forwarded(request):
        return states_reply(states)
    links = Links(request)
    data = (partition_body(context, links, topic, index, states) for topic, index in found)
    following = None if after is None else next_path("/partitions", request, after)
    unanswered = silent_partitions(context, found, states)
    return await links.reply(PartitionDataList, "/partitions", data, following=following, unanswered=unanswered)


def _filter(context: Context, query: PartitionQuery) -> Callable[[Topic, int], bool]:
    state = query.state
    broker_id = query.broker_id
    image = context.node.image
    defaults = context.node.topic_defaults

    def matches(topic: Topic, index: int) -> bool:
        if broker_id is not None and broker_id not in topic.partitions[index].replicas:
            return False
        return state is None or STATES[state](condition_of(image, topic, index, defaults))

    return matches
