"""Translates the faults between nodes into rules for the kernel: nftables drops packets, tc limits their rate.

Pure functions. Rules match the sender's address and the interface; clients have an interface of their own, which no
rule names. Delays come from a rate limit and its queue, since this kernel may lack netem.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

PEERS = "peers"
"""The interface between nodes, in each node's namespace."""
FULL_PACKET_BYTES = 1600
"""More than an Ethernet frame: tc drops packets that are larger than its bucket."""
NARROW_BYTES = 1400
QUEUE_BYTES = 8192
LOSS_STEPS = 10_000


@dataclass(frozen=True, slots=True)
class Weather:
    """The faults of all links between nodes, and the directions that are blocked."""

    blocked: frozenset[tuple[int, int]] = frozenset()
    loss: float = 0.0
    delay_s: float = 0.0
    bytes_per_s: float = 0.0
    rejected: frozenset[tuple[int, int]] = frozenset()
    """The directions in which new connections are refused."""
    blocked_ports: frozenset[tuple[int, int, int]] = frozenset()
    """The source, the target and the target's port of the connections that are stopped."""
    rejects_ports: bool = False
    narrow: frozenset[tuple[int, int]] = frozenset()
    """The directions in which packets above `NARROW_BYTES` vanish."""


def receive_rules(weather: Weather, node_id: int, addresses: Mapping[int, str]) -> str:
    """The nftables script with the packets that this node drops or rejects; it replaces the last one atomically."""
    rules = []
    if silent := sorted(addresses[source] for source, target in weather.blocked if target == node_id):
        rules.append(f'iifname "{PEERS}" ip saddr {{ {", ".join(silent)} }} drop')
    if refused := sorted(addresses[source] for source, target in weather.rejected if target == node_id):
        opening = f'iifname "{PEERS}" ip saddr {{ {", ".join(refused)} }} tcp flags & (syn | ack) == syn'
        rules.append(f"{opening} reject with tcp reset")
    if narrow := sorted(addresses[source] for source, target in weather.narrow if target == node_id):
        rules.append(f'iifname "{PEERS}" ip saddr {{ {", ".join(narrow)} }} ip length > {NARROW_BYTES} drop')
    verdict = "reject with tcp reset" if weather.rejects_ports else "drop"
    rules += [
        f'iifname "{PEERS}" ip saddr {addresses[source]} tcp dport {port} {verdict}'
        for source, target, port in sorted(weather.blocked_ports)
        if target == node_id
    ]
    if weather.loss:
        lost = max(1, round(weather.loss * LOSS_STEPS))
        rules.append(f'iifname "{PEERS}" meta l4proto {{ tcp, udp }} numgen random mod {LOSS_STEPS} <= {lost - 1} drop')
    chain = ["type filter hook input priority 0; policy accept;", *rules]
    # created first, so that the deletion never fails
    lines = [
        "table ip faults",
        "delete table ip faults",
        "table ip faults {",
        " chain received {",
        *chain,
        " }",
        "}",
        "",
    ]
    return "\n".join(lines)


def speed(weather: Weather) -> list[str]:
    """The arguments of tc for the node's end of the link: a token bucket, or none.

    Without a given rate, it is the one at which a full queue adds `delay_s`; otherwise the queue is long enough for
    that.
    """
    if not weather.delay_s and not weather.bytes_per_s:
        return ["qdisc", "del", "dev", PEERS, "root"]
    rate = weather.bytes_per_s or QUEUE_BYTES / weather.delay_s
    queue_bytes = max(QUEUE_BYTES, round(rate * weather.delay_s))
    return [
        *("qdisc", "replace", "dev", PEERS, "root", "tbf"),
        *("rate", f"{round(8 * rate)}bit", "burst", str(FULL_PACKET_BYTES), "limit", str(queue_bytes)),
    ]


def connections(ports: Iterable[int], *, port_of: str, other: str) -> list[str]:
    """The filter for ss: connections with `other` whose `sport` (here) or `dport` (there) is one of the ports."""
    either = " or ".join(f"{port_of} = :{port}" for port in sorted(ports))
    return ["dst", other, "and", "(", *either.split(), ")"]
