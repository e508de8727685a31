"""Parses the settings of a new consumer instance, which have Confluent's names. Some defaults are the dialect's.

Unknown settings and invalid values are refused with status 422 and code 42204. Numbers and booleans may be given as
strings, because clients of the REST proxy send them so.
"""

from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType, field

from api.http.dialects.table import KRAFT, Dialect, Extension
from api.http.protocol import json_guard
from api.http.protocol.errors import ApiError
from api.http.protocol.group_errors import consumer_config_error
from api.http.reads.isolation import READ_COMMITTED, READ_UNCOMMITTED, Isolation

Choice = TypeVar("Choice", bound=str)

NAME_LENGTH_MAX: Final = 249
FORMATS: Final = ("binary", "json", "avro", "jsonschema", "protobuf")
RESETS: Final = ("earliest", "latest", "none")
ISOLATIONS: Final[tuple[Isolation, ...]] = (READ_COMMITTED, READ_UNCOMMITTED)
INSTANCE_TIMEOUT_MS: Final = 300_000
INSTANCE_TIMEOUT_MS_MIN: Final = 1_000
INSTANCE_TIMEOUT_MS_MAX: Final = 3_600_000
REQUEST_TIMEOUT_MS: Final = 1_000
REQUEST_TIMEOUT_MS_MAX: Final = 60_000


class NewInstance(Struct, forbid_unknown_fields=True):
    name: str | None = None
    """The instance's name within its group. By default the node generates a name."""
    format: str = "binary"
    """The format of records if `Accept` names none: `binary`, `json`, `avro`, `jsonschema` or `protobuf`."""
    auto_offset_reset: str | UnsetType = field(default=UNSET, name="auto.offset.reset")
    """Where to start without a committed offset: `earliest`, `latest`, or `none` (an error).

    The default is `latest`, unless `http.proxy.dialect` changes it.
    """
    auto_commit: bool | str | UnsetType = field(default=UNSET, name="auto.commit.enable")
    """Whether the instance commits automatically. The default is false, unless `http.proxy.dialect` changes it.

    Every 5 s, a request for records then commits what earlier ones returned.
    """
    fetch_min_bytes: int | str = field(default=1, name="fetch.min.bytes")
    """How many bytes of records a request waits for, until its timeout."""
    request_timeout_ms: int | str = field(default=REQUEST_TIMEOUT_MS, name="consumer.request.timeout.ms")
    """How long a request for records waits, unless it has a `timeout`."""
    instance_timeout_ms: int | str = field(default=INSTANCE_TIMEOUT_MS, name="consumer.instance.timeout.ms")
    """How long the instance may get no request before it is deleted and its partitions go to the other members."""
    isolation: str = field(default=READ_COMMITTED, name="isolation.level")
    """`read_committed`, or `read_uncommitted` to get the records of open and aborted transactions too."""
    rebalance_timeout_ms: int | str | None = field(default=None, name="rebalance.timeout.ms")
    """How long a rebalance waits until the client has finished its records and has called `release`.

    An instance that takes longer is deleted. Without this setting, an instance gives up its partitions at once.
    """
    is_numbered: bool | str = field(default=False, name="numbered.requests")
    """Whether the client numbers its requests, so that a lost, repeated or late request does no harm.

    Such an instance can also be resumed at the group's next coordinator. It needs `rebalance.timeout.ms`.
    """
    strimzi_auto_commit: bool | str | UnsetType = field(default=UNSET, name="enable.auto.commit")
    """Only with `http.proxy.dialect=strimzi`: another name for `auto.commit.enable`."""


class InstanceSettings(Struct, frozen=True):
    """The settings of a consumer instance after they were checked. `NewInstance` describes them."""

    name: Annotated[str, Meta(min_length=1, max_length=NAME_LENGTH_MAX)] | None
    """The instance's name, or None if the node is to generate a name."""
    format: str
    auto_offset_reset: str
    auto_commit: bool
    fetch_min_bytes: int
    request_timeout_ms: int
    instance_timeout_ms: int
    isolation: Isolation
    rebalance_timeout_ms: int | None = None
    is_numbered: bool = False
    dialect: Dialect = KRAFT
    may_expect_auto_commit: bool = False
    """Whether the client seems to be that of a proxy, has named no commit setting, and gets no automatic commits."""

    @property
    def commits_starts(self) -> bool:
        """Whether a subscribed instance commits where a partition starts, before it delivers from the partition.

        A REST proxy keeps its instances when a broker fails. Here a new instance takes over, and with `latest` it would
        skip records if that happened before the first automatic commit.
        """
        return self.rebalance_timeout_ms is not None or (self.auto_commit and self.dialect is not KRAFT)


