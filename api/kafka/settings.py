"""The limits and deadlines of the Kafka API, in one frozen value."""

from dataclasses import dataclass

from broker.configuration.config_keys import default_of

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class KafkaSettings:
    """The limits and deadlines that apply to all Kafka listeners of a node."""

    request_bytes_max: int = default_of("socket.request.max.bytes")
    """The largest request. It is as large as in Kafka, because franz-go sends all it has for a broker at once."""
    in_flight_bytes_max: int = default_of("queued.max.request.bytes")
    """The memory of all connections: half for large unhandled requests, half for answers that are not read yet."""
    pipelined_bytes_max: int = 16 * MIB
    """A connection stops handling requests while this many bytes of its answers wait behind an earlier answer."""
    pipelined_requests_max: int = 64
    """A connection stops handling requests while this many of its answers are pending.

    Most clients send fewer requests ahead (Java sends 5). librdkafka may send thousands, which then have to wait.
    """
    connections_max: int = default_of("max.connections")
    connections_per_address_max: int = default_of("max.connections.per.ip")
    idle_s: float = 600.0
    """An idle connection is closed after this time (connections.max.idle.ms). Clients close theirs after 9 minutes."""
    frame_deadline_s: float = default_of("http.body.timeout.ms") / 1000
    """The time in which a request must arrive once it has begun. 16 MiB in 30 s allows for a bad mobile link."""
    write_deadline_s: float = 60.0
    """A client that reads none of its answers for this long is disconnected, because it keeps memory from others."""
    write_buffer_bytes: int = 1 * MIB
    """A connection stops handling requests while this many bytes are unsent. Most fetch answers are smaller."""
    fetch_bytes_max: int = default_of("fetch.max.bytes")
    """The upper limit for the `max_bytes` of a fetch, because reading more at once would block the event loop."""
    fetch_wait_ms_max: int = 60_000
    """The upper limit for the time that a fetch waits for records."""
    produce_timeout_ms_max: int = 120_000
    """The upper limit for the time that a Produce waits for acks. It equals Kafka's default delivery.timeout.ms."""
    admin_timeout_s: float = 30.0
    """The upper limit for the time that an admin request may take. It equals Kafka's default request.timeout.ms."""
    read_all_s: float = 5.0
    """A fetch session checks all of its partitions at least this often."""
    fetch_session_slots: int = default_of("max.incremental.fetch.session.cache.slots")
    creates_topics: bool = default_of("auto.create.topics.enable")
    backlog: int = 1024
    """The length of the queue of connections to accept. With less, a burst of 1,000 clients waits 1.5 s."""
