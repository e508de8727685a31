"""The limits and deadlines of the Kafka API, in one frozen value."""

from dataclasses import dataclass

from broker.configuration.config_keys import default_of

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class KafkaSettings:
    """Limits and deadlines; each field gives the reason for its default."""

    request_bytes_max: int = default_of("socket.request.max.bytes")
    """One request, as in Kafka: some clients put everything for a broker into one (franz-go)."""
    in_flight_bytes_max: int = default_of("queued.max.request.bytes")
    """Half for large requests that are not handled yet, half for answers that clients have not read."""
    pipelined_bytes_max: int = 16 * MIB
    """Answers of one connection that wait for an earlier one; beyond this no further request is handled."""
    pipelined_requests_max: int = 64
    """Per connection: more than most clients send ahead (Java: 5); those of librdkafka (thousands) then wait."""
    connections_max: int = default_of("max.connections")
    connections_per_address_max: int = default_of("max.connections.per.ip")
    idle_s: float = 600.0
    """Kafka's connections.max.idle.ms: clients close their own side after 9 minutes."""
    frame_deadline_s: float = default_of("http.body.timeout.ms") / 1000
    """The time for one request to arrive: 16 MiB in 30 s is a bad mobile connection."""
    write_deadline_s: float = 60.0
    """A client that reads nothing for this long keeps memory from others."""
    write_buffer_bytes: int = 1 * MIB
    """With more unsent bytes, the connection's next requests wait; most fetch answers are smaller."""
    fetch_bytes_max: int = default_of("fetch.max.bytes")
    """Caps max_bytes: reading more at once would block the event loop."""
    fetch_wait_ms_max: int = 60_000
    """The longest long poll."""
    produce_timeout_ms_max: int = 120_000
    """The longest wait for acks: Kafka's delivery.timeout.ms."""
    admin_timeout_s: float = 30.0
    """Kafka's request.timeout.ms."""
    read_all_s: float = 5.0
    """The longest time after which a fetch session checks all of its partitions."""
    fetch_session_slots: int = default_of("max.incremental.fetch.session.cache.slots")
    creates_topics: bool = default_of("auto.create.topics.enable")
    backlog: int = 1024
    """The length of the queue of connections to accept. With a shorter one, 1,000 clients that connect at once wait 1.5
    s."""
