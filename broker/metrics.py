"""What this broker counts of its work, for `/metrics`. The data path only adds to plain integers.

Totals never fall: they keep what deleted topics have counted.
"""

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import accumulate
from operator import attrgetter
from time import perf_counter
from typing import Final

from logstore.log_answers import AppendResult

RECENT_REQUESTS: Final = 1_000
"""As many as Kafka samples."""
FOLLOWERS: Final = -1
BOUNDS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of a histogram's buckets; the last bucket has none."""


class TopicCounts:
    """The counts of one topic on this broker, since the process started. Kafka counts produces and fetches by partition
    too.
    """

    __slots__ = (
        "bytes_in",
        "bytes_out",
        "failed_fetches",
        "failed_produces",
        "fetches",
        "messages_in",
        "produces",
    )

    def __init__(self) -> None:
        self.bytes_in = 0
        self.bytes_out = 0
        """To consumers; followers do not count."""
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
        base_offset, last_offset, size_bytes, _, _ = appended
        self.produces += 1
        if size_bytes:
            self.messages_in += last_offset - base_offset + 1
            self.bytes_in += size_bytes

    def add(self, other: "TopicCounts") -> None:
        self.bytes_in += other.bytes_in
        self.bytes_out += other.bytes_out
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
        """These quantiles of the recent times; there was at least one request."""
        times_s = sorted(self.recent_s)
        return [times_s[min(int(quantile * len(times_s)), len(times_s) - 1)] for quantile in wanted]

    @classmethod
    def sum(cls, parts: Iterable["RequestTimes"]) -> "RequestTimes":
        """Return all requests of `parts`, with their recent times."""
        whole = cls()
        whole.recent_s = deque()
        for part in parts:
            whole.count += part.count
            whole.recent_s += part.recent_s
        return whole


class Histogram:
    """How many durations were up to each of `BOUNDS_S`, and their sum."""

    __slots__ = ("_counts", "sum_s")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, duration_s: float) -> None:
        self._counts[bisect_left(BOUNDS_S, duration_s)] += 1
        self.sum_s += duration_s

    def cumulative(self) -> Iterator[int]:
        """Yield for each bound how many durations did not exceed it, and at last the number of all."""
        return accumulate(self._counts)


class BrokerCounts:
    """The counts of all topics, of changes of the in-sync replicas where this broker leads, and of requests."""

    def __init__(self) -> None:
        self.requests: Final[defaultdict[int, RequestTimes]] = defaultdict(RequestTimes)
        """By the API's key; the fetches of followers are `FOLLOWERS`."""
        self.errors: Final[defaultdict[tuple[int, int], int]] = defaultdict(int)
        """By the API's key and the error code. As in Kafka, an answer counts one error for each partition that
        failed."""
        self.in_sync_shrinks = 0
        self.in_sync_expands = 0
        self.http_requests = 0
        """Of clients; what nodes send to each other does not count."""
        self.unclean_elections = 0
        """Those that this node decided as the active controller."""
        self.log_syncs = Histogram()
        self.metadata_commits = Histogram()
        """From the controller's proposal until a majority has the command on disk and this node has applied it."""
        self.request_bytes: Callable[[], int] = lambda: 0
        """Returns the memory that Kafka requests and answers use. The owner of the listeners sets it and
        `connections`."""
        self.waiting_fetches: Callable[[], int] = lambda: 0
        self.connections: Final[dict[str, Callable[[], int]]] = {}
        """By the name of each Kafka listener."""
        self._topics: Final[dict[str, TopicCounts]] = {}
        self._deleted = TopicCounts()

    def topic(self, name: str) -> TopicCounts:
        """The topic's counts, which its replicas share."""
        counts = self._topics.get(name)
        if counts is None:
            counts = self._topics[name] = TopicCounts()
        return counts

    def on_answer(self, api_key: int, began_s: float) -> None:
        """Count a request whose answer can leave; `began_s` by `perf_counter`."""
        times = self.requests[api_key]
        times.count += 1
        times.recent_s.append(perf_counter() - began_s)

    @property
    def client_requests(self) -> int:
        """The requests of clients, by Kafka's protocol and HTTP."""
        kafka = sum(times.count for api_key, times in self.requests.items() if api_key != FOLLOWERS)
        return self.http_requests + kafka

    def on_errors(self, api_key: int, codes: Iterable[int]) -> None:
        """Count the errors of one answer."""
        for code in codes:
            self.errors[api_key, code] += 1

    def on_in_sync_replicas(self, before: int, after: int) -> None:
        """The number of in-sync replicas of a led partition may have changed."""
        self.in_sync_shrinks += after < before
        self.in_sync_expands += after > before

    def by_topic(self, existing: Container[str]) -> dict[str, TopicCounts]:
        """The counts of the existing topics; those of others are only part of the total from now on."""
        for name in [name for name in self._topics if name not in existing]:
            self._deleted.add(self._topics.pop(name))
        return self._topics

    def total(self, name: str) -> int:
        """The sum of this attribute of `TopicCounts` over all topics, also deleted ones."""
        read = attrgetter(name)
        return int(read(self._deleted)) + sum(map(read, self._topics.values()))
