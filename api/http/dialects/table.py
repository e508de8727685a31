"""The table of what differs between the REST proxies that Kraft can replace.

The four products share their routes, but contradict each other in details on which records depend. The rows describe
Confluent's REST Proxy 8, Karapace 6, Strimzi's bridge 1.1, and the Pandaproxy of Redpanda 24.3.

Invariant: a dialect applies only to a body with a media type of v2. Kraft's own clients never send such a body.
"""

import zlib
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final

from api.http.dialects.json_keys import JACKSON, ORJSON, RAPIDJSON, JsonStyle
from api.http.protocol.errors import ApiError, bad_request
from kraft_log.core.partitioner import murmur2


class Extension(Enum):
    """A part of a request that only some products accept. The value is its name in an error."""

    ENABLE_AUTO_COMMIT = "enable.auto.commit"
    TEXT_FORMAT = "the format text"
    HEADER_KEY = "a header with key instead of name"
    ASYNC_WRITE = "a write with the parameter async"
    ASYNC_COMMIT = "a commit with the parameter async"
    COMMIT_OF_PARTITIONS = "a commit with partitions instead of offsets"


@dataclass(frozen=True, slots=True, kw_only=True)
class Dialect:
    """The rules of one product. The defaults are Kraft's own rules."""

    auto_commit: bool = False
    """Whether an instance without a commit setting commits automatically."""
    auto_offset_reset: str = "latest"
    commits_next_offset: bool = False
    """Whether a commit names the next offset to read. Otherwise it names the last processed record."""
    empty_list_commits_all: bool = False
    commit_returns_list: bool = False
    """Whether the response to a commit is 200 with an empty list, and not 204."""
    key_style: JsonStyle | None = None
    """How a JSON key is stored. None keeps the sender's spelling."""
    key_hash: Callable[[bytes], int] | None = None
    """The hash whose remainder is a key's partition. None chooses as Kafka's Java client does."""
    polls_time_and_headers: bool = False
    subscription_lists_partitions: bool = False
    extensions: tuple[Extension, ...] = ()

    def require(self, extension: Extension, error: Callable[[str], ApiError] = bad_request) -> None:
        """Raise `error` with a message that names the setting, unless this dialect accepts the extension."""
        if extension not in self.extensions:
            raise error(advice_for(extension))


KRAFT: Final = Dialect()
DIALECTS: Final = {
    "kraft": KRAFT,
    "confluent": Dialect(
        auto_commit=True,
        commit_returns_list=True,
        key_style=JACKSON,
        extensions=(Extension.ASYNC_COMMIT,),
    ),
    "karapace": Dialect(
        auto_commit=True,
        auto_offset_reset="earliest",
        empty_list_commits_all=True,
        key_style=ORJSON,
        key_hash=zlib.crc32,  # the default of librdkafka
        polls_time_and_headers=True,
        extensions=(Extension.HEADER_KEY,),
    ),
    "strimzi": Dialect(
        auto_commit=True,
        commits_next_offset=True,
        key_style=JACKSON,
        polls_time_and_headers=True,
        subscription_lists_partitions=True,
        extensions=(Extension.ENABLE_AUTO_COMMIT, Extension.TEXT_FORMAT, Extension.HEADER_KEY, Extension.ASYNC_WRITE),
    ),
    "pandaproxy": Dialect(
        auto_offset_reset="earliest",
        commits_next_offset=True,
        empty_list_commits_all=True,
        key_style=RAPIDJSON,
        key_hash=murmur2,  # with the highest bit, which Java's client clears
        extensions=(Extension.COMMIT_OF_PARTITIONS,),
    ),
}


def dialect_for(media_type: str, setting: str) -> Dialect | None:
    """Return the dialect that the node's setting names, or None if no proxy's client sends this media type."""
    is_v2 = media_type.startswith("application/vnd.kafka") and media_type.endswith("+json")
    return DIALECTS[setting] if is_v2 else None


def advice_for(extension: Extension) -> str:
    names = " or ".join(name for name, dialect in DIALECTS.items() if extension in dialect.extensions)
    return (
        f"{extension.value} needs the node setting http.proxy.dialect={names}, which applies to writes and new "
        "instances with the Content-Type application/vnd.kafka...+json and without rebalance.timeout.ms"
    )
