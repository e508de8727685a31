"""What this broker counts of its work, for `/metrics`. The data path only adds to plain integers.

Totals never fall: they keep what deleted topics have counted.
"""

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from operator import attrgetter
from time import perf_counter
from typing import TYPE_CHECKING, Final

from broker.refusals.lines import LineRefusals
from broker.refusals.webhooks import WebhookRefusals
from logstore.log_answers import AppendResult

if TYPE_CHECKING:
    from runtime.tls.expiry import Lifetime

RECENT_REQUESTS: Final = 1_000
"""How many of an API's latest requests are kept for its quantiles. Kafka samples the same number."""
FOLLOWERS: Final = -1
"""The key under which the fetches of followers are counted, in place of an API's key."""
BOUNDS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of a histogram's buckets; the last bucket has none."""


class TopicCounts:
    """The counts of one topic on this broker since the process started.

    As in Kafka, a produce or fetch request counts once for each of its partitions.
    """

    __slots__ = (
        "bytes_in",
        "bytes_out",
        "failed_fetches",
        "failed_produces",
        "fetches",
        "follower_bytes_out",
        "messages_in",
        "produces",
    )

    def __init__(self) -> None:
        self.bytes_in = 0
        self.bytes_out = 0
        """The bytes sent to consumers. Bytes sent to followers do not count."""
        self.follower_bytes_out = 0
        """The part of `bytes_out` that this broker has sent as a follower (KIP-392)."""
        self.messages_in = 0
        self.produces = 0
        self.fetches = 0
        self.failed_produces = 0
        """Produces that failed by this broker's fault, as with a failed disk; refused requests do not count."""
        self.failed_fetches = 0

    @property
    def is_used(self) -> bool:
        return bool(self.produces or self.fetches)

    def on_append(self, appended: AppendResult) -> None:
        """Count an append; a repeated batch adds no records."""
        self.produces += 1
        if appended.size_bytes:
            self.messages_in += appended.last_offset - appended.base_offset + 1
            self.bytes_in += appended.size_bytes

    def add(self, other: "TopicCounts") -> None:
        self.bytes_in += other.bytes_in
        self.bytes_out += other.bytes_out
        self.follower_bytes_out += other.follower_bytes_out
        self.messages_in += other.messages_in
        self.produces += other.produces
        self.fetches += other.fetches
        self.failed_produces += other.failed_produces
        self.failed_fetches += other.failed_fetches


class RequestTimes:
    """How often an API of the Kafka listeners was called, and how long the last requests took."""

    __slots__ = ("count", "recent_s")

    def __init__(self) -> None:
        self.count = 0
        self.recent_s = deque[float](maxlen=RECENT_REQUESTS)

    def quantiles_s(self, wanted: Sequence[float]) -> list[float]:
        """Return the `wanted` quantiles of the recent requests' times. There must have been at least one request."""
        times_s = sorted(self.recent_s)
        return [times_s[min(int(quantile * len(times_s)), len(times_s) - 1)] for quantile in wanted]

    @classmethod
    def sum(cls, parts: Iterable["RequestTimes"]) -> "RequestTimes":
        """Return one `RequestTimes` that has the total count and all recent times of `parts`."""
        whole = cls()
        whole.recent_s = deque()
        for part in parts:
            whole.count += part.count
            whole.recent_s += part.recent_s
        return whole


class Histogram:
    """Counts durations in the buckets of `BOUNDS_S`, and keeps their sum."""

    __slots__ = ("_counts", "sum_s")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, duration_s: float) -> None:
        self._counts[bisect_left(BOUNDS_S, duration_s)] += 1
        self.sum_s += duration_s

    def cumulative(self) -> Iterator[int]:
        """Yield for each bound how many durations did not exceed it, and finally the number of all durations."""
        return accumulate(self._counts)


class BrokerCounts:
    """Everything that a broker counts: its topics' traffic, its requests, its syncs and changes of in-sync replicas."""

    def __init__(self) -> None:
        self.requests: Final[defaultdict[int, RequestTimes]] = defaultdict(RequestTimes)
        """The count and times of Kafka requests, by API key. The fetches of followers are under `FOLLOWERS`."""
        self.errors: Final[defaultdict[tuple[int, int], int]] = defaultdict(int)
        """The number of errors in answers, by API key and error code.

        As in Kafka, an answer counts one error for each partition that failed.
        """
        self.in_sync_shrinks = 0
        self.in_sync_expands = 0
        self.replica_dropouts = 0
        """The replicas that have left the in-sync replicas of a led partition, although they still belong to it."""
        self.http_requests = 0
        """The number of HTTP requests from clients. Requests between nodes do not count."""
        self.refused_webhooks: Final = WebhookRefusals()
        self.refused_lines: Final = LineRefusals()
        self.unclean_elections = 0
        """The number of unclean elections that this node has decided as the active controller."""
        self.log_syncs = Histogram()
        self.metadata_commits = Histogram()
        """The times that commits of metadata took.

        Each lasts from the controller's proposal until a majority has synced the command and this node has applied it.
        """
        self.connections: Final[dict[str, Callable[[], int]]] = {}
        """For each Kafka listener by name, a function that returns its number of connections. The listeners fill it."""
        self.certificate_lifetimes: Mapping[str, Sequence[Lifetime]] = {}
        """The lifetimes of each link's certificate and of its authorities. The owner of the listeners sets it."""
        self._topics: Final[dict[str, TopicCounts]] = {}
        self._deleted = TopicCounts()

    def topic(self, name: str) -> TopicCounts:
        """Return the counts of this topic, which all its replicas on this broker share."""
        counts = self._topics.get(name)
        if counts is None:
            counts = self._topics[name] = TopicCounts()
        return counts

    def on_answer(self, api_key: int, began_s: float) -> None:
        """Count a request whose answer is ready. `began_s` is the time of its start by `perf_counter`."""
        times = self.requests[api_key]
        times.count += 1
        times.recent_s.append(perf_counter() - began_s)

    @property
    def client_requests(self) -> int:
        """The total number of requests from clients, over Kafka's protocol and HTTP."""
        kafka = sum(times.count for api_key, times in self.requests.items() if api_key != FOLLOWERS)
        return self.http_requests + kafka

    def on_errors(self, api_key: int, codes: Iterable[int]) -> None:
        """Count the errors of one answer."""
        for code in codes:
            self.errors[api_key, code] += 1

    def on_in_sync_replicas(self, before: Sequence[int], after: Sequence[int], replicas: Sequence[int]) -> None:
        """Count a shrink or an expansion, if the number of in-sync replicas of a led partition has changed."""
        self.in_sync_shrinks += len(after) < len(before)
        self.in_sync_expands += len(after) > len(before)
        self.replica_dropouts += len(set(before).intersection(replicas).difference(after))

    def by_topic(self, existing: Container[str]) -> dict[str, TopicCounts]:
        """Return the counts of the `existing` topics. The counts of all other topics are kept only in the totals."""
        for name in [name for name in self._topics if name not in existing]:
            self._deleted.add(self._topics.pop(name))
        return self._topics

    def internal(self, is_internal: Callable[[str], bool]) -> TopicCounts:
        """Return the sums over the internal topics, whose names all begin with two underscores."""
        sums = TopicCounts()
        for name, counts in self._topics.items():
            if name[:2] == "__" and is_internal(name):
                sums.add(counts)
        return sums

    def total(self, name: str) -> int:
        """Return the sum of the `TopicCounts` attribute `name` over all topics, including deleted topics."""
        read = attrgetter(name)
        return int(read(self._deleted)) + sum(map(read, self._topics.values()))