_decoder: Final = msgspec.json.Decoder(NewInstance)


async def parse_settings(body: bytes) -> NewInstance:
    try:
        return await json_guard.decode(_decoder, body or b"{}")
    except ApiError as error:
        raise consumer_config_error(error.message) from None


def check_settings(wanted: NewInstance, proxy_dialect: Dialect | None) -> InstanceSettings:
    """Check the settings, and add the defaults. `proxy_dialect` is None unless they came with a media type of v2."""
    name = wanted.name
    if name is not None and not (0 < len(name) <= NAME_LENGTH_MAX and name.isprintable() and "/" not in name):
        raise consumer_config_error(f"name must have 1 to {NAME_LENGTH_MAX} printable characters and no slash")
    rebalance_ms = wanted.rebalance_timeout_ms
    if rebalance_ms is not None:
        proxy_dialect = None  # no proxy has this setting, so the client was written for Kraft
    dialect = proxy_dialect or KRAFT
    named_auto_commit = _named_auto_commit(wanted, dialect)
    auto_commit = dialect.auto_commit if named_auto_commit is None else named_auto_commit
    reset = dialect.auto_offset_reset if wanted.auto_offset_reset is UNSET else wanted.auto_offset_reset
    if rebalance_ms is not None:
        rebalance_ms = _number("rebalance.timeout.ms", rebalance_ms, INSTANCE_TIMEOUT_MS_MIN, INSTANCE_TIMEOUT_MS_MAX)
        if auto_commit:
            raise consumer_config_error(
                "rebalance.timeout.ms can't be combined with auto.commit.enable, because only the client knows"
                " which records it has finished: commit them with POST offsets"
            )
    is_numbered = _flag("numbered.requests", wanted.is_numbered)
    if is_numbered and rebalance_ms is None:
        raise consumer_config_error("numbered.requests needs rebalance.timeout.ms: set that too, and POST release")
    return InstanceSettings(
        name,
        _format(wanted.format, dialect),
        _choice("auto.offset.reset", reset, RESETS),
        auto_commit,
        _number("fetch.min.bytes", wanted.fetch_min_bytes, -1, 8 << 20),
        _number("consumer.request.timeout.ms", wanted.request_timeout_ms, 0, REQUEST_TIMEOUT_MS_MAX),
        _number(
            "consumer.instance.timeout.ms",
            wanted.instance_timeout_ms,
            INSTANCE_TIMEOUT_MS_MIN,
            INSTANCE_TIMEOUT_MS_MAX,
        ),
        _choice("isolation.level", wanted.isolation, ISOLATIONS),
        rebalance_ms,
        is_numbered,
        dialect,
        may_expect_auto_commit=proxy_dialect is not None and named_auto_commit is None and not auto_commit,
    )


def _named_auto_commit(wanted: NewInstance, dialect: Dialect) -> bool | None:
    """Return the client's commit setting under either of its names, or None if the client has named none."""
    if wanted.strimzi_auto_commit is UNSET:
        return None if wanted.auto_commit is UNSET else _flag("auto.commit.enable", wanted.auto_commit)
    dialect.require(Extension.ENABLE_AUTO_COMMIT, consumer_config_error)
    if wanted.auto_commit is not UNSET:
        raise consumer_config_error("enable.auto.commit and auto.commit.enable are the same setting: leave one out")
    return _flag("enable.auto.commit", wanted.strimzi_auto_commit)


def _format(name: str, dialect: Dialect) -> str:
    if name.lower() == "text":
        dialect.require(Extension.TEXT_FORMAT, consumer_config_error)
        return "text"
    return _choice("format", name, FORMATS)


def _choice(name: str, value: str, known: tuple[Choice, ...]) -> Choice:
    if value.lower() in known:
        return known[known.index(value.lower())]
    raise consumer_config_error(f"{name} must be one of {', '.join(known)}, not {value[:64]!r}")


def _flag(name: str, value: Any) -> bool:
    if isinstance(value, bool):
        return value
    if value.lower() in ("true", "false"):
        return bool(value.lower() == "true")
    raise consumer_config_error(f"{name} must be true or false, not {value[:64]!r}")


def _number(name: str, value: int | str, minimum: int, maximum: int) -> int:
    try:
        # A long string counts as too large, without being parsed.
        number = int(value) if isinstance(value, int) or len(value) < 20 else maximum + 1
    except ValueError:
        raise consumer_config_error(f"{name} must be a number, not {str(value)[:64]!r}") from None
    if not minimum <= number <= maximum:
        raise consumer_config_error(f"{name} must be between {minimum} and {maximum}")
    return number
